/* Checks a run of the simulator. `traces.py` writes its steps to `steps.pml`, one height and generation after another.
   Each step must be one that the models allow, and must leave the vote log that they predict. */

mtype = { Begin, Primary, Certificate, Started, Verdict, Prepare, Commit, ViewChange, Broadcast, Decide };
chan steps = [0] of { mtype, byte, int, int, int, int, int, int, int, int, int, int };
#include "steps.pml"
#include "common.pml"

byte validators, primaries[VIEWS];
#define primary(view) primaries[view]
#include "promise.pml"

#define NEVER 1000000
int height, floor[N];
bool is_generation_certified;
Votes observed, no_promise;

#define same_votes(first, second) ( \
  first.view == second.view && first.changed == second.changed && first.prepare == second.prepare \
  && first.commit == second.commit && claim_of(first) == claim_of(second))
#define covers(later, earlier) (later.view > earlier.view || (later.view == earlier.view \
  && (earlier.prepare == NONE || later.prepare == earlier.prepare) \
  && (earlier.commit == NONE || later.commit == earlier.commit)))

/* Every step has a name, a validator and ten numbers. `_` discards a number that the step does not use. */
#define VOTE_LOG \
  observed.view, observed.changed, observed.prepare, observed.commit, observed.prepared_view, observed.prepared_block
#define NO_VOTE_LOG _, _, _, _, _, _

inline check_may_vote() {
  assert(height >= floor[me] && known_validators == validators && HAS(validators, me));
  assert(is_generation_certified && !is_suspended)
}

active proctype Check() {
  byte me, known_validators, approvers, witnesses, holders, reached, answers, current_set, next_set;
  bool is_suspended, is_reported_lossy, has_lost_log, has_log, is_covered;
  mtype sent_kind;
  int index, vote_view, vote_block, claim_view, chosen_floor, log_height, top, reported;
  end: do
  /* The steps of another height or generation begin. */
  :: steps ? Begin, _, height, validators, byzantine, is_generation_certified, NO_VOTE_LOG -> d_step {
      printf("height %d\n", height);
      for (index : 0 .. VIEWS * BLOCKS - 1) { prepare_senders[index] = 0; commit_senders[index] = 0 }
      for (index : 0 .. VIEWS * CLAIMS - 1) { view_change_senders[index] = 0 }
      for (index : 0 .. N - 1) { copy_votes(promise[index], no_promise); copy_votes(durable[index], no_promise) }
      skip
    }
  :: steps ? Primary, me, vote_view, _, _, _, NO_VOTE_LOG -> primaries[vote_view] = me

  /* recovery.py: a quorum has approved this generation. */
  :: steps ? Certificate, _, approvers, witnesses, known_validators, is_reported_lossy, NO_VOTE_LOG -> d_step {
      assert(IS_QUORUM(approvers, known_validators));
      assert(MAY_HAVE_LOST_BLOCKS(witnesses, known_validators) == is_reported_lossy);
      is_generation_certified = true
    }

  /* restart.py: a validator starts from its disk, and stays silent until the answers give it a floor. */
  :: steps ? Started, me, has_lost_log, _, _, _, VOTE_LOG -> d_step {
      assert(has_lost_log || covers(observed, durable[me]));
      copy_votes(promise[me], observed);
      copy_votes(durable[me], observed);
      floor[me] = NEVER
    }
  :: steps ? Verdict, me, chosen_floor, log_height, is_covered, top, reported, holders, has_log, current_set, next_set,
    reached -> d_step {
      answers = COUNTED(has_log, is_covered, holders, reached);
      assert(HAS_ANSWERED(me, has_log && is_covered, answers, current_set));
      assert(HAS_ANSWERED(me, has_log && is_covered, answers, next_set));
      floor[me] = FLOOR(has_log, log_height, is_covered, top, reported);
      assert(floor[me] == chosen_floor)
    }

  /* promise.py: a validator asks for a vote to be written to its log. */
  :: steps ? Prepare, me, known_validators, is_suspended, _, _, VOTE_LOG -> d_step {
      check_may_vote();
      check_justification(observed.view, observed.prepare);
      assert(may_prepare(me, observed.view, observed.prepare));
      assert(is_justified);
      promise_prepare(me, observed.view, observed.prepare);
      assert(same_votes(promise[me], observed))
    }
  :: steps ? Commit, me, known_validators, is_suspended, _, _, VOTE_LOG -> d_step {
      check_may_vote();
      assert(may_commit(me));
      promise_commit(me);
      assert(same_votes(promise[me], observed))
    }
  :: steps ? ViewChange, me, known_validators, is_suspended, _, _, VOTE_LOG -> d_step {
      check_may_vote();
      assert(may_change_view(me, observed.view));
      promise_view_change(me, observed.view);
      assert(same_votes(promise[me], observed))
    }

  /* A vote leaves the node. The log on the disk must already contain it. */
  :: steps ? Broadcast, me, sent_kind, vote_view, claim_view, vote_block, VOTE_LOG -> d_step {
      copy_votes(durable[me], observed);
      assert(vote_view == durable[me].view);
      if
      :: sent_kind == Prepare -> assert(vote_block == durable[me].prepare && HAS(prepares(vote_view, vote_block), me))
      :: sent_kind == Commit -> assert(vote_block == durable[me].commit && HAS(commits(vote_view, vote_block), me))
      :: sent_kind == ViewChange ->
        assert(durable[me].changed && HAS(view_changes(vote_view, CLAIM(claim_view, vote_block)), me))
      fi
    }
  :: steps ? Decide, _, vote_view, vote_block, _, _, NO_VOTE_LOG -> d_step {
      assert(is_certified(vote_view, vote_block));
      check_agreement()
    }
  od
}
