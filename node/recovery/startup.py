"""Apply the known recoveries to a node's stores before it starts to vote."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from consilium.consensus.generations import RecoveryPlan, admits, certified_in
from consilium.consensus.promise import Promise, no_promise
from consilium.ledger.errors import Refused
from consilium.node.consensus.decided_blocks import no_known_batch
from consilium.node.consensus.ports import VoteLogPersister
from consilium.node.recovery.state import RecoveryStore
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place

DIVERGED: Final = "recovery.diverged"


def follows(chain: ChainStore, plans: tuple[RecoveryPlan, ...], height: int | None = None) -> bool:
    """Return whether the chain's block at a height, by default its tip, is consistent with these successive recovery
    plans.
    """
    header = chain.header(chain.tip.height if height is None else height)
    generation = certified_in(chain.certificate(header.height))
    if plans and generation > plans[-1].generation:
        return True
    has_same_base = all(plan.block_hash == header.hash for plan in plans if plan.height == header.height)
    return has_same_base and admits(plans, header.height, generation)


def first_discarded(chain: ChainStore, plans: tuple[RecoveryPlan, ...]) -> int:
    """Return the lowest height of the chain that a recovery discarded, or the next height if there is none.

    Raises Refused `chain.height_pruned` if the node has pruned discarded blocks.
    """
    height = chain.tip.height
    while height > 0 and not follows(chain, plans, height):
        height -= 1
    return height + 1


def require_follows(chain: ChainStore, plans: tuple[RecoveryPlan, ...]) -> None:
    """Raise Refused `recovery.diverged` if the chain has blocks that a recovery discarded."""
    if not follows(chain, plans):
        base_height = min(plan.height for plan in plans if not follows(chain, (plan,)))
        raise Refused(
            DIVERGED,
            f"the network was recovered from block {base_height}, and discarded this node's later blocks "
            f"(it has reached height {chain.tip.height})",
        )


def resume_vote_log(
    store: RecoveryStore, vote_log: Promise | None, persister: VoteLogPersister
) -> Promise | None:
    """Return the vote log entry to start with, after starting a new log if this validator's plan was certified.

    Only a pending approval starts a log, and only once. A validator that merely receives a certificate may have voted
    in its generation and lost those votes, so it must pass the restart check.
    """
    state = store.load()
    if not state.plans:
        return vote_log
    plan, pending_approval = state.plans[-1], state.pending
    is_older = vote_log is None or vote_log.generation < plan.generation
    if pending_approval is not None and pending_approval.plan.generation <= plan.generation:
        if pending_approval.plan == plan and is_older:
            vote_log, is_older = no_promise(plan.height + 1, plan.generation), False
            persister.keep(vote_log, no_known_batch)
        store.save(
            replace(
                state,
                consent=replace(pending_approval, pending=False) if pending_approval.plan == plan else None,
            )
        )
    if vote_log is not None and is_older and vote_log.height > plan.height + 1:
        # Votes for discarded blocks would silence the validator until the new chain reached their height.
        return vote_log if vote_log == no_promise(vote_log.height, vote_log.generation) else None
    return vote_log


def rewind_indexes(store: RecoveryStore, chain: ChainStore, rewind: Callable[[Place], None]) -> None:
    """Rewind the event indexes to a recovery's base block, so that the node processes the new blocks that replace the
    discarded ones.

    `rewind` must durably move each index of events back to the given position.
    """
    state = store.load()
    passed_generation = min(state.rewound, certified_in(chain.certificate(chain.tip.height)))
    new_plans = [plan for plan in state.plans if plan.generation > passed_generation]
    if new_plans:
        rewind(Place(min(plan.height for plan in new_plans), EVENT_INDEX_LAST))
        store.save(replace(state, rewound=new_plans[-1].generation))
