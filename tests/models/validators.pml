/* A change of validators, with a Byzantine validator or a lost vote log: the model of `restart.pml` with two sets.

   Block 1 changes the set, which takes effect two heights later. Validator 3 leaves and validator 4 joins, as when a
   key is replaced. With ADMISSION, validator 4 joins and nobody leaves, so the quorum grows to four. */

#define N 5
#define OLD_SET 15
#ifdef ADMISSION
#define NEW_SET 31
#else
#define NEW_SET 23
#endif
#define CHANGE_HEIGHT 1
#define validators_at(height) ((height) >= CHANGE_HEIGHT + 2 -> NEW_SET : OLD_SET)

/* The faulty validator stays (0), leaves (3) or joins (4). */
#define FORGETFUL forgetful
#define LIAR forgetful
#define CHOOSE_FAULTY if :: forgetful = 0 :: forgetful = 3 :: forgetful = 4 fi;
byte forgetful;

#include "restart.pml"
