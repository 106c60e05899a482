"""The database of subscriptions and their event queues, in one file with mode 0600.

Queuing an event and advancing the cursor are one transaction, as are dequeuing and numbering it. A crash therefore
loses nothing, and a resent event keeps its number. Subscription settings are encrypted, because webhook headers may
hold credentials.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.client.rpc import Cursor
from consilium.gateway.core.subscribers import Subscriber
from consilium.gateway.subscriptions.models import OFF, NumberedEvent, QueuedEvent, Subscription
from consilium.gateway.subscriptions.requests import Asked
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE

STORE_FILE: Final = "subscriptions.sqlite"
LOCK_TIMEOUT_S: Final = 10.0
SUBSCRIPTIONS_MAX: Final = 5_000
SUBSCRIPTIONS_PER_PERSON_MAX: Final = 64
QUEUE_MAX: Final = 10_000
"""A subscription whose queue exceeds this length is switched off."""
EVENTS_KEPT_MAX: Final = 1_000
"""The number of delivered events kept for `$events`."""

_SECRET: Final = Tag("consilium/subscriptions/1")
_TABLES: Final = """
CREATE TABLE IF NOT EXISTS subscription (
    id TEXT PRIMARY KEY, who BLOB NOT NULL, asked BLOB NOT NULL, status TEXT NOT NULL, error TEXT NOT NULL,
    since TEXT NOT NULL, told INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS waiting (
    place INTEGER PRIMARY KEY AUTOINCREMENT, subscription TEXT NOT NULL, patient BLOB NOT NULL, about BLOB NOT NULL,
    time_ms INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS waiting_of ON waiting (subscription, place);
CREATE TABLE IF NOT EXISTS event (
    subscription TEXT NOT NULL, number INTEGER NOT NULL, patient BLOB NOT NULL, about BLOB NOT NULL,
    focus TEXT NOT NULL, time_ms INTEGER NOT NULL, sent INTEGER NOT NULL, PRIMARY KEY (subscription, number)
);
CREATE TABLE IF NOT EXISTS heard (what TEXT PRIMARY KEY, cursor TEXT NOT NULL);
CREATE TABLE IF NOT EXISTS proposal (id TEXT PRIMARY KEY);
"""
_EVENTS: Final = "SELECT number, patient, about, focus, time_ms FROM event WHERE subscription = ?"


class Store:
    """The subscription database.

    Methods are thread-safe, may block, and raise Refused `gateway.subscriptions_unusable`.
    """

    def __init__(self, folder: Path, root: bytes) -> None:
        """Open the database. `root` is the root secret of the institution's wallet."""
        self._path = folder / STORE_FILE
        self._secret = _SECRET.digest(root)
        self._turn = threading.Lock()
        self._known: dict[str, Subscription] = {}
        self._changed: dict[str, Subscription | None] = {}
        """The current transaction's changes, applied to the cache on commit."""
        with self._mapped_errors():
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._path.touch(SECRET_MODE)
            self._disk = sqlite3.connect(self._path, timeout=LOCK_TIMEOUT_S, check_same_thread=False)
            self._disk.execute("PRAGMA synchronous = FULL")
            self._disk.execute("PRAGMA secure_delete = ON")
            self._disk.executescript(_TABLES)
        with self._changing() as disk:
            for identifier, who, asked, *rest in disk.execute(
                "SELECT id, who, asked, status, error, since, told FROM subscription ORDER BY rowid"
            ):
                self._known[identifier] = Subscription(
                    identifier,
                    msgspec.json.decode(who, type=Subscriber),
                    msgspec.json.decode(boxes.unlock(self._secret, asked), type=Asked),
                    *rest,
                )

    def close(self) -> None:
        """Close the database."""
        with self._turn:
            self._disk.close()

    # --- subscriptions, cached in memory ------------------------------------------------------------------------------

    def all(self) -> list[Subscription]:
        """Return all subscriptions in creation order."""
        return list(self._known.values())

    def find(self, identifier: str) -> Subscription | None:
        """Return a subscription by id, or None."""
        return self._known.get(identifier)

    def add(self, one: Subscription) -> None:
        """Store a subscription, evicting a switched-off one if necessary.

        Raises Refused `gateway.subscriptions_full`.
        """
        with self._changing() as disk:
            off = [known for known in self._known.values() if known.status == OFF]
            own = [known for known in self._known.values() if known.who.practitioner == one.who.practitioner]
            if len(own) >= SUBSCRIPTIONS_PER_PERSON_MAX:
                over = [known for known in own if known.status == OFF]
            else:
                over = off if len(self._known) >= SUBSCRIPTIONS_MAX else []
            is_full = len(own) >= SUBSCRIPTIONS_PER_PERSON_MAX or len(self._known) >= SUBSCRIPTIONS_MAX
            if is_full and not over:
                told = (
                    f"the limits are {SUBSCRIPTIONS_PER_PERSON_MAX} per person and {SUBSCRIPTIONS_MAX} in "
                    "total"
                )
                raise Refused("gateway.subscriptions_full", told)
            for known in over[:1]:
                self._remove(disk, known.id)
            self._write(disk, one)

    def change(self, identifier: str, asked: Asked, status: str, since: str) -> Subscription | None:
        """Replace a subscription's settings and return it, or return None if it no longer exists."""
        with self._changing() as disk:
            known = self._known.get(identifier)
            if known is not None:
                known = msgspec.structs.replace(known, asked=asked, status=status, error="", since=since)
                self._write(disk, known)
        return known

    def say(self, one: Subscription, status: str, error: str = "") -> None:
        """Set a subscription's status, unless its owner has changed it meanwhile.

        Switching it off clears its queue.
        """
        with self._changing() as disk:
            known = self._known.get(one.id)
            if known is not None and (known.asked, known.status) == (one.asked, one.status):
                self._set_status(disk, one.id, status, error)

    def remove(self, identifier: str) -> None:
        """Delete a subscription and its events."""
        with self._changing() as disk:
            self._remove(disk, identifier)

    # --- queuing ------------------------------------------------------------------------------------------------------

    def heard(self) -> Cursor | None:
        """Return the saved event cursor, or None."""
        with self._changing() as disk:
            row = disk.execute("SELECT cursor FROM heard WHERE what = 'ledger'").fetchone()
        return None if row is None else Cursor.parse(row[0])

    def hear(self, cursor: Cursor, news: Iterable[str], patient: bytes, about: bytes, time_ms: int) -> None:
        """Queue an event for the subscriptions in `news`, and save the cursor."""
        with self._changing() as disk:
            self._add(disk, news, patient, about, time_ms)
            disk.execute("INSERT OR REPLACE INTO heard VALUES ('ledger', ?)", (str(cursor),))

    def proposals(self) -> set[str]:
        """Return the ids of the proposed consents that were already queued."""
        with self._changing() as disk:
            return {one for (one,) in disk.execute("SELECT id FROM proposal")}

    def hear_proposal(self, identifier: str, news: Iterable[str], patient: bytes, time_ms: int) -> None:
        """Queue a proposed consent for the subscriptions in `news`, and mark it as seen."""
        with self._changing() as disk:
            self._add(disk, news, patient, bytes.fromhex(identifier), time_ms)
            disk.execute("INSERT OR IGNORE INTO proposal VALUES (?)", (identifier,))

    def forget_proposals(self, identifiers: Iterable[str]) -> None:
        """Forget proposals that no longer exist."""
        with self._changing() as disk:
            disk.executemany("DELETE FROM proposal WHERE id = ?", [(one,) for one in identifiers])

    def _add(
        self, disk: sqlite3.Connection, news: Iterable[str], patient: bytes, about: bytes, time_ms: int
    ) -> None:
        for identifier in news:
            (count,) = disk.execute(
                "SELECT (SELECT count(*) FROM waiting WHERE subscription = ?1) + "
                "(SELECT count(*) FROM event WHERE subscription = ?1 AND sent = 0)",
                (identifier,),
            ).fetchone()
            if count >= QUEUE_MAX:
                self._set_status(
                    disk, identifier, OFF, f"More than {QUEUE_MAX} events were waiting for delivery."
                )
            else:
                disk.execute(
                    "INSERT INTO waiting (subscription, patient, about, time_ms) VALUES (?, ?, ?, ?)",
                    (identifier, patient, about, time_ms),
                )

    # --- delivery -----------------------------------------------------------------------------------------------------

    def waiting(self, identifier: str, after: int = 0) -> QueuedEvent | None:
        """Return a subscription's oldest queued event after a queue position, or None."""
        with self._changing() as disk:
            row = disk.execute(
                "SELECT place, patient, about, time_ms FROM waiting WHERE subscription = ? AND place > ? "
                "ORDER BY place LIMIT 1",
                (identifier, after),
            ).fetchone()
        return None if row is None else QueuedEvent(*row)

    def tell(self, identifier: str, looked_at: QueuedEvent, news: Sequence[tuple[str, bytes]]) -> None:
        """Dequeue an event, and number each of its `news`: a focus reference and a ledger id."""
        with self._changing() as disk:
            known = self._known.get(identifier)
            taken = disk.execute("DELETE FROM waiting WHERE place = ?", (looked_at.place,)).rowcount
            if known is None or not taken or not news:
                return
            for number, (focus, about) in enumerate(news, known.told + 1):
                row = (identifier, number, looked_at.patient, about, focus, looked_at.time_ms)
                disk.execute("INSERT INTO event VALUES (?, ?, ?, ?, ?, ?, 0)", row)
            self._write(disk, msgspec.structs.replace(known, told=known.told + len(news)))

    def unsent(self, identifier: str, limit: int) -> list[NumberedEvent]:
        """Return the numbered events that are not delivered yet, oldest first."""
        with self._changing() as disk:
            rows = disk.execute(f"{_EVENTS} AND sent = 0 ORDER BY number LIMIT ?", (identifier, limit))
            return [NumberedEvent(*row) for row in rows]

    def events(self, identifier: str, since: int, until: int, limit: int) -> list[NumberedEvent]:
        """Return the stored events in an inclusive range of numbers."""
        with self._changing() as disk:
            rows = disk.execute(
                f"{_EVENTS} AND number BETWEEN ? AND ? ORDER BY number LIMIT ?",
                (identifier, since, until, limit),
            )
            return [NumberedEvent(*row) for row in rows]

    def sent(self, identifier: str, numbers: Iterable[int]) -> None:
        """Mark subscription events as delivered, and delete delivered events older than the last EVENTS_KEPT_MAX."""
        with self._changing() as disk:
            places = [(identifier, one) for one in numbers]
            disk.executemany("UPDATE event SET sent = 1 WHERE subscription = ? AND number = ?", places)
            disk.execute(
                "DELETE FROM event WHERE subscription = ?1 AND sent = 1 AND number <= "
                "(SELECT max(number) FROM event WHERE subscription = ?1) - ?2",
                (identifier, EVENTS_KEPT_MAX),
            )

    def forget(self, identifier: str, numbers: Iterable[int]) -> None:
        """Delete events that the subscriber may no longer see."""
        with self._changing() as disk:
            places = [(identifier, one) for one in numbers]
            disk.executemany("DELETE FROM event WHERE subscription = ? AND number = ?", places)

    # --- internals ----------------------------------------------------------------------------------------------------

    def _write(self, disk: sqlite3.Connection, one: Subscription) -> None:
        who, asked = msgspec.json.encode(one.who), boxes.lock(self._secret, msgspec.json.encode(one.asked))
        disk.execute(
            "INSERT OR IGNORE INTO subscription VALUES (?, ?, ?, '', '', '', 0)", (one.id, who, asked)
        )
        disk.execute(
            "UPDATE subscription SET who = ?, asked = ?, status = ?, error = ?, since = ?, told = ? WHERE id = ?",
            (who, asked, one.status, one.error, one.since, one.told, one.id),
        )
        self._changed[one.id] = one

    def _remove(self, disk: sqlite3.Connection, identifier: str) -> None:
        disk.execute("DELETE FROM subscription WHERE id = ?", (identifier,))
        disk.execute("DELETE FROM waiting WHERE subscription = ?", (identifier,))
        disk.execute("DELETE FROM event WHERE subscription = ?", (identifier,))
        self._changed[identifier] = None

    def _set_status(self, disk: sqlite3.Connection, identifier: str, status: str, error: str) -> None:
        known = self._known.get(identifier)
        if known is not None:
            self._write(disk, msgspec.structs.replace(known, status=status, error=error))
        if status == OFF:
            disk.execute("DELETE FROM waiting WHERE subscription = ?", (identifier,))
            disk.execute("DELETE FROM event WHERE subscription = ? AND sent = 0", (identifier,))

    @contextmanager
    def _changing(self) -> Iterator[sqlite3.Connection]:
        """Run a transaction, and update the in-memory cache after it commits."""
        with self._turn:
            self._changed = {}
            with self._mapped_errors(), self._disk:
                yield self._disk
            for identifier, one in self._changed.items():
                if one is None:
                    self._known.pop(identifier, None)
                else:
                    self._known[identifier] = one

    @contextmanager
    def _mapped_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, sqlite3.Error) as error:
            raise Refused("gateway.subscriptions_unusable", f"{self._path}: {error}") from None
