"""Minutes of a gateway, from the book to the ledger: functions for `Book.ask` and `Book.change`.

A minute is sealed when it is over, and anchored then. While one waits for the ledger, however long that takes, no other
is sealed: what comes in meanwhile goes into the next root together. So an hour without a network costs no more than a
minute does, and no minute is missing that the gateway listened in. Those in which it did not run stay out, and show.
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


class Sealed(NamedTuple):
    """Some minutes that are over. `place` is which of the gateway's they are, from 0; they have the entries after
    number `begin`, up to `end`."""

    place: int
    first: int
    last: int
    root: bytes
    begin: int
    end: int
    history: bytes

    @property
    def body(self) -> Anchor:
        """What the ledger is told."""
        return Anchor(self.first, self.last, self.root, self.history)


def begin(file: sqlite3.Connection, gateway: bytes, secret: bytes, minute: int) -> None:
    """A gateway begins to listen, in this minute. What came before it ended last is sealed as far as it got."""
    known = file.execute("SELECT last FROM gateways WHERE id = ?", (gateway,)).fetchone()
    if known is None:
        said = "INSERT INTO gateways VALUES (?, ?, ?, 0, ?)"
        file.execute(said, (gateway, minute, minute - 1, codec.encode(merkle.MountainRange())))
        return
    (newest,) = file.execute("SELECT MAX(minute) FROM entries WHERE number > ?", (_end(file),)).fetchone()
    if newest is not None and known[0] < newest < minute:
        _seal(file, gateway, secret, newest)
    file.execute("UPDATE gateways SET since = MAX(?, last + 1) WHERE id = ?", (minute, gateway))


def set_right(file: sqlite3.Connection, minute: int) -> None:
    """What came in while this computer's clock was ahead came now: else all that follows would wait for that time."""
    file.execute("UPDATE entries SET minute = ?1 WHERE number > ?2 AND minute > ?1", (minute, _end(file)))


def seal(file: sqlite3.Connection, gateway: bytes, secret: bytes, minute: int) -> Sequence[Sealed]:
    """What is to be anchored now, at this minute: what waits, or else all that is over."""
    waiting = _waiting(file, gateway)
    if not waiting:
        _seal(file, gateway, secret, minute - 1)
        waiting = _waiting(file, gateway)
    return waiting


def anchored(file: sqlite3.Connection, gateway: bytes, place: int) -> None:
    """The ledger has these minutes."""
    file.execute("UPDATE minutes SET is_anchored = 1 WHERE gateway = ? AND place = ?", (gateway, place))


def show(file: sqlite3.Connection, secret: bytes, entry: int) -> tuple[bytes, Sealed, Shown]:
    """An entry with its path to the root of its minutes, and the gateway that anchored them. Raises Refused
    `devices.not_kept` where it is not anchored yet, or was dropped."""
    asked = """SELECT gateway, place, first, last, root, begin, end, history FROM minutes
        WHERE end >= ? AND begin < ? AND is_anchored ORDER BY end LIMIT 1"""
    found = file.execute(asked, (entry, entry)).fetchone()
    if found is None:
        raise NOT_KEPT("it is anchored a minute after it came in")
    gateway, sealed = found[0], Sealed._make(found[1:])
    numbered = _entries(file, sealed.begin, sealed.end)
    if entries.root_of(entries.leaves(secret, sealed.first, sealed.last, numbered)) != sealed.root:
        raise NOT_KEPT("what came in with it was dropped already")
    shown = entries.show(secret, sealed.first, sealed.last, numbered, entry)
    return gateway, sealed, shown


def history(file: sqlite3.Connection, gateway: bytes, count: int) -> list[bytes]:
    """What stands for the first minutes of a gateway, as the ledger has them: the hashes of leaves."""
    asked = "SELECT first, last, root FROM minutes WHERE gateway = ? AND place < ? ORDER BY place"
    return [minute_leaf(*row) for row in file.execute(asked, (gateway, count))]


# --- inside -----------------------------------------------------------------------------------------------------------


def _waiting(file: sqlite3.Connection, gateway: bytes) -> list[Sealed]:
    asked = """SELECT place, first, last, root, begin, end, history FROM minutes
        WHERE gateway = ? AND NOT is_anchored ORDER BY place"""
    return [Sealed._make(row) for row in file.execute(asked, (gateway,))]


def _seal(file: sqlite3.Connection, gateway: bytes, secret: bytes, last: int) -> None:
    """All minutes up to this one that are not sealed yet."""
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
    """Up to which entry all are in some minutes."""
    (found,) = file.execute("SELECT COALESCE(MAX(end), 0) FROM minutes").fetchone()
    return int(found)


def _entries(file: sqlite3.Connection, after: int, end: int) -> list[tuple[int, bytes]]:
    asked = "SELECT number, raw FROM entries WHERE number > ? AND number <= ? ORDER BY number"
    return file.execute(asked, (after, end)).fetchall()
