"""The inputs and effects of the consensus state machine.

The host (node/consensus/driver.py) performs all I/O, in this loop:

    replica = Replica(key, context, promise, config, abstain_below)
    effects = replica.step(Started(), now())
    while True:
        for effect in effects:          # in order, except that Decide comes last because it ends the height
            perform(effect)             # Persist must finish its sync before any later effect
        effects = replica.step(next_input(), now())

`Replica._transition` implements the transitions, and docs/internals/consensus.md, "Transitions", describes them.

`step` never blocks, never reads a clock, never raises for what a peer sent. It raises `InvariantBroken` only, and then
the host halts. Inputs that are late or repeated are harmless. Pass one input at a time, from one task.

Sans-IO after etcd-io/raft's Ready and h11; effects with their resumption after circlefin/malachite.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import TypeAlias

from consilium.consensus.context import HeightContext
from consilium.consensus.evidence import Evidence
from consilium.consensus.messages import Message, VerifiedMessage
from consilium.consensus.promise import Promise
from consilium.ledger.block import Block, CommitCertificate


@dataclass(frozen=True, slots=True)
class Now:
    """The current time. `monotonic_ms` drives timers and never decreases.

    `wall_ms` (Unix time) timestamps proposals and may jump.
    """

    monotonic_ms: int
    wall_ms: int


class TimerKind(Enum):
    """The three timers. Setting one replaces its earlier setting."""

    VIEW = "view"
    RESEND = "resend"
    HEARTBEAT = "heartbeat"


# Inputs -----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Started:
    """The first input, sent once after construction. The replica resends the votes in its vote log."""


@dataclass(frozen=True, slots=True)
class MessageReceived:
    """A verified message for the replica's height or the next height.

    The host verifies it against the validators **of the message's height**, off the event loop if that is slow. The
    host cannot verify a message for any other height, and passes `PeerHeight` instead.
    """

    message: VerifiedMessage


@dataclass(frozen=True, slots=True)
class PeerHeight:
    """A hint that a peer is working at `height`, taken from an unverified message or a height announcement.

    It only triggers a reply or a catch-up.
    """

    peer: bytes
    height: int


@dataclass(frozen=True, slots=True)
class ProposalBuilt:
    """The response to BuildProposal, from which the state machine builds the header.

    `batches` holds at most BLOCK_BATCHES_MAX digests of distinct, verified, uncommitted batches that this node stores.
    It may be empty.
    """

    height: int
    view: int
    batches: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class BatchesHeld:
    """The response to HoldBatches: the block's batches are present and verified, so `Persist` can store them."""

    block_hash: bytes


@dataclass(frozen=True, slots=True)
class WorkPending:
    """An input that says whether this node has uncommitted work: verified batches, or transactions for a batch."""

    pending: bool


@dataclass(frozen=True, slots=True)
class Advanced:
    """An input that tells the replica that the host has executed and committed the block before `context.height`.

    It follows a Decide effect or a catch-up. `work_pending` says whether the node has uncommitted batches or
    transactions. `certificate` is the commit certificate of that block, and may reveal equivocation.
    """

    context: HeightContext
    work_pending: bool
    certificate: CommitCertificate | None = None


@dataclass(frozen=True, slots=True)
class TimerFired:
    """The response to SetTimer. It is ignored if the timer was cancelled or replaced."""

    kind: TimerKind


@dataclass(frozen=True, slots=True)
class Censored:
    """The primary has left a valid batch unproposed for too long, so the replica should request a view change."""

    batch: bytes


@dataclass(frozen=True, slots=True)
class VoteFloor:
    """An input that allows a restarted replica to vote from this height on, unless its vote log forbids it.

    `restart.judge` computes the height. Until this input arrives, the replica does not vote below `abstain_below`. The
    replica resends the votes that it has logged at this height.
    """

    height: int


Input: TypeAlias = (
    Started
    | MessageReceived
    | PeerHeight
    | ProposalBuilt
    | BatchesHeld
    | WorkPending
    | Advanced
    | TimerFired
    | Censored
    | VoteFloor
)


# Effects ----------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class Persist:
    """Sync the vote log entry, with the batches of its proposals, to disk before performing any later effect.

    `promise.votes` is small and changes each time. `promise.proposals` holds at most two blocks, each written once
    with its batches and looked up by hash. Unreferenced proposals may be deleted once the height is decided. The
    entry replaces the previous one. A failed sync is fatal. The host sends no response.
    """

    promise: Promise


@dataclass(frozen=True, slots=True)
class Broadcast:
    """Send a message to every other connected validator of this height or the next.

    Loss is tolerated, because the replica resends. Observers receive only height announcements and fetch the
    blocks.
    """

    message: Message


@dataclass(frozen=True, slots=True)
class SendTo:
    """Send to the peer with this key, if it is connected."""

    peer: bytes
    message: Message


@dataclass(frozen=True, slots=True)
class SendDecided:
    """Help a lagging peer: send the stored `Decided` if it is one height behind, and otherwise the chain height so
    that it catches up. Loss is tolerated, because the peer's next message triggers this again.
    """

    peer: bytes
    height: int


@dataclass(frozen=True, slots=True)
class SetTimer:
    """Ask the host to pass TimerFired(kind) when monotonic time reaches `at_ms`. It replaces any timer of this kind."""

    kind: TimerKind
    at_ms: int


@dataclass(frozen=True, slots=True)
class CancelTimer:
    """Ask the host to cancel the timer of this kind."""

    kind: TimerKind


@dataclass(frozen=True, slots=True)
class BuildProposal:
    """Ask the host to choose batches for a new proposal.

    It must respond once with ProposalBuilt, even if there are no batches, within a fraction of the view timeout.
    The request lapses when the height advances.
    """

    height: int
    view: int


@dataclass(frozen=True, slots=True)
class HoldBatches:
    """Ask the host to fetch and pin the block's missing batches, trying these peers first and in order.

    It responds with BatchesHeld, unless the batches exceed the block limits. The request repeats while batches are
    missing and lapses when the height advances.
    """

    block: Block
    peers: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class Decide:
    """An effect that tells the host that a block is final and its batches are present.

    The host executes it, commits it in one synced write, and responds with Advanced.
    """

    block: Block
    certificate: CommitCertificate


@dataclass(frozen=True, slots=True)
class CatchUp:
    """Ask the host to fetch certified blocks from `height`, trying the peer `hint` first.

    The host responds with Advanced if it succeeds. It must verify certificates, because `hint` is untrusted.
    """

    height: int
    hint: bytes


@dataclass(frozen=True, slots=True)
class Equivocation:
    """A validator signed conflicting votes. Any party can verify the evidence."""

    evidence: Evidence


@dataclass(frozen=True, slots=True)
class Misbehaviour:
    """A validator signed an invalid or mistimed message.

    This is not provable to others. `reason` is human-readable.
    """

    validator: bytes
    reason: str


@dataclass(frozen=True, slots=True)
class Report:
    """Ask the host to log a fault. Evidence is also stored and submitted to the ledger."""

    fault: Equivocation | Misbehaviour


Effect: TypeAlias = (
    Persist
    | Broadcast
    | SendTo
    | SendDecided
    | SetTimer
    | CancelTimer
    | BuildProposal
    | HoldBatches
    | Decide
    | CatchUp
    | Report
)
