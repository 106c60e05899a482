/* Progress, for `views.pml`. From every reachable state, the network heals and must decide within four more views.

   The Byzantine validator then falls silent. Every earlier message is lost, so each replica sees only what the others
   resend from their vote logs (`voting.logged_votes`). A timer expires only when nothing else can happen. */

hidden byte replica, other, requests, exact_requests, matching, highest_claim, offered, offered_view;
hidden byte has_acted, is_final, last_view, next_timer;
hidden byte proposals[VIEWS]; /* The pre-prepares that were sent after the network healed. */

#define is_honest(me) !HAS(byzantine, me)
#define resends_view_change(me) (is_honest(me) && promise[me].changed && promise[me].commit == NONE)

/* votes.py: `requested_view`. A request for a view also counts for all lower views. */
inline count_requests(wanted_view) {
  requests = 0; exact_requests = 0; highest_claim = 0;
  for (other : 0 .. N - 1) {
    if
    :: resends_view_change(other) && promise[other].view >= wanted_view ->
      requests++;
      if
      :: promise[other].view == wanted_view ->
        exact_requests++;
        highest_claim = MAX(highest_claim, claim_of(promise[other]))
      :: else
      fi
    :: else
    fi
  }
#ifdef EXACT_REQUESTS /* A seeded fault. */
  requests = exact_requests
#endif
}

/* replica.py: `_transition`. */
inline transition(me) {
  count_requests(promise[me].view + 1);
  if
  :: requests > FAULTS(validators) -> promise_view_change(me, promise[me].view + 1); has_acted = true
  :: else
  fi;

  count_requests(promise[me].view);
  if
  :: me == primary(promise[me].view) && promise[me].prepare == NONE && (
      promise[me].view == 0 || exact_requests >= QUORUM(validators)) ->
    proposals[promise[me].view] = (highest_claim == 0 -> 1 : (highest_claim - 1) % BLOCKS + 1) /* `mandate` */
  :: else
  fi;
  for (offered_view : promise[me].view .. VIEWS - 1) {
    offered = proposals[offered_view];
    if
    :: offered != NONE && may_prepare(me, offered_view, offered) ->
      check_justification(offered_view, offered);
      assert(is_justified);
      promise_prepare(me, offered_view, offered);
      has_acted = true
    :: else
    fi
  }

  matching = 0;
  for (other : 0 .. N - 1) {
    matching = matching + (is_honest(other) && promise[other].view == promise[me].view
      && promise[other].prepare == promise[me].prepare)
  }
  if
  :: matching >= QUORUM(validators) && may_commit(me) -> promise_commit(me); has_acted = true
  :: else
  fi;

  matching = 0;
  for (other : 0 .. N - 1) {
    matching = matching + (is_honest(other) && promise[other].view == promise[me].view
      && promise[other].commit == promise[me].commit)
  }
  is_final = is_final || (promise[me].commit != NONE && matching >= QUORUM(validators))
}

/* timers.py: a view's timer runs only if a quorum is known to have reached the view. The earliest view ends first. */
inline expire_a_timer() {
  next_timer = N;
  for (replica : 0 .. N - 1) {
    count_requests(promise[replica].view);
    if
    :: is_honest(replica) && (next_timer == N || promise[replica].view < promise[next_timer].view) && (
        !promise[replica].changed || promise[replica].prepare != NONE || requests >= QUORUM(validators)) ->
      next_timer = replica
    :: else
    fi
  }
  assert(next_timer < N); /* Otherwise the replicas wait for each other for ever. */
  assert(promise[next_timer].view < last_view);
  promise_view_change(next_timer, promise[next_timer].view + 1)
}

proctype Healing() {
  d_step {
    is_final = false; last_view = 0;
    for (offered_view : 0 .. VIEWS - 1) { proposals[offered_view] = NONE }
    for (replica : 0 .. N - 1) { last_view = MAX(last_view, promise[replica].view + 4) }
    do
    :: is_final -> break
    :: else ->
      has_acted = false;
      for (replica : 0 .. N - 1) {
        if
        :: is_honest(replica) -> transition(replica)
        :: else
        fi
      }
      if
      :: !has_acted && !is_final -> expire_a_timer()
      :: else
      fi
    od;
    check_agreement();
    has_healed = true
  }
}
