"""The per-height context that the host supplies, and header validation against it.

The parent block and its execution determine every header field except the batches, the time and the original
proposer. The state machine therefore validates headers without calling the host. Batch contents are not validated
here, because execution handles them deterministically. See docs/internals/consensus.md, "Headers".
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from consilium.consensus.generations import RecoveryPlan, admits, attempt, first_view
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import PrePrepare
from consilium.ledger.block import BLOCK_VERSION, HEARTBEAT_MS, Block, Header, batches_root
from consilium.ledger.merkle import EMPTY_ROOT
from consilium.ledger.validators import ValidatorSet, lost_after, primary

CERTIFYING_HEIGHT: Final = 1
"""The first block certifies genesis and may always be empty."""


@dataclass(frozen=True, slots=True)
class HeightContext:
    """The values for `height` that the parent block and its execution determine.

    `state_root` and `receipts_root` result from executing the parent. `history_root` covers all headers up to and
    including the parent. `validators` vote at this height, and `next_validators_hash` identifies the set for the
    next. Only votes of `generation` count, and `recoveries` is the known lineage of recovery plans.
    """

    height: int
    chain_id: bytes
    parent: Header
    validators: ValidatorSet
    next_validators_hash: bytes
    state_root: bytes
    receipts_root: bytes
    history_root: bytes
    generation: int = 0
    recoveries: tuple[RecoveryPlan, ...] = ()

    @property
    def first_view(self) -> int:
        """The view in which this height starts."""
        return first_view(self.generation)

    def admits(self, height: int, generation: int) -> bool:
        """Return whether votes of this generation may decide the block at this height.

        Each recovery from a lost quorum starts a new voting generation, and the known recovery plans determine the
        answer.
        """
        return admits(self.recoveries, height, generation)

    @property
    def parent_lost(self) -> int:
        """Return the parent's bitmask of validators that missed their turn as primary, or 0 if the validator set has
        changed.
        """
        return self.parent.lost if self.parent.validators_hash == self.validators.hash else 0

    @property
    def owes_certificate(self) -> bool:
        """Whether this height needs a block, even an empty one, to certify the state that the parent block produced."""
        return self.height == CERTIFYING_HEIGHT or self.parent.batches_root != EMPTY_ROOT

    @property
    def heartbeat_due_ms(self) -> int:
        """Return the wall time at which an idle chain must produce an empty heartbeat block."""
        return self.parent.time_ms + HEARTBEAT_MS

    def primary(self, view: int) -> bytes:
        """Return the key of the validator that is the primary in this view."""
        return primary(self.validators, self.height, attempt(view), self.parent.primary, self.parent_lost)

    def may_be_empty(self, time_ms: int) -> bool:
        """Whether a block without batches is valid at this block time."""
        return self.owes_certificate or time_ms >= self.heartbeat_due_ms


def make_block(context: HeightContext, batches: list[bytes], time_ms: int, proposer: bytes) -> Block:
    """Build a new proposal from `proposer` with the given batches and time."""
    header = Header(
        version=BLOCK_VERSION,
        chain_id=context.chain_id,
        height=context.height,
        parent=context.parent.hash,
        time_ms=time_ms,
        primary=proposer,
        lost=lost_after(
            context.validators, context.height, context.parent.primary, context.parent_lost, proposer
        ),
        batches_root=batches_root(batches),
        state_root=context.state_root,
        receipts_root=context.receipts_root,
        validators_hash=context.validators.hash,
        next_validators_hash=context.next_validators_hash,
        history_root=context.history_root,
    )
    return Block(header, batches)


def conflicting_field(block: Block, context: HeightContext) -> str | None:
    """Return the name of the header field that conflicts with this replica's chain and state, or None.

    A conflicting proposal is invalid. A conflicting *certified* block means that this replica's state is wrong.
    """
    header = block.header
    if header.primary not in context.validators:
        return "primary"
    expected_header = make_block(context, block.batches, header.time_ms, header.primary).header
    for field_name in header.__struct_fields__:
        if getattr(header, field_name) != getattr(expected_header, field_name):
            return field_name
    if header.time_ms <= context.parent.time_ms:
        return "time_ms"
    if not block.batches and not context.may_be_empty(header.time_ms):
        return "batches_root"
    return None


TOO_EARLY: Final = "its time lies beyond the clock bound"
TOO_LATE: Final = "its time lies too far in the past"


def timestamp_rejection(
    block: Block, context: HeightContext, wall_ms: int, config: ReplicaConfig
) -> str | None:
    """Return why a new proposal's timestamp is unacceptable now, or None. Re-proposals and certified blocks are
    exempt.

    The parent's time plus one millisecond is never too early. If the parent's time is ahead of the clock (many
    clocks ran fast and were corrected), the chain advances in millisecond steps instead of waiting.
    """
    time_ms = block.header.time_ms
    if time_ms > max(wall_ms + config.clock_bound_ms, context.parent.time_ms + 1):
        return TOO_EARLY
    if time_ms < wall_ms - config.proposal_age_max_ms:
        return TOO_LATE
    return None


def proposal_time(context: HeightContext, wall_ms: int) -> int:
    """Return the timestamp for a new proposal: the wall time, but always after the parent's."""
    return max(wall_ms, context.parent.time_ms + 1)


def rejection_reason(
    pre_prepare: PrePrepare, context: HeightContext, wall_ms: int, config: ReplicaConfig
) -> str | None:
    """Return why the replica must not vote for this verified proposal now, or None.

    A block that a prepared certificate requires is checked only against the chain. A new proposal must also name
    its sender as proposer and have a timestamp that agrees with this replica's clock.
    """
    block, justification = pre_prepare.block, pre_prepare.justification
    field_name = conflicting_field(block, context)
    if field_name is not None:
        return f"its proposal contradicts the chain in {field_name}"
    if justification is not None and justification.certificate is not None:
        return None
    if block.header.primary != pre_prepare.sender:
        return "its new proposal names another validator as proposer"
    return timestamp_rejection(block, context, wall_ms, config)
