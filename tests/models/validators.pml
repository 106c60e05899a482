/* A change of validators, with a Byzantine validator or lost vote logs: the model of `restart.pml` with two sets.

   The block that is decided at height 1 chooses the set that votes from height 3. One block replaces validator 3 with
   validator 4, as when a key is replaced, and its rival keeps the old set. With ADMISSION, validator 4 joins and
   nobody leaves, so the quorum grows to four. */

#define N 5
#define OLD_SET 15
#ifdef ADMISSION
#define NEW_SET 31
#else
#define NEW_SET 23
#endif
#define CHANGE_HEIGHT 1

byte decided_set = OLD_SET;
#define set_chosen_by(block) ((block) == RIVAL -> OLD_SET : NEW_SET)
#define execute(height, block) decided_set = ((height) == CHANGE_HEIGHT -> set_chosen_by(block) : decided_set)

#define set_in_force(height, chosen_set) ((height) >= CHANGE_HEIGHT + 2 -> (chosen_set) : OLD_SET)
#define validators_at(height) set_in_force(height, decided_set)
/* The validators whose votes count for a block follow from the chain that ends in that block. */
#define certifiers(height, block) set_in_force(height, ((height) == CHANGE_HEIGHT -> set_chosen_by(block) : decided_set))

/* The first faulty validator stays (0), leaves (3) or joins (4). */
#define FIRST_FORGETFUL (BIT(0) | BIT(3) | BIT(4))
#define CHOOSE_LIAR if :: byzantine = BIT(0) :: byzantine = BIT(3) :: byzantine = BIT(4) fi

#include "restart.pml"
