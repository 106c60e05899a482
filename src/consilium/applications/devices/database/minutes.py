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
    """A closed batch of minutes.

    `position` is its index, starting at 0. It covers the log entries after `begin`, up to and including `end`.
    """

    position: int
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


def begin(transaction: DatabaseTransaction, gateway_id: bytes, secret: bytes, minute: int) -> None:
    """Record that a gateway starts in this minute. Entries left from its previous run are first closed as a batch."""
    gateway_row = _gateway(transaction, gateway_id)
    if gateway_row is None:
        peaks = codec.encode(merkle.MountainRange())
        transaction.insert(
            tables.GATEWAYS,
            {"id": gateway_id, "since": minute, "last": minute - 1, "batches": 0, "peaks": peaks},
        )
        return
    columns, last_minute = tables.ENTRIES.c, gateway_row.last
    newest_minute = transaction.execute(
        sa.select(sa.func.max(columns.minute)).where(columns.number > last_batched(transaction))
    ).scalar()
    if (
        newest_minute is not None
        and last_minute < newest_minute < minute
        and _close_batch(transaction, gateway_id, secret, newest_minute)
    ):
        last_minute = newest_minute
    _update_gateway(transaction, gateway_id, since=max(minute, last_minute + 1))


def has_begun(transaction: DatabaseTransaction, gateway_id: bytes) -> bool:
    """Return whether a gateway has ever run on this database."""
    return _gateway(transaction, gateway_id) is not None


def reset_future_minutes(transaction: DatabaseTransaction, minute: int) -> None:
    """Move unbatched entries with a future minute to `minute`.

    They were written while this computer's clock was ahead, and would otherwise delay all later entries.
    """
    columns = tables.ENTRIES.c
    transaction.execute(
        tables.ENTRIES.update().where(columns.number > last_batched(transaction), columns.minute > minute),
        {"minute": minute},
    )


def pending_batches(
    transaction: DatabaseTransaction, gateway_id: bytes, secret: bytes, minute: int
) -> Sequence[MinuteBatch]:
    """Return the batches to anchor now: those still pending, or else a new one for all completed minutes."""
    batches = _unanchored_batches(transaction, gateway_id)
    if not batches:
        _close_batch(transaction, gateway_id, secret, minute - 1)
        batches = _unanchored_batches(transaction, gateway_id)
    return batches


def mark_anchored(transaction: DatabaseTransaction, gateway_id: bytes, batch_index: int) -> None:
    """Record that a batch is anchored on the ledger."""
    columns = tables.BATCHES.c
    transaction.execute(
        tables.BATCHES.update().where(columns.gateway == gateway_id, columns.place == batch_index),
        {"is_anchored": True},
    )


def prove_entry(
    transaction: DatabaseTransaction, secret: bytes, entry_number: int
) -> tuple[bytes, MinuteBatch, Shown]:
    """Return the gateway, batch and inclusion proof for a log entry.

    Raises:
        Refused: `devices.not_kept` if the entry is not yet anchored or its batch has been pruned.
    """
    columns = tables.BATCHES.c
    query = tables.BATCHES.select().where(
        columns.last_entry >= entry_number, columns.after_entry < entry_number, columns.is_anchored
    )
    row = transaction.execute(query.order_by(columns.last_entry).limit(1)).first()
    if row is None:
        raise NOT_KEPT("a reading is anchored one minute after it arrives")
    batch = _batch_of(row)
    hashes = _hashes(transaction, batch.begin, batch.end)
    leaves = entries.leaves(secret, batch.first, batch.last, list(hashes.values()))
    content = _content(transaction, entry_number)
    if content is None or entries.root_of(leaves) != batch.root:
        raise NOT_KEPT("other entries of its batch have already been pruned")
    path = merkle.inclusion_proof_of_hashes(leaves, list(hashes).index(entry_number) + 1)
    return row.gateway, batch, Shown(*content, path)


def history(transaction: DatabaseTransaction, gateway_id: bytes, count: int) -> list[bytes]:
    """Return the leaf hashes of a gateway's first `count` batches."""
    columns = tables.BATCHES.c
    query = (
        sa.select(columns.first, columns.last, columns.root)
        .where(columns.gateway == gateway_id, columns.place < count)
        .order_by(columns.place)
    )
    return [minute_leaf(row.first, row.last, row.root) for row in transaction.execute(query)]


# --- internal ---------------------------------------------------------------------------------------------------------


def _content(transaction: DatabaseTransaction, entry_number: int) -> Content | None:
    reading_row = transaction.execute(
        tables.READINGS.select().where(tables.READINGS.c.entry == entry_number)
    ).first()
    if reading_row is not None:
        return details_of(transaction, reading_row).content
    content_row = transaction.execute(
        tables.CONTENTS.select().where(tables.CONTENTS.c.entry == entry_number)
    ).first()
    return None if content_row is None else transaction.unpack(content_row.content, Content)


def _gateway(transaction: DatabaseTransaction, gateway_id: bytes) -> sa.Row[Any] | None:
    return transaction.execute(tables.GATEWAYS.select().where(tables.GATEWAYS.c.id == gateway_id)).first()


def _update_gateway(transaction: DatabaseTransaction, gateway_id: bytes, **values: object) -> None:
    transaction.execute(tables.GATEWAYS.update().where(tables.GATEWAYS.c.id == gateway_id), values)


def _batch_of(row: sa.Row[Any]) -> MinuteBatch:
    return MinuteBatch(row.place, row.first, row.last, row.root, row.after_entry, row.last_entry, row.history)


def _unanchored_batches(transaction: DatabaseTransaction, gateway_id: bytes) -> list[MinuteBatch]:
    columns = tables.BATCHES.c
    query = (
        tables.BATCHES.select()
        .where(columns.gateway == gateway_id, columns.is_anchored == sa.false())
        .order_by(columns.place)
    )
    return [_batch_of(row) for row in transaction.execute(query)]


def _close_batch(
    transaction: DatabaseTransaction, gateway_id: bytes, secret: bytes, last_minute: int
) -> bool:
    """Close one batch for all remaining minutes up to and including `last_minute`. Return False if none remains."""
    gateway_row = transaction.execute(
        tables.GATEWAYS.select().where(tables.GATEWAYS.c.id == gateway_id)
    ).one()
    first_minute = max(gateway_row.since, gateway_row.last + 1)
    if last_minute < first_minute:
        return False
    after_entry, columns = last_batched(transaction), tables.ENTRIES.c
    last_entry = (
        transaction.execute(
            sa.select(sa.func.max(columns.number)).where(
                columns.number > after_entry, columns.minute <= last_minute
            )
        ).scalar()
        or after_entry
    )
    root = entries.root_of(
        entries.leaves(
            secret, first_minute, last_minute, list(_hashes(transaction, after_entry, last_entry).values())
        )
    )
    peaks = codec.decode(gateway_row.peaks, merkle.MountainRange, PEAKS_BYTES_MAX)
    new_tree = peaks.append(minute_leaf(first_minute, last_minute, root))
    row = {
        "gateway": gateway_id,
        "place": gateway_row.batches,
        "first": first_minute,
        "last": last_minute,
        "root": root,
    }
    row |= {
        "after_entry": after_entry,
        "last_entry": last_entry,
        "history": new_tree.root(),
        "is_anchored": False,
    }
    transaction.insert(tables.BATCHES, row)
    _update_gateway(
        transaction, gateway_id, last=last_minute, batches=new_tree.count, peaks=codec.encode(new_tree)
    )
    return True


def _hashes(transaction: DatabaseTransaction, after_entry: int, last_entry: int) -> dict[int, bytes]:
    """Return the leaf hashes of the entries after `after_entry` up to `last_entry`, by number."""
    columns = tables.ENTRIES.c
    query = (
        sa.select(columns.number, columns.leaf)
        .where(columns.number > after_entry, columns.number <= last_entry)
        .order_by(columns.number)
    )
    return {row.number: row.leaf for row in transaction.execute(query)}
