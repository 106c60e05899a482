/* Restarts with lost vote logs: restart.py. It checks that the chain does not fork, and that a validator which notices
   its loss abstains at every height at which it may have voted.

   One validator that votes twice cannot fork four, so with LOST_LOGS the network suffers LOSSES losses in a row. The
   next loss may come as soon as the previous restart check has ended, even while that validator still abstains.

   Each height is reduced to its commit votes: a validator votes once, for any block, and a quorum certifies. Only one
   height, chosen freely, has two blocks. That loses no fork, because a first fork has one height.

   `validators.pml` adds a change of validators to this model. */

#include "common.pml"

#ifndef HEIGHTS
#define HEIGHTS 5
#endif
#ifndef LOSSES
#define LOSSES 2
#endif
#define ALL (BIT(N) - 1)
#ifndef CHANGE_HEIGHT
#define CHANGE_HEIGHT 0
#define validators_at(height) ALL
#define certifiers(height, block) ALL
#define execute(height, block) skip
#define FIRST_FORGETFUL BIT(0) /* The validators are alike, so the first loses its log, and the second is Byzantine. */
#define CHOOSE_LIAR byzantine = BIT(1)
#endif
#define NEVER 255
#define BLOCK 0
#define RIVAL 1

byte tip[N];
byte floor[N];        /* `Replica._abstain_below`, or 0 once the validator has reached that height. */
byte voted;           /* The validators whose log has a vote at the height after their tip. */
byte open_height = 1; /* The lowest height without a certificate. Nobody can have voted above it. */
byte open_commits;    /* The voters at that height, unless it is the contested one. */
byte contested_height, contested_commits[2];
hidden byte is_forked;

#define is_certified(block) IS_QUORUM(contested_commits[block], certifiers(contested_height, block))
#define has_reached_floor(me) (tip[me] + 1 >= floor[me])
#define may_vote(me, block) ( \
  tip[me] < HEIGHTS && HAS(certifiers(tip[me] + 1, block), me) && has_reached_floor(me) && !HAS(voted, me))

inline certify(block) {
  execute(open_height, block);
  open_height++;
  open_commits = 0
}

inline vote_in_contest(me, block) {
  voted = voted | BIT(me);
  contested_commits[block] = contested_commits[block] | BIT(me);
  is_forked = is_certified(BLOCK) && is_certified(RIVAL);
  assert(!is_forked);
  if
  :: open_height == contested_height && is_certified(block) -> certify(block)
  :: else
  fi
}

/* At a height with one block, the validator votes at once. That saves states and hides no behaviour, because the
   others may ignore the vote for as long as they like. */
inline enter_height(me) {
  voted = voted & ~BIT(me);
  floor[me] = (has_reached_floor(me) -> 0 : floor[me]);
  if
  :: tip[me] + 1 != contested_height && may_vote(me, BLOCK) ->
    voted = voted | BIT(me);
    open_commits = open_commits | (tip[me] + 1 == open_height -> BIT(me) : 0);
    if
    :: IS_QUORUM(open_commits, certifiers(open_height, BLOCK)) -> certify(BLOCK)
    :: else
    fi
  :: else
  fi
}

/* The blocks are alike unless they choose the validators, so the first vote is never for the rival. */
#define has_rival (contested_commits[BLOCK] != 0 || contested_height == CHANGE_HEIGHT)

proctype Replica(byte me) {
  end: do
  :: d_step { tip[me] + 1 == contested_height && may_vote(me, BLOCK) -> vote_in_contest(me, BLOCK) }
  :: d_step { tip[me] + 1 == contested_height && has_rival && may_vote(me, RIVAL) -> vote_in_contest(me, RIVAL) }
  :: d_step { tip[me] + 1 < open_height -> tip[me]++; enter_height(me) }
  od
}

#define FORGETFUL requester
#define knows_set(height) ( \
  validators_at(height) == validators_at(tip[FORGETFUL] + 1) || validators_at(height) == validators_at(tip[FORGETFUL] + 2))

/* This setting lifts a condition, and the chain then forks. */
#ifndef LOSS_AFTER_UNNOTICED /* A validator that does not notice its loss is the one faulty validator from then on. */
#define LOSS_AFTER_UNNOTICED 0
#endif

hidden byte peer, answers, holders, reached_peers, top, log_height, is_covered, is_unnoticed;

/* node/consensus/restart.py. All answers arrive at once, because a later answer could only raise the floor. Every peer
   whose tip is at most `tip_max` answers, because fewer answers with the same highest tip give the same floor or none.
   A Byzantine validator answers too, and reports nothing. */
inline collect_answers() {
  reached_peers = 0; top = 0;
  holders = BIT(FORGETFUL); /* The requester always counts itself. */
  for (peer : 0 .. N - 1) {
    if /* `verify_status` ignores a tip that an unknown set has signed. */
    :: tip[peer] <= tip_max && (tip[peer] <= tip[FORGETFUL] || knows_set(tip[peer])) ->
      holders = holders | (has_reached_floor(peer) -> BIT(peer) : 0); /* `Status.remembers` */
      reached_peers = reached_peers | (tip[peer] <= tip[FORGETFUL] -> BIT(peer) : 0); /* `counted_up_to` */
      top = MAX(top, tip[peer])
    :: else
    fi
  }
  skip
}

inline judge() {
  log_height = (has_log -> tip[FORGETFUL] : 0);
  is_covered = reported <= log_height;
  answers = COUNTED(has_log, is_covered, holders, reached_peers);
  if
  :: IS_QUORUM(answers, validators_at(tip[FORGETFUL] + 1)) && IS_QUORUM(answers, validators_at(tip[FORGETFUL] + 2)) ->
    floor[FORGETFUL] = FLOOR(has_log, log_height, is_covered, top, reported);
    has_log = has_log && is_covered; /* A stale log is as good as none. */
    is_unnoticed = has_log;
#ifndef FORKS_ONLY
    assert(has_log || floor[FORGETFUL] > open_height)
#endif
  :: else -> floor[FORGETFUL] = NEVER; is_unnoticed = has_log
  fi
}

/* Nobody asks for a tip after the last loss, so each validator catches up at once, to save states. It stops at the
   contested height if it can still vote there. */
inline catch_up() {
  for (peer : 0 .. N - 1) {
    do
    :: losses == LOSSES && !HAS(byzantine, peer) && tip[peer] + 1 < open_height && (
        tip[peer] + 1 != contested_height || HAS(voted, peer)) ->
      tip[peer]++;
      enter_height(peer)
    :: else -> break
    od
  }
}

proctype Restart() {
  bool has_log;
  byte losses, requester, reported, tip_max;
  end: do
  :: atomic {
      losses < LOSSES ->
      do
      :: FORGETFUL < N - 1 -> FORGETFUL++
      :: break
      od;
      if
      :: !HAS(byzantine, FORGETFUL) && (losses > 0 || HAS(FIRST_FORGETFUL, FORGETFUL)) ->
        if /* A peer may know the latest forgotten vote. */
        :: reported = tip[FORGETFUL] + HAS(voted, FORGETFUL)
        :: skip
        fi;
        do
        :: tip[FORGETFUL] > 0 -> tip[FORGETFUL]--
        :: break
        od;
        if
        :: has_log = false /* The disk was wiped, or only the chain was restored. */
#ifdef OLDER_COPY
        :: has_log = true
#endif
        fi;
        tip_max = tip[FORGETFUL];
        do
        :: tip_max + 1 < open_height -> tip_max++
        :: break
        od;
        skip; /* Spin does not let a loop jump into a d_step. */
        d_step {
          collect_answers();
          judge();
          /* All floors beyond the bounds are alike. */
          floor[FORGETFUL] = (floor[FORGETFUL] > HEIGHTS + 1 -> NEVER : floor[FORGETFUL]);
          enter_height(FORGETFUL);
          losses = (is_unnoticed && !LOSS_AFTER_UNNOTICED -> LOSSES : losses + 1);
          catch_up();
          has_log = false; reported = 0; tip_max = 0
        }
      :: else
      fi;
      FORGETFUL = 0
    }
  od
}

init {
  byte me;
  atomic {
    if
    :: BYZANTINE_COUNT -> CHOOSE_LIAR
    :: else
    fi;
    contested_height = HEIGHTS;
    do
    :: break
    :: contested_height > 1 -> contested_height--
    od;
    for (me : 0 .. N - 1) {
      if
      :: !HAS(byzantine, me) -> enter_height(me); run Replica(me)
      :: else
      fi
    }
    if
    :: LOST_LOGS -> run Restart()
    :: else
    fi
  }
}
