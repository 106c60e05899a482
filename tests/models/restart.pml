/* A restart with a lost vote log: restart.py. It checks agreement over several heights, and that a validator whose
   disk was wiped never votes twice at a height above the first two.

   Each height is reduced to its commit votes: a validator votes once, for any block, and a quorum certifies. Only one
   height, chosen freely, has two blocks. That loses no fork, because a first fork has one height.

   `validators.pml` adds a change of validators to this model. */

#include "common.pml"

#ifndef HEIGHTS
#define HEIGHTS 5
#endif
#ifndef validators_at
#define validators_at(height) (BIT(N) - 1)
#endif
#ifndef FORGETFUL
#define FORGETFUL 0 /* The validators are alike, so the first one loses its log, and the second is Byzantine. */
#define LIAR 1
#define CHOOSE_FAULTY
#endif
#define NEVER 255

byte tip[N];
byte floor[N];        /* `Replica._abstain_below` */
byte voted_height[N]; /* The height of the latest vote in the vote log. */
byte commits[HEIGHTS + 1];
byte contested_height, rival_commits;

#define is_certified(height) IS_QUORUM(commits[height], validators_at(height))
#define has_rival_certificate IS_QUORUM(rival_commits, validators_at(contested_height))
#define may_vote(me) ( \
  tip[me] < HEIGHTS && HAS(validators_at(tip[me] + 1), me) && tip[me] + 1 >= floor[me] && voted_height[me] <= tip[me])

inline vote(me, senders) {
  voted_height[me] = tip[me] + 1;
  senders = senders | BIT(me);
  assert(!(is_certified(contested_height) && has_rival_certificate));
  if /* Who signed a certified block matters no more, and forgetting it saves states. */
  :: is_certified(tip[me] + 1) -> commits[tip[me] + 1] = BIT(N) - 1
  :: else
  fi
}

proctype Replica(byte me) {
  end: do
  :: d_step { may_vote(me) -> vote(me, commits[tip[me] + 1]) }
  :: d_step { may_vote(me) && tip[me] + 1 == contested_height -> vote(me, rival_commits) }
  :: d_step { tip[me] < HEIGHTS && is_certified(tip[me] + 1) ->
      tip[me]++;
      voted_height[me] = (LOST_LOGS && me == FORGETFUL -> voted_height[me] : 0) /* An older vote matters no more. */
    }
  od
}

/* node/consensus/restart.py. All answers arrive at once, because a later answer could only raise the floor. */
proctype Restart() {
  bool has_log;
  byte forgotten_height, answers, peer, top, reported;
  atomic {
    forgotten_height = voted_height[FORGETFUL];
    do
    :: tip[FORGETFUL] > 0 -> tip[FORGETFUL]--
    :: break
    od;
    if
    :: has_log = false; voted_height[FORGETFUL] = 0 /* The disk was wiped, or only the chain was restored. */
#ifdef OLDER_COPY
    :: has_log = true; voted_height[FORGETFUL] = tip[FORGETFUL]
#endif
    fi;
    /* The requester counts itself. A Byzantine validator answers too, and reports nothing. */
    for (peer : 0 .. N - 1) {
      if
      :: !HAS(byzantine, peer) -> answers = answers | BIT(peer); top = MAX(top, tip[peer])
      :: peer != FORGETFUL
      fi
    }
    if /* A peer may know the forgotten vote. */
    :: reported = forgotten_height
    :: skip
    fi;
    if
    :: (IS_QUORUM(answers, validators_at(tip[FORGETFUL] + 1)) && IS_QUORUM(answers, validators_at(tip[FORGETFUL] + 2))) ->
      floor[FORGETFUL] = FLOOR(has_log, voted_height[FORGETFUL], reported <= voted_height[FORGETFUL], top, reported);
      assert(has_log || floor[FORGETFUL] > forgotten_height || (floor[FORGETFUL] == 1 && forgotten_height <= 2))
    :: else -> floor[FORGETFUL] = NEVER
    fi;
    has_log = false; forgotten_height = 0; answers = 0; top = 0; reported = 0
  }
}

init {
  byte me;
  atomic {
    CHOOSE_FAULTY
    byzantine = (BYZANTINE_COUNT -> BIT(LIAR) : 0);
    select(contested_height : 1 .. HEIGHTS);
    for (me : 0 .. N - 1) {
      if
      :: !HAS(byzantine, me) -> run Replica(me)
      :: else
      fi
    }
    if
    :: LOST_LOGS -> run Restart()
    :: else
    fi
  }
}
