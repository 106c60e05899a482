/* What all models share. A set of validators is a bit mask, and a block is a small number.

   A Byzantine validator is not a process. It has signed every possible message, so each count of votes includes it. */

#ifndef N
#define N 4
#endif
#ifndef BYZANTINE_COUNT
#define BYZANTINE_COUNT 0
#endif
#ifndef LOST_LOGS
#define LOST_LOGS 0
#endif
#ifndef QUORUM_SHORTFALL
#define QUORUM_SHORTFALL 0 /* A seeded fault. */
#endif

#define NONE 0
#define BIT(validator) (1 << (validator))
#define HAS(set, validator) (((set) >> (validator)) & 1)
/* Legendre's formula for the number of bits that are set. It holds for up to six validators. */
#define SIZE(set) ((set) - ((set) >> 1) - ((set) >> 2) - ((set) >> 3) - ((set) >> 4) - ((set) >> 5))
#define MAX(first, second) ((first) > (second) -> (first) : (second))

/* ledger/validators.py: f, and the quorum of (n + f + 1) / 2, rounded up. */
#define FAULTS(validators) ((SIZE(validators) - 1) / 3)
#define QUORUM(validators) ((SIZE(validators) + FAULTS(validators) + 2) / 2 - QUORUM_SHORTFALL)
#define IS_QUORUM(signers, validators) (SIZE(((signers) | byzantine) & (validators)) >= QUORUM(validators))

byte byzantine;

/* restart.py: `judge`. `top` is the highest tip in the answers, and `reported` the height of the latest reported vote.
   `is_covered` means that the vote log covers every reported vote. */
#define SILENT_HEIGHTS 2
/* The answers that count towards the quorum. `holders` have a vote log, and the requester has the tips of `reached`. */
#define COUNTED(has_log, is_covered, holders, reached) ((has_log) && (is_covered) -> (holders) : (holders) & (reached))
/* After a loss, the requester and the validators that have not answered must not be a quorum. */
#define HAS_ANSWERED(me, is_intact, counted, validators) (IS_QUORUM(counted, validators) \
  && ((is_intact) || SIZE((validators) & (BIT(me) | ~((counted) | byzantine))) < QUORUM(validators)))
#define FLOOR(has_log, log_height, is_covered, top, reported) \
  ((has_log) && (is_covered) -> MAX((top) + 1, log_height) : \
  MAX(MAX((top) + SILENT_HEIGHTS, reported), log_height) + 1)

/* recovery.py: `Recovery.may_have_lost_blocks`. */
#define MAY_HAVE_LOST_BLOCKS(witnesses, validators) (SIZE((validators) & ~(witnesses)) >= QUORUM(validators))
