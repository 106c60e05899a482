/* The votes of one height: promise.py, voting.py and view_change.py. `views.pml` explores these rules, and
   `trace.pml` checks the simulator's steps against them. The including file defines VIEWS, BLOCKS, `validators` and
   `primary`.

   The network is the set of all messages ever sent. A validator may act on any of them at any time, or never, which
   covers delay, loss, duplication and reordering. */

typedef Votes {
  byte view;
  bool changed;
  byte prepare;
  byte commit;
  byte prepared_view;
  byte prepared_block
}

Votes promise[N]; /* The vote log in memory. */
Votes durable[N]; /* The vote log on disk. */

/* The senders of each message. A claim is 0, or names a view and a block. */
#define CLAIM(view, block) ((block) == NONE -> 0 : (view) * BLOCKS + (block))
#define CLAIMS ((VIEWS - 1) * BLOCKS + 1)
byte prepare_senders[VIEWS * BLOCKS];
byte commit_senders[VIEWS * BLOCKS];
byte view_change_senders[VIEWS * CLAIMS];
#define prepares(view, block) prepare_senders[(view) * BLOCKS + (block) - 1]
#define commits(view, block) commit_senders[(view) * BLOCKS + (block) - 1]
#define view_changes(view, claim) view_change_senders[(view) * CLAIMS + (claim)]

#define is_prepared(view, block) IS_QUORUM(prepares(view, block), validators)
#define is_certified(view, block) IS_QUORUM(commits(view, block), validators)
#define claim_of(log) CLAIM(log.prepared_view, log.prepared_block)

hidden byte is_justified, claimants, claimed_view, claimed_block, claim_senders;
hidden short claim;

/* messages.py: a justification has a quorum of claims for its view. The proposal is the block of the highest claim,
   which has a prepared certificate. Without claims, it is any block. */
inline check_justification(new_view, proposal) {
  claimants = view_changes(new_view, 0);
  is_justified = new_view == 0 || IS_QUORUM(claimants, validators);
  for (claimed_view : 0 .. new_view - 1) {
    claim_senders = view_changes(new_view, CLAIM(claimed_view, proposal));
    is_justified = is_justified || (
      is_prepared(claimed_view, proposal) && (claim_senders | byzantine) != 0
      && IS_QUORUM(claimants | claim_senders, validators));
    for (claimed_block : 1 .. BLOCKS) {
      claimants = claimants | view_changes(new_view, CLAIM(claimed_view, claimed_block))
    }
  }
#ifdef IGNORE_PREPARED /* A seeded fault. */
  is_justified = is_justified || IS_QUORUM(claimants, validators)
#endif
}

/* The primary's prepare is its proposal. A prepare also needs `is_justified`. */
#define may_prepare(me, new_view, block) ( \
  (new_view > promise[me].view || (new_view == promise[me].view && promise[me].prepare == NONE)) \
  && (me == primary(new_view) || HAS(prepares(new_view, block) | byzantine, primary(new_view))))

inline promise_prepare(me, new_view, block) {
  promise[me].changed = promise[me].changed && new_view == promise[me].view;
  promise[me].view = new_view;
  promise[me].prepare = block;
  promise[me].commit = NONE;
  prepares(new_view, block) = prepares(new_view, block) | BIT(me)
}

#define may_commit(me) ( \
  promise[me].prepare != NONE && promise[me].commit == NONE && is_prepared(promise[me].view, promise[me].prepare))

inline promise_commit(me) {
  promise[me].commit = promise[me].prepare;
  promise[me].prepared_view = promise[me].view;
  promise[me].prepared_block = promise[me].prepare;
  commits(promise[me].view, promise[me].commit) = commits(promise[me].view, promise[me].commit) | BIT(me)
}

/* A timer may expire at any time, so this also covers the f + 1 rule and complaints of censorship. */
#define may_change_view(me, new_view) (new_view > promise[me].view)

inline promise_view_change(me, new_view) {
  promise[me].view = new_view;
  promise[me].changed = true;
  promise[me].prepare = NONE;
  promise[me].commit = NONE;
  claim = claim_of(promise[me]);
  view_changes(promise[me].view, claim) = view_changes(promise[me].view, claim) | BIT(me)
}

inline copy_votes(target, source) {
  target.view = source.view;
  target.changed = source.changed;
  target.prepare = source.prepare;
  target.commit = source.commit;
  target.prepared_view = source.prepared_view;
  target.prepared_block = source.prepared_block
}

hidden byte decided, certified_view, certified_block;

/* Any replica may decide any certified block, so agreement means that only one block has a certificate. */
inline check_agreement() {
  decided = NONE;
  for (certified_view : 0 .. VIEWS - 1) {
    for (certified_block : 1 .. BLOCKS) {
      if
      :: is_certified(certified_view, certified_block) ->
        assert(decided == NONE || decided == certified_block);
        decided = certified_block
      :: else
      fi
    }
  }
  skip /* Spin does not let a loop end a d_step. */
}
