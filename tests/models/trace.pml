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

/* The last six fields of most steps are a vote log. `traces.py` describes the other fields. */
active proctype Check() {
  mtype step;
  byte me;
  int field[10], index;
  end: do
  :: steps ? step, me, field[0], field[1], field[2], field[3], field[4], field[5], field[6], field[7], field[8], field[9];
    d_step {
      observed.view = (step == Verdict -> 0 : field[4]);
      observed.changed = (step == Verdict -> 0 : field[5]);
      observed.prepare = (step == Verdict -> 0 : field[6]);
      observed.commit = (step == Verdict -> 0 : field[7]);
      observed.prepared_view = field[8];
      observed.prepared_block = field[9];
      if
      :: step == Begin ->
        height = field[0]; validators = field[1]; byzantine = field[2]; is_generation_certified = field[3];
        printf("height %d\n", height);
        for (index : 0 .. VIEWS * BLOCKS - 1) { prepare_senders[index] = 0; commit_senders[index] = 0 }
        for (index : 0 .. VIEWS * CLAIMS - 1) { view_change_senders[index] = 0 }
        for (index : 0 .. N - 1) { copy_votes(promise[index], no_promise); copy_votes(durable[index], no_promise) }
      :: step == Primary -> primaries[field[0]] = me
      :: step == Certificate ->
        assert(IS_QUORUM(field[0], field[2]) && MAY_HAVE_LOST_BLOCKS(field[1], field[2]) == field[3]);
        is_generation_certified = true
      :: step == Started ->
        assert(field[0] || covers(observed, durable[me]));
        copy_votes(promise[me], observed);
        copy_votes(durable[me], observed);
        floor[me] = NEVER
      :: step == Verdict ->
        index = (IS_NEW_NETWORK(field[1], field[3], field[4]) -> field[6] : field[5]);
        assert(IS_QUORUM(index & 63, field[7] & 63) && IS_QUORUM(index & 63, field[7] >> 6));
        floor[me] = FLOOR(field[1], field[1], field[2], field[3], field[4]);
        assert(floor[me] == field[0])
      :: step == Prepare || step == Commit || step == ViewChange ->
        assert(height >= floor[me] && field[0] == validators && HAS(validators, me));
        assert(is_generation_certified && !field[1]);
        if
        :: step == Prepare ->
          check_justification(observed.view, observed.prepare);
          assert(may_prepare(me, observed.view, observed.prepare) && is_justified);
          promise_prepare(me, observed.view, observed.prepare)
        :: step == Commit -> assert(may_commit(me)); promise_commit(me)
        :: step == ViewChange -> assert(may_change_view(me, observed.view)); promise_view_change(me, observed.view)
        fi;
        assert(same_votes(promise[me], observed))
      :: step == Broadcast ->
        copy_votes(durable[me], observed);
        assert(field[1] == durable[me].view);
        if
        :: field[0] == 0 -> assert(field[3] == durable[me].prepare && HAS(prepares(field[1], field[3]), me))
        :: field[0] == 1 -> assert(field[3] == durable[me].commit && HAS(commits(field[1], field[3]), me))
        :: field[0] == 2 ->
          assert(durable[me].changed && HAS(view_changes(field[1], CLAIM(field[2], field[3])), me))
        fi
      :: step == Decide -> assert(is_certified(field[0], field[1])); check_agreement()
      fi
    }
  od
}
