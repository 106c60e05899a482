"""Batch a gateway's log entries by minute for anchoring: functions for `Book.ask` and `Book.change`.

A minute's batch is closed and anchored when the minute ends. While a batch waits for the ledger, no other is
closed, and new entries go into the next root together. An hour offline therefore costs no more than a minute, and
every minute in which the gateway ran is covered. Minutes in which it did not run appear as missing.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.applications.devices.contract import Anchor, minute_leaf
from consilium.applications.devices.errors import NOT_KEPT
from consilium.applications.devices.model import entries
from consilium.applications.devices.model.entries import Shown
from consilium.ledger.api import codec, merkle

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


def begin(file: sqlite3.Connection, gateway: bytes, secret: bytes, minute: int) -> None:
    """Record that a gateway starts in this minute, first closing a batch for entries left from its previous run."""
    known = file.execute("SELECT last FROM gateways WHERE id = ?", (gateway,)).fetchone()
    if known is None:
        said = "INSERT INTO gateways VALUES (?, ?, ?, 0, ?)"
        file.execute(said, (gateway, minute, minute - 1, codec.encode(merkle.MountainRange())))
        return
    (newest,) = file.execute("SELECT MAX(minute) FROM entries WHERE number > ?", (_end(file),)).fetchone()
    if newest is not None and known[0] < newest < minute:
        _close_batch(file, gateway, secret, newest)
    file.execute("UPDATE gateways SET since = MAX(?, last + 1) WHERE id = ?", (minute, gateway))


def reset_future_minutes(file: sqlite3.Connection, minute: int) -> None:
    """Move unbatched entries with a future minute to `minute`.

    They were written while this computer's clock was ahead, and would otherwise delay all later entries.
    """
    file.execute("UPDATE entries SET minute = ?1 WHERE number > ?2 AND minute > ?1", (minute, _end(file)))


def pending_batches(
    file: sqlite3.Connection, gateway: bytes, secret: bytes, minute: int
) -> Sequence[MinuteBatch]:
    """Return the batches to anchor now: those still pending, or else a new one for all completed minutes."""
    waiting = _waiting(file, gateway)
    if not waiting:
        _close_batch(file, gateway, secret, minute - 1)
        waiting = _waiting(file, gateway)
    return waiting


def anchored(file: sqlite3.Connection, gateway: bytes, place: int) -> None:
    """Record that a batch is anchored on the ledger."""
    file.execute("UPDATE minutes SET is_anchored = 1 WHERE gateway = ? AND place = ?", (gateway, place))


def show(file: sqlite3.Connection, secret: bytes, entry: int) -> tuple[bytes, MinuteBatch, Shown]:
    """Return the gateway, batch and inclusion proof for a log entry.

    Raises:
        Refused: `devices.not_kept` if the entry is not yet anchored or its batch has been pruned.
    """
    asked = """SELECT gateway, place, first, last, root, begin, end, history FROM minutes
        WHERE end >= ? AND begin < ? AND is_anchored ORDER BY end LIMIT 1"""
    found = file.execute(asked, (entry, entry)).fetchone()
    if found is None:
        raise NOT_KEPT("a reading is anchored one minute after it arrives")
    gateway, sealed = found[0], MinuteBatch._make(found[1:])
    numbered = _entries(file, sealed.begin, sealed.end)
    if entries.root_of(entries.leaves(secret, sealed.first, sealed.last, numbered)) != sealed.root:
        raise NOT_KEPT("other entries of its batch have already been pruned")
    shown = entries.show(secret, sealed.first, sealed.last, numbered, entry)
    return gateway, sealed, shown


def history(file: sqlite3.Connection, gateway: bytes, count: int) -> list[bytes]:
    """Return the leaf hashes of a gateway's first `count` batches."""
    asked = "SELECT first, last, root FROM minutes WHERE gateway = ? AND place < ? ORDER BY place"
    return [minute_leaf(*row) for row in file.execute(asked, (gateway, count))]


# --- internal ---------------------------------------------------------------------------------------------------------


def _waiting(file: sqlite3.Connection, gateway: bytes) -> list[MinuteBatch]:
    asked = """SELECT place, first, last, root, begin, end, history FROM minutes
        WHERE gateway = ? AND NOT is_anchored ORDER BY place"""
    return [MinuteBatch._make(row) for row in file.execute(asked, (gateway,))]


def _close_batch(file: sqlite3.Connection, gateway: bytes, secret: bytes, last: int) -> None:
    """Close one batch for all remaining minutes up to and including `last`."""
    asked = "SELECT since, last, count, peaks FROM gateways WHERE id = ?"
    since, before, count, peaks = file.execute(asked, (gateway,)).fetchone()
    first = max(since, before + 1)
    if last < first:
        return
    after = _end(file)
    asked = "SELECT COALESCE(MAX(number), ?1) FROM entries WHERE number > ?1 AND minute <= ?2"
    (end,) = file.execute(asked, (after, last)).fetchone()
    root = entries.root_of(entries.leaves(secret, first, last, _entries(file, after, end)))
    grown = codec.decode(peaks, merkle.MountainRange, PEAKS_BYTES_MAX).append(minute_leaf(first, last, root))
    row = (gateway, count, first, last, root, after, end, grown.root())
    file.execute("INSERT INTO minutes VALUES (?, ?, ?, ?, ?, ?, ?, ?, 0)", row)
    said = "UPDATE gateways SET last = ?, count = ?, peaks = ? WHERE id = ?"
    file.execute(said, (last, grown.count, codec.encode(grown), gateway))


def _end(file: sqlite3.Connection) -> int:
    """Return the number of the last entry that belongs to a batch."""
    (found,) = file.execute("SELECT COALESCE(MAX(end), 0) FROM minutes").fetchone()
    return int(found)


def _entries(file: sqlite3.Connection, after: int, end: int) -> list[tuple[int, bytes]]:
    asked = "SELECT number, raw FROM entries WHERE number > ? AND number <= ? ORDER BY number"
    return file.execute(asked, (after, end)).fetchall()
