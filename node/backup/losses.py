"""Compare the restored stores with the ledger, and name the work that they lack.

A restore has only the backup's chain, so it leaves a note of the period in which work may have been lost. Once the node
has caught up, it passes the institution's operations from that period to the applications' hook `losses`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from consilium.appkit import hooks, plugins
from consilium.config import unconfirmed_periods
from consilium.config.unconfirmed_periods import UnconfirmedPeriod
from consilium.database import Database, lost_operations
from consilium.database.lost_operations import CommittedOperation
from consilium.ledger import codec
from consilium.ledger.batch import open_batch
from consilium.ledger.errors import Refused
from consilium.ledger.execution import RESULT_BYTES_MAX, ReceiptLeaf
from consilium.ledger.state import StateReader
from consilium.ledger.transaction import OPERATIONS_MAX, open_transaction
from consilium.storage.chain import ChainStore

MARGIN_MS: Final = 60_000
"""How long before the end of the restored data the comparison starts, because block time may lag the node's clock."""
OPERATIONS_AT_ONCE: Final = 10_000
LISTED_MAX: Final = 10_000

_LEAF_BYTES_MAX: Final = (OPERATIONS_MAX + 1) * (RESULT_BYTES_MAX + 128)
_BLOCKS_MISSING: Final = "blocks_missing"
"""The name of a placeholder operation, which stands for blocks that the node could not compare."""
_DEFAULT_ADVICE: Final = "It took effect, so do not repeat it. The application may lack its details."


def compare_with_ledger(
    database: Database, chain: ChainStore, state: StateReader, institution: bytes
) -> None:
    """Store the operations that the unexamined restores have lost. The node must have caught up."""
    if database.config is None:
        return
    for path, period in unconfirmed_periods.read_all(database.config.data_dir).items():
        examine(database, chain, state, institution, period)
        path.unlink(missing_ok=True)


def examine(
    database: Database, chain: ChainStore, state: StateReader, institution: bytes, period: UnconfirmedPeriod
) -> None:
    """Store those of the institution's operations since the start of a period whose details the stores lack."""
    operations = _operations_since(chain, institution, period)
    while batch := list(islice(operations, OPERATIONS_AT_ONCE)):
        losses = _find_losses(database, state, batch)
        with database.write() as transaction:
            lost_operations.add(transaction, (loss.operation for loss in losses))


def list_losses(database: Database, state: StateReader) -> dict[str, Any]:
    """Return the first LISTED_MAX losses that remain and their total, and forget those that have been repaired."""
    database.prepare(lost_operations.SCHEMA)
    with database.read() as transaction:
        operations = lost_operations.reported(transaction)
    losses = _find_losses(database, state, operations) if operations else []
    if repaired_operations := {*operations} - {loss.operation for loss in losses}:
        with database.write() as transaction:
            lost_operations.remove(transaction, repaired_operations)
    return {
        "losses_total": len(losses),
        "losses": [
            {
                "kind": loss.kind,
                "id": loss.id,
                "details": loss.details,
                "time_ms": loss.operation.time_ms,
                "advice": loss.advice,
            }
            for loss in losses[:LISTED_MAX]
        ],
    }


def _find_losses(
    database: Database, state: StateReader, operations: Sequence[CommittedOperation]
) -> list[hooks.Loss]:
    for schema in plugins.schemas():
        database.prepare(schema)
    with database.read() as transaction:
        losses = [loss for find in hooks.LOSSES.providers() for loss in find(transaction, state, operations)]
    return sorted([*losses, *_unexamined(operations)], key=lambda loss: loss.operation.time_ms)


def _unexamined(operations: Iterable[CommittedOperation]) -> Iterator[hooks.Loss]:
    """Yield the possible losses of the applications that have a store, but do not provide the hook."""
    names_without_hook = {
        name
        for name, plugin in plugins.installed().items()
        if plugin.manifest.stores and hooks.LOSSES not in plugin.manifest.provides
    }
    for operation in operations:
        if operation.name == _BLOCKS_MISSING:
            details = "The node lacks the blocks from this time, so this list may be incomplete."
            yield hooks.Loss(operation, "unexamined period", "", details, "Ask staff to check their work.")
        elif operation.is_after_journal and operation.name.partition(".")[0] in names_without_hook:
            yield hooks.Loss(
                operation, "operation", operation.transaction.hex(), operation.name, _DEFAULT_ADVICE
            )


def _operations_since(
    chain: ChainStore, institution: bytes, period: UnconfirmedPeriod
) -> Iterator[CommittedOperation]:
    """Yield the institution's successful operations of installed applications, newest block first."""
    start_ms, applications = period.from_ms - MARGIN_MS, set(plugins.names())
    last_missing_height = max(chain.base, chain.lowest_whole - 1)
    if last_missing_height > 0 and chain.header(last_missing_height).time_ms > period.from_ms:
        yield CommittedOperation(
            period.from_ms.to_bytes(8, "big"), 0, _BLOCKS_MISSING, b"", period.from_ms, True
        )
    for block in chain.seen_since(start_ms):
        if block.height <= last_missing_height:
            return
        is_after_journal = period.from_ms <= block.time_ms <= period.until_ms
        for transaction_id, position, name, body in _operations_at(chain, institution, block.height):
            if name.partition(".")[0] in applications:
                yield CommittedOperation(
                    transaction_id, position, name, body, block.time_ms, is_after_journal
                )


def _operations_at(
    chain: ChainStore, institution: bytes, height: int
) -> Iterator[tuple[bytes, int, str, bytes]]:
    """Yield the transaction's id, the position, the name and the body of each operation that succeeded in a block."""
    raw_batches = [raw_batch for raw_batch in chain.batches(height) if institution in raw_batch]
    if not raw_batches:
        return
    chain_id = chain.header(height).chain_id
    leaves = (codec.decode(raw_leaf, ReceiptLeaf, _LEAF_BYTES_MAX) for raw_leaf in chain.leaves(height))
    successful_ids = {leaf.transaction for leaf in leaves if leaf.code == "ok"}
    for raw_batch in raw_batches:
        for raw_transaction in open_batch(raw_batch, chain_id)[0].transactions:
            try:
                opened_transaction = open_transaction(raw_transaction, chain_id)
            except Refused:  # Execution has skipped it too.
                continue
            transaction, transaction_id = opened_transaction.value, opened_transaction.id
            if transaction.sender == institution and transaction_id in successful_ids:
                successful_ids.remove(transaction_id)  # Several batches may contain it.
                for position, operation in enumerate(transaction.operations):
                    yield bytes(transaction_id), position, operation.name, operation.body
