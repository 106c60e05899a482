"""Batch a gateway's log entries by minute for anchoring.

A minute's batch is closed and anchored when the minute ends. While a batch waits for the ledger, no other is
closed, and new entries go into the next root together. An hour offline therefore costs no more than a minute, and
every minute in which the gateway ran is covered. Minutes in which it did not run appear as missing.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.applications.devices.contract import Anchor, minute_leaf
from consilium.applications.devices.database.log import Content, last_batched
from consilium.applications.devices.database.reading_rows import details_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.errors import NOT_KEPT
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.entries import Shown
from consilium.ledger.api import codec, merkle

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

PEAKS_BYTES_MAX: Final = merkle.MOUNTAIN_RANGE_BYTES_MAX


class MinuteBatch(NamedTuple):
    """A closed batch of minutes. `place` is its index from 0, and it covers the entries after `begin` up to `end`."""

    place: int
    first: int
    last: int
    root: bytes
    begin: int
    end: int
    history: bytes

    @property
    def body(self) -> Anchor:
        """The `devices.anchor` operation for this batch."""
        return Anchor(self.first, self.last, self.root, self.history)


def begin(transaction: DatabaseTransaction, gateway: bytes, secret: bytes, minute: int) -> None:
    """Record that a gateway starts in this minute, first closing a batch for entries left from its previous run."""
    known = _gateway(transaction, gateway)
    if known is None:
        peaks = codec.encode(merkle.MountainRange())
        transaction.insert(
            tables.GATEWAYS,
            {"id": gateway, "since": minute, "last": minute - 1, "batches": 0, "peaks": peaks},
        )
        return
    c, last = tables.ENTRIES.c, known.last
    newest = transaction.execute(
        sa.select(sa.func.max(c.minute)).where(c.number > last_batched(transaction))
    ).scalar()
    if newest is not None and last < newest < minute and _close_batch(transaction, gateway, secret, newest):
        last = newest
    _update_gateway(transaction, gateway, since=max(minute, last + 1))


def has_begun(transaction: DatabaseTransaction, gateway: bytes) -> bool:
    """Return whether a gateway has ever run on this database."""
    return _gateway(transaction, gateway) is not None


def reset_future_minutes(transaction: DatabaseTransaction, minute: int) -> None:
    """Move unbatched entries with a future minute to `minute`.

    They were written while this computer's clock was ahead, and would otherwise delay all later entries.
    """
    c = tables.ENTRIES.c
    transaction.execute(
        tables.ENTRIES.update().where(c.number > last_batched(transaction), c.minute > minute),
        {"minute": minute},
    )


def pending_batches(
    transaction: DatabaseTransaction, gateway: bytes, secret: bytes, minute: int
) -> Sequence[MinuteBatch]:
    """Return the batches to anchor now: those still pending, or else a new one for all completed minutes."""
    waiting = _waiting(transaction, gateway)
    if not waiting:
        _close_batch(transaction, gateway, secret, minute - 1)
        waiting = _waiting(transaction, gateway)
    return waiting


def anchored(transaction: DatabaseTransaction, gateway: bytes, place: int) -> None:
    """Record that a batch is anchored on the ledger."""
    c = tables.BATCHES.c
    transaction.execute(
        tables.BATCHES.update().where(c.gateway == gateway, c.place == place), {"is_anchored": True}
    )


def show(transaction: DatabaseTransaction, secret: bytes, entry: int) -> tuple[bytes, MinuteBatch, Shown]:
    """Return the gateway, batch and inclusion proof for a log entry.

    Raises:
        Refused: `devices.not_kept` if the entry is not yet anchored or its batch has been pruned.
    """
    c = tables.BATCHES.c
    covering = tables.BATCHES.select().where(c.last_entry >= entry, c.after_entry < entry, c.is_anchored)
    row = transaction.execute(covering.order_by(c.last_entry).limit(1)).first()
    if row is None:
        raise NOT_KEPT("a reading is anchored one minute after it arrives")
    batch = _batch_of(row)
    hashes = _hashes(transaction, batch.begin, batch.end)
    leaves = entries.leaves(secret, batch.first, batch.last, list(hashes.values()))
    content = _content(transaction, entry)
    if content is None or entries.root_of(leaves) != batch.root:
        raise NOT_KEPT("other entries of its batch have already been pruned")
    path = merkle.inclusion_proof_of_hashes(leaves, list(hashes).index(entry) + 1)
    return row.gateway, batch, Shown(*content, path)


def history(transaction: DatabaseTransaction, gateway: bytes, count: int) -> list[bytes]:
    """Return the leaf hashes of a gateway's first `count` batches."""
    c = tables.BATCHES.c
    query = sa.select(c.first, c.last, c.root).where(c.gateway == gateway, c.place < count).order_by(c.place)
    return [minute_leaf(row.first, row.last, row.root) for row in transaction.execute(query)]


# --- internal ---------------------------------------------------------------------------------------------------------


def _content(transaction: DatabaseTransaction, entry: int) -> Content | None:
    reading = transaction.execute(tables.READINGS.select().where(tables.READINGS.c.entry == entry)).first()
    if reading is not None:
        return details_of(transaction, reading).content
    other = transaction.execute(tables.CONTENTS.select().where(tables.CONTENTS.c.entry == entry)).first()
    return None if other is None else transaction.unpack(other.content, Content)


def _gateway(transaction: DatabaseTransaction, gateway: bytes) -> sa.Row[Any] | None:
    return transaction.execute(tables.GATEWAYS.select().where(tables.GATEWAYS.c.id == gateway)).first()


def _update_gateway(transaction: DatabaseTransaction, gateway: bytes, **values: object) -> None:
    transaction.execute(tables.GATEWAYS.update().where(tables.GATEWAYS.c.id == gateway), values)


def _batch_of(row: sa.Row[Any]) -> MinuteBatch:
    return MinuteBatch(row.place, row.first, row.last, row.root, row.after_entry, row.last_entry, row.history)


def _waiting(transaction: DatabaseTransaction, gateway: bytes) -> list[MinuteBatch]:
    c = tables.BATCHES.c
    query = tables.BATCHES.select().where(c.gateway == gateway, c.is_anchored == sa.false()).order_by(c.place)
    return [_batch_of(row) for row in transaction.execute(query)]


def _close_batch(transaction: DatabaseTransaction, gateway: bytes, secret: bytes, last: int) -> bool:
    """Close one batch for all remaining minutes up to and including `last`. Return False if none remains."""
    known = transaction.execute(tables.GATEWAYS.select().where(tables.GATEWAYS.c.id == gateway)).one()
    first = max(known.since, known.last + 1)
    if last < first:
        return False
    after, c = last_batched(transaction), tables.ENTRIES.c
    end = (
        transaction.execute(
            sa.select(sa.func.max(c.number)).where(c.number > after, c.minute <= last)
        ).scalar()
        or after
    )
    root = entries.root_of(
        entries.leaves(secret, first, last, list(_hashes(transaction, after, end).values()))
    )
    peaks = codec.decode(known.peaks, merkle.MountainRange, PEAKS_BYTES_MAX)
    grown = peaks.append(minute_leaf(first, last, root))
    row = {"gateway": gateway, "place": known.batches, "first": first, "last": last, "root": root}
    row |= {"after_entry": after, "last_entry": end, "history": grown.root(), "is_anchored": False}
    transaction.insert(tables.BATCHES, row)
    _update_gateway(transaction, gateway, last=last, batches=grown.count, peaks=codec.encode(grown))
    return True


def _hashes(transaction: DatabaseTransaction, after: int, end: int) -> dict[int, bytes]:
    """Return the leaf hashes of the entries after `after` up to `end`, by number."""
    c = tables.ENTRIES.c
    query = sa.select(c.number, c.leaf).where(c.number > after, c.number <= end).order_by(c.number)
    return {row.number: row.leaf for row in transaction.execute(query)}
