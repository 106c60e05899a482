"""Deterministic block execution: the same block and state give the same bytes on every node.

Transactions run sequentially on an overlay. Each is atomic: if an operation is rejected, nothing takes effect, and
the receipt identifies the operation and the error. Within a block, transactions are ordered by the rank that
contracts assign, so that revocations run before operations that use the revoked rights. A transaction takes the
highest rank of its operations, so bundling an operation with a revocation cannot move it forward.

A transaction that is outside its validity window, or whose id was already included, is skipped without a receipt,
so an id never has more than one receipt. A transaction is also skipped, and goes into a later block, if
state-dependent costs have used up the block's weight (`ledger.weight`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Final, Protocol, TypeAlias

import msgspec

from consilium.ledger import codec
from consilium.ledger.crypto import Digest
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import FOUNDER, Genesis
from consilium.ledger.merkle import merkle_root
from consilium.ledger.state import Change, Overlay, StateReader, block_overlay
from consilium.ledger.transaction import OPERATIONS_MAX, Operation, Transaction, Verified, check_time
from consilium.ledger.validators import ValidatorSet
from consilium.ledger.weight import BLOCK_WEIGHT_MAX, TRANSACTION_WEIGHT_MAX, transaction_weight

OK: Final = "ok"
POSTPONED: Final = "transaction.postponed"
"""The transaction was skipped because the block ran out of weight. Its originating node batches it again."""
RESULT_BYTES_MAX: Final = 16 * 1024
EVENT_SUBJECTS_MAX: Final = 8
EVENT_BYTES_MAX: Final = 16 * 1024
LEAF_BYTES_MAX: Final = 8 * 1024 * 1024
ANCESTORS_MAX: Final = 256
"""The number of recent block hashes that contracts can read."""

Ancestor: TypeAlias = Callable[[int], bytes | None]
"""Looks up the block hash at one of the last ANCESTORS_MAX heights before the executing block, or returns None."""


def no_ancestor(height: int) -> bytes | None:
    """Return None for every height, for callers that have no chain."""
    return None


ResultData = Annotated[bytes, msgspec.Meta(max_length=RESULT_BYTES_MAX)]


class ReceiptLeaf(codec.Wire, frozen=True):
    """A transaction's outcome, stored as a leaf under the receipts root.

    `code` is "ok" or an error code, in which case `failed` is the index of the rejected operation. `results` holds
    each operation's return value in order, and is empty if the transaction was rejected.
    """

    transaction: codec.Bytes32
    code: Annotated[str, msgspec.Meta(max_length=64)]
    failed: Annotated[int, msgspec.Meta(ge=0, lt=OPERATIONS_MAX)] | None
    results: Annotated[list[ResultData], msgspec.Meta(max_length=OPERATIONS_MAX)]


class Event(codec.Wire, frozen=True):
    """An event emitted by a contract. It is indexed by `subjects`, 16-byte ids such as a patient or reader.

    `transaction` and `operation` identify its cause. Its position in the chain (height, index) is its cursor.
    Events may share their list of subjects, so do not modify it.
    """

    kind: Annotated[str, msgspec.Meta(max_length=64)]
    subjects: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=EVENT_SUBJECTS_MAX)]
    transaction: codec.Bytes32
    operation: codec.Uint
    time_ms: codec.Uint
    data: Annotated[bytes, msgspec.Meta(max_length=EVENT_BYTES_MAX)]


@dataclass(slots=True)
class OperationContext:
    """The context of a running operation: its sender, the block time, and state that is rolled back on rejection.

    `validators` is the set of the next height, the newest that a header can already reference. `weighed` counts the
    items that the transaction has examined, for contracts that limit this across operations. `weight` is the cost
    so far (see `charge`). `caused` holds the bytes of state that the sender added on behalf of other identities.
    """

    state: Overlay
    height: int
    time_ms: int
    chain_id: bytes
    sender: bytes
    key: bytes
    transaction: bytes
    operation: int = 0
    events: list[Event] = field(default_factory=list)
    validators: ValidatorSet | None = None
    ancestor: Ancestor = no_ancestor
    weighed: int = 0
    weight: int = 0
    caused: dict[bytes, int] = field(default_factory=dict)
    refusal: Refused | None = None

    @property
    def is_genesis(self) -> bool:
        """Whether the operation comes from the genesis document."""
        return self.height == 0

    def charge(self, weight: int) -> None:
        """Add to the transaction's weight. A contract charges state-dependent costs before doing the work.

        Raises Refused `transaction.too_heavy`.
        """
        self.weight += weight
        if self.weight > TRANSACTION_WEIGHT_MAX and not self.is_genesis:
            raise Refused(
                "transaction.too_heavy",
                f"the transaction's weight is {self.weight}; the limit is {TRANSACTION_WEIGHT_MAX}",
            )

    def emit(self, kind: str, subjects: Sequence[bytes], data: bytes) -> None:
        """Emit an event. It is discarded if the transaction is rejected.

        Contracts must keep events within the limits, because a larger event could be stored but never read back.
        """
        if len(subjects) > EVENT_SUBJECTS_MAX or len(data) > EVENT_BYTES_MAX:
            raise InvariantBroken(
                f"an event with {len(data)} bytes and {len(subjects)} subjects exceeds the limits"
            )
        event = Event(kind, list(subjects), self.transaction, self.operation, self.time_ms, data)
        self.events.append(event)


class Contracts(Protocol):
    """The interface that execution needs from the contracts. `contracts.registry.Registry` implements it."""

    def authorise(self, context: OperationContext) -> None:
        """Check that the context's key is currently authorised to sign for its sender. Raises Refused."""
        ...

    def rank(self, operation: Operation) -> int:
        """Return the operation's execution rank within a block. Lower ranks run first."""
        ...

    def weight(self, operation: Operation) -> int:
        """Return the operation's static weight, excluding what it charges while running (`ledger.weight`)."""
        ...

    def meter(self, state: Overlay, time_ms: int) -> Meter:
        """Return a meter that tracks the state growth of one block."""
        ...

    def run(self, operation: Operation, context: OperationContext) -> bytes:
        """Execute one operation on the context's state and return its result. Raises Refused."""
        ...

    def next_validators(self, state: StateReader, current: ValidatorSet) -> ValidatorSet:
        """Return the validator set that the state specifies for the height after next."""
        ...


class Rules(Protocol):
    """All contract versions that this program supports. `contracts.registry.Rulebook` implements it."""

    def at(self, state: StateReader, time_ms: int) -> Contracts:
        """Return the contracts that are active in the block whose parent left this state and block time.

        Raises Refused `rules.missing` if this program does not support them.
        """
        ...


class Meter(Protocol):
    """Tracks the state that a block's transactions add. `contracts.network.quotas.Meter` implements it."""

    def charge(self, operations: Sequence[Operation], context: OperationContext) -> None:
        """Charge the writes since the last successful transaction to a quota. Raises Refused if it is exceeded."""
        ...

    def close(self) -> None:
        """Finish metering at the end of the block."""
        ...


class SeenTransactions(Protocol):
    """The ids that the chain included within the validity window."""

    def __contains__(self, transaction_id: object) -> bool: ...


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of executing one block. `leaves` are encoded ReceiptLeaf values in execution order.

    `refusals` holds the human-readable errors of rejected transactions. They are neither hashed nor stored.
    """

    height: int
    leaves: tuple[bytes, ...]
    transactions: tuple[Verified[Transaction], ...]
    skipped: tuple[tuple[Digest, str], ...]
    receipts_root: Digest
    changes: list[Change]
    events: tuple[Event, ...]
    next_validators: ValidatorSet
    refusals: tuple[tuple[Digest, Refused], ...] = ()

    @property
    def postponed(self) -> frozenset[bytes]:
        """The ids of the transactions that were skipped because the block ran out of weight."""
        return frozenset(transaction_id for transaction_id, code in self.skipped if code == POSTPONED)


def execute(
    *,
    chain_id: bytes,
    height: int,
    time_ms: int,
    transactions: Sequence[Verified[Transaction]],
    state: StateReader,
    seen: SeenTransactions,
    contracts: Contracts,
    validators: ValidatorSet,
    ancestor: Ancestor = no_ancestor,
) -> Outcome:
    """Execute a block's transactions on the committed state, in batch order, using the active contract versions.

    `validators` is the set of the height after this one.
    """
    block_state = block_overlay(state)
    leaves: list[bytes] = []
    executed_transactions: list[Verified[Transaction]] = []
    skipped_transactions: list[tuple[Digest, str]] = []
    events: list[Event] = []
    refusals: list[tuple[Digest, Refused]] = []
    included_ids: set[bytes] = set()
    block_weight = 0
    meter = contracts.meter(block_state, time_ms)
    for transaction in _sort_by_rank(transactions, contracts.rank):
        content, transaction_id = transaction.value, transaction.id
        try:
            check_time(content, time_ms)
        except Refused as refusal:
            skipped_transactions.append((transaction_id, refusal.code))
            continue
        if transaction_id in included_ids or transaction_id in seen:
            skipped_transactions.append((transaction_id, "transaction.duplicate"))
            continue
        weight = transaction_weight(content, contracts.weight)
        if (
            block_weight + (weight if weight < TRANSACTION_WEIGHT_MAX else TRANSACTION_WEIGHT_MAX)
            > BLOCK_WEIGHT_MAX
        ):
            skipped_transactions.append((transaction_id, POSTPONED))
            continue
        included_ids.add(transaction_id)
        # Positional arguments halve the cost of this call.
        context = OperationContext(
            block_state,
            height,
            time_ms,
            chain_id,
            content.sender,
            content.key,
            transaction_id,
            0,
            [],
            validators,
            ancestor,
        )
        leaves.append(codec.encode(_run_operations(content.operations, context, contracts, weight, meter)))
        executed_transactions.append(transaction)
        block_weight += context.weight if context.weight < TRANSACTION_WEIGHT_MAX else TRANSACTION_WEIGHT_MAX
        if context.refusal is None:
            block_state.keep()
            events += context.events
        else:
            block_state.drop()
            refusals.append((transaction_id, context.refusal))
    meter.close()
    return Outcome(
        height=height,
        leaves=tuple(leaves),
        transactions=tuple(executed_transactions),
        skipped=tuple(skipped_transactions),
        receipts_root=merkle_root(leaves),
        changes=block_state.changes(),
        events=tuple(events),
        next_validators=contracts.next_validators(block_state, validators),
        refusals=tuple(refusals),
    )


def execute_genesis(genesis: Genesis, state: StateReader, contracts: Contracts) -> Outcome:
    """Execute the genesis operations as one transaction of the founder, with the chain id as transaction id.

    Raises Refused if any operation is rejected, which makes the document invalid.
    """
    block_state = Overlay(state)
    chain_id = genesis.chain_id
    context = OperationContext(
        block_state,
        0,
        genesis.time_ms,
        chain_id,
        FOUNDER,
        bytes(32),
        chain_id,
        validators=genesis.validator_set,
    )
    leaf = _run_operations(genesis.operations, context, contracts, weight=None)
    if leaf.code != OK:
        raise Refused("genesis.malformed", f"its operation {leaf.failed} is refused: {leaf.code}")
    leaves = (codec.encode(leaf),)
    return Outcome(
        height=0,
        leaves=leaves,
        transactions=(),
        skipped=(),
        receipts_root=merkle_root(leaves),
        changes=block_state.changes(),
        events=tuple(context.events),
        next_validators=genesis.validator_set,
    )


def _sort_by_rank(
    transactions: Sequence[Verified[Transaction]], rank: Callable[[Operation], int]
) -> list[Verified[Transaction]]:
    """Sort transactions by the highest rank of their operations, and otherwise keep their order."""
    ranks = [
        rank(operations[0])
        if len(operations := transaction.value.operations) == 1
        else max(map(rank, operations))
        for transaction in transactions
    ]
    return [transactions[index] for index in sorted(range(len(ranks)), key=ranks.__getitem__)]


def _run_operations(
    operations: Sequence[Operation],
    context: OperationContext,
    contracts: Contracts,
    weight: int | None,
    meter: Meter | None = None,
) -> ReceiptLeaf:
    """Run a transaction's operations. `weight` is None for genesis, which needs no authorisation or metering."""
    results: list[bytes] = []
    index = 0
    try:
        if weight is not None:
            context.charge(weight)
            contracts.authorise(context)
        for operation in operations:
            index = context.operation = len(results)
            result = contracts.run(operation, context)
            if len(result) > RESULT_BYTES_MAX:
                raise InvariantBroken(
                    f"the result of {operation.name!r} has {len(result)} bytes, which exceeds the limit"
                )
            results.append(result)
        if meter is not None:
            meter.charge(operations, context)
    except Refused as refusal:
        context.refusal = refusal.with_traceback(None)  # The traceback would keep the block's state alive.
        return ReceiptLeaf(context.transaction, refusal.code, index, [])
    return ReceiptLeaf(context.transaction, OK, None, results)
