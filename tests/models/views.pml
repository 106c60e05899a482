/* One height with view changes and crashes: replica.py. It checks agreement, and progress if PROGRESS is defined.

   The Byzantine validator is the primary of any one view. A validator that loses its log forgets all its votes and
   votes again, as an undetected older copy does. `restart.pml` models the check that usually prevents that. */

#include "common.pml"

#ifndef FAULTY_VIEWS
#define FAULTY_VIEWS 3
#endif
#ifdef PROGRESS
#define VIEWS (FAULTY_VIEWS + 4)
#define LAST_LIAR (N - 1)
#else
#define VIEWS FAULTY_VIEWS
#define LAST_LIAR (FAULTY_VIEWS - 1) /* A validator that is never the primary can do less harm. */
#endif
#define BLOCKS 2
#define validators (BIT(N) - 1)
#define primary(view) ((view) % N)

#include "promise.pml"

byte forgetful; /* The validators that may still lose their logs. */
bool has_proposal; /* The blocks are alike, so block 1 is always proposed first. */
bool has_healed;
Votes no_promise;

#ifdef ALTERNATING_BLOCKS /* To keep four views small, each view has one possible block, and nobody skips a view. */
#define explores_prepare(me, new_view, block) (new_view == promise[me].view && block == new_view % BLOCKS + 1)
#define explores_view(me, new_view) (new_view == promise[me].view + 1)
#else
#define explores_prepare(me, new_view, block) true
#define explores_view(me, new_view) true
#endif

inline persist(me) {
#ifndef SEND_BEFORE_SYNC /* A seeded fault. */
  copy_votes(durable[me], promise[me]);
#endif
  check_agreement()
}

inline try_prepare(me, new_view, block) {
  check_justification(new_view, block);
  if
  :: is_justified && explores_prepare(me, new_view, block) -> has_proposal = true; promise_prepare(me, new_view, block); persist(me)
  :: else
  fi
}

#ifdef PROGRESS
#include "healing.pml"
#endif

#define STEPS_IN_VIEW(view) \
  :: d_step { may_prepare(me, view, 1) -> try_prepare(me, view, 1) } \
  :: d_step { has_proposal && may_prepare(me, view, 2) -> try_prepare(me, view, 2) } \
  :: d_step { may_change_view(me, view) && explores_view(me, view) -> promise_view_change(me, view); persist(me) }

proctype Replica(byte me) provided (!has_healed) {
  do
  STEPS_IN_VIEW(0)
  STEPS_IN_VIEW(1)
#if FAULTY_VIEWS > 2
  STEPS_IN_VIEW(2)
#endif
#if FAULTY_VIEWS > 3
  STEPS_IN_VIEW(3)
#endif
  :: d_step { may_commit(me) -> promise_commit(me); persist(me) }
#ifdef SEND_BEFORE_SYNC /* Otherwise a crash and a restart change nothing. */
  :: d_step { copy_votes(promise[me], durable[me]) }
#endif
  :: d_step {
      HAS(forgetful, me) ->
      forgetful = 0;
      copy_votes(durable[me], no_promise);
      copy_votes(promise[me], no_promise)
    }
  od
}

init {
  byte me;
  atomic {
    select(me : 0 .. LAST_LIAR);
    byzantine = (BYZANTINE_COUNT -> BIT(me) : 0);
    forgetful = (LOST_LOGS -> validators : 0);
    for (me : 0 .. N - 1) {
      if
      :: !HAS(byzantine, me) -> run Replica(me)
      :: else
      fi
    }
#ifdef PROGRESS
    ; run Healing()
#endif
  }
}
