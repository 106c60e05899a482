/* Recovery in a new voting generation: generations.py, recovery.py and ADR 100.

   Any number of validators lose their vote logs in generation 0. Operators then approve plans at any time, for up to
   RECOVERIES competing generations. Heights are reduced to their commit votes, as in `restart.pml`. It checks that

   - a generation has one certified plan,
   - one block is certified at each height of a generation, and
   - some recovery reports a possible loss if a certified block is discarded. */

#include "common.pml"

#ifndef HEIGHTS
#define HEIGHTS 2
#endif
#ifndef RECOVERIES
#define RECOVERIES 1
#endif
#define ALL (BIT(N) - 1)
#define NO_PLAN 255

/* Agreement holds within a generation, so a generation and a height name a block. Genesis is block 0. */
#define BLOCK(generation, height) ((generation) * (HEIGHTS + 1) + (height))
#define generation_of(block) ((block) / (HEIGHTS + 1))
#define height_of(block) ((block) % (HEIGHTS + 1))
#define BLOCKS ((RECOVERIES + 1) * (HEIGHTS + 1))
#define next_block(me) BLOCK(generation[me], height_of(tip[me]) + 1)

byte tip[N], generation[N], voted_height[N];
byte approved[N]; /* The generation of the latest plan that the validator has approved. */
byte forgetful;   /* The validators that have no vote log. */
byte commits[BLOCKS], rival_commits[BLOCKS];

/* By generation and base block. */
byte approvers[(RECOVERIES + 1) * BLOCKS], witness_sets[(RECOVERIES + 1) * BLOCKS];
#define approvals(new_generation, block) approvers[(new_generation) * BLOCKS + (block)]
#define witnesses(new_generation, block) witness_sets[(new_generation) * BLOCKS + (block)]
byte base[RECOVERIES + 1]; /* The base block of each certified plan. */

#ifdef BYZANTINE_WITNESS /* ADR 100 says that such a witness can hide a loss. */
#define is_lossy(plan) MAY_HAVE_LOST_BLOCKS(witnesses(plan, base[plan]) | byzantine, ALL)
#else
#define is_lossy(plan) MAY_HAVE_LOST_BLOCKS(witnesses(plan, base[plan]), ALL)
#endif

/* An approval suspends the replica until it knows the certificate of that generation or a later one. */
#define may_vote(me) ( \
  !HAS(forgetful, me) && approved[me] <= generation[me] && is_on_chain(me) \
  && height_of(tip[me]) < HEIGHTS && voted_height[me] <= height_of(tip[me]))
#define is_on_chain(me) (generation_of(tip[me]) == generation[me] || tip[me] == base[generation[me]])

hidden byte block, plan, ancestor, latest, is_reported, is_kept, is_forked;

inline check_losses() {
  latest = 0;
  for (plan : 1 .. RECOVERIES) { latest = (base[plan] == NO_PLAN -> latest : plan) }
  for (block : 1 .. BLOCK(latest, 0)) {
    ancestor = base[latest];
    do
    :: generation_of(ancestor) > generation_of(block) -> ancestor = base[generation_of(ancestor)]
    :: else -> break
    od;
    is_reported = false;
    for (plan : generation_of(block) + 1 .. latest) {
      is_reported = is_reported || (base[plan] != NO_PLAN && is_lossy(plan))
    }
    is_kept = generation_of(ancestor) == generation_of(block) && ancestor >= block;
    assert(is_reported || is_kept || !IS_QUORUM(commits[block], ALL))
  }
  skip
}

inline vote(me, senders) {
  voted_height[me] = height_of(tip[me]) + 1;
  senders = senders | BIT(me);
  is_forked = IS_QUORUM(commits[next_block(me)], ALL) && IS_QUORUM(rival_commits[next_block(me)], ALL);
  assert(!is_forked);
  check_losses()
}

/* node/recovery/coordinator.py: the validator approves its own tip. A log that began in a recovery which reported a
   loss says nothing about earlier votes. */
inline approve(me, new_generation) {
  approved[me] = new_generation;
  approvals(new_generation, tip[me]) = approvals(new_generation, tip[me]) | BIT(me);
  if
  :: !HAS(forgetful, me) && voted_height[me] <= height_of(tip[me]) && (generation[me] == 0 || !is_lossy(generation[me])) ->
    witnesses(new_generation, tip[me]) = witnesses(new_generation, tip[me]) | BIT(me)
  :: else
  fi;
  if
  :: IS_QUORUM(approvals(new_generation, tip[me]), ALL) ->
    assert(base[new_generation] == NO_PLAN || base[new_generation] == tip[me]);
    base[new_generation] = tip[me]
  :: else
  fi;
  check_losses()
}

/* The validator learns a certificate, and continues from the base. An operator resynchronises a diverged chain.
   An approver starts an empty log. Another validator's log has no vote in this generation, or it stays silent. */
inline adopt(me, new_generation) {
  generation[me] = new_generation;
  tip[me] = base[new_generation];
  voted_height[me] = 0;
  forgetful = (HAS(approvals(new_generation, tip[me]), me) -> forgetful & ~BIT(me) : forgetful)
}

#define STEPS_OF_RECOVERY(new_generation) \
  :: d_step { new_generation > MAX(approved[me], generation[me]) -> approve(me, new_generation) } \
  :: d_step { new_generation > generation[me] && base[new_generation] != NO_PLAN -> adopt(me, new_generation) }

proctype Replica(byte me) {
  end: do
  :: d_step { may_vote(me) -> vote(me, commits[next_block(me)]) }
#if RECOVERIES == 1 /* One recovery suffices to check agreement, which concerns a single generation. */
  :: d_step {
      may_vote(me) && height_of(next_block(me)) == height_of(base[generation[me]]) + 1 ->
      vote(me, rival_commits[next_block(me)])
    }
#endif
  :: d_step { height_of(tip[me]) < HEIGHTS && IS_QUORUM(commits[next_block(me)], ALL) -> tip[me] = next_block(me) }
  :: d_step { /* The institution restores a backup that lacks the last block, if it has any. */
      generation[me] == 0 && approved[me] == 0 ->
      forgetful = forgetful | BIT(me);
      voted_height[me] = 0;
      tip[me] = (tip[me] > 0 -> tip[me] - 1 : tip[me])
    }
  STEPS_OF_RECOVERY(1)
#if RECOVERIES > 1
  STEPS_OF_RECOVERY(2)
#endif
  od
}

init {
  byte me;
  atomic {
    byzantine = (BYZANTINE_COUNT -> BIT(N - 1) : 0);
    for (me : 1 .. RECOVERIES) { base[me] = NO_PLAN }
    for (me : 0 .. N - 1 - BYZANTINE_COUNT) { run Replica(me) }
  }
}
