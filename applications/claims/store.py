"""An institution's local claims database (SQLite): member cards, claims, responses and payments.

    async with Book(path) as book:
        known = await book.claims(bill.names)

The ledger holds only a claim's status. Its content is stored here, and in encrypted form on the nodes for about 400
days, so back this file up like a medical record. Each operation is saved before it is sent, so after a crash
`waiting` lists what must be resumed.

SQLite runs on its own thread because it blocks. Concurrent writes share one fsync, and writes that can be recovered
from the ledger are deferred until the next access.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, TypeVar

from consilium.appkit import execute_all, open_book
from consilium.applications.claims.client import Unfinished
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.errors import ANOTHERS_BOOK, BOOK_UNUSABLE
from consilium.applications.claims.model.cards import Card, ProviderView
from consilium.applications.claims.model.documents import Bill, Names
from consilium.applications.claims.model.nullifiers import mark_of
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, SignedReply
from consilium.client import OPEN_BYTES_MAX, Outcome
from consilium.ledger.api import Refused, codec, refused_by_others

BOOK_FILE: Final = "claims.sqlite"
"""The default name of the database file, in the wallet's folder."""
BOOK_VERSION: Final = 1
LOCK_TIMEOUT_S: Final = 30.0
NAMED_MAX: Final = 64
"""The maximum number of results from a look-up by name."""

Side = Literal["payer", "provider"]
Kind = Literal["claim", "coverage", "line", "number", "own", "payment", "reply"]
"""What a name in the index identifies.

`number` is a claim's unique identifier. `reply` names and `line` nullifiers map to their claims. `own` is the
identifier that this institution's own system uses for a coverage.
"""

Write = tuple[str, Sequence[object]]
"""An SQL statement and its parameters."""

_T = TypeVar("_T")
_W = TypeVar("_W", bound=codec.Wire)


class KnownCover(NamedTuple):
    """The latest known version of a coverage. `card` is set only if this institution is the payer."""

    card: Card | None
    view: ProviderView
    version: int
    text: CoverText


class KnownClaim(NamedTuple):
    """A stored claim, for payer or provider. `number` is its index among the provider's claims on the coverage.

    `look` gives access to the coverage, so `repr` omits it.
    """

    id: bytes
    look: bytes
    provider: bytes
    payer: bytes
    number: int
    text: BillText
    reply: SignedReply | None

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id.hex()})"


class RelatedRecords(NamedTuple):
    """The stored data that relates to a claim before it is submitted.

    `before` holds claims with the same name or number, and `covers` the coverages that match its reference.
    `linked` identifies those that a user explicitly linked to that reference.
    """

    before: list[KnownClaim]
    covers: list[KnownCover]
    linked: frozenset[bytes]


class PendingEntry(NamedTuple):
    """An outbox entry whose outcome is unknown, with the id of its coverage, claim or payment."""

    thing: bytes
    act: Unfinished


class KnownPayment(NamedTuple):
    """A stored payment, for payer or provider. `claims` has the claim id for each remittance line, in order."""

    id: bytes
    payer: bytes
    provider: bytes
    text: PaymentText
    claims: tuple[bytes, ...]


class ImportedHistory(NamedTuple):
    """A patient's history that was imported from a previous payer, and the time at which that payer exported it."""

    look: bytes
    payer: bytes
    made_ms: int
    bundle: bytes

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


_TABLES: Final = """
CREATE TABLE owner (who BLOB PRIMARY KEY);
CREATE TABLE names (kind TEXT, name TEXT, id BLOB, PRIMARY KEY (kind, name, id)) WITHOUT ROWID;
CREATE TABLE covers (look BLOB PRIMARY KEY, payer BLOB, secret BLOB, own BLOB, point BLOB,
    version INTEGER, text BLOB);
CREATE TABLE claims (id BLOB PRIMARY KEY, look BLOB, provider BLOB, payer BLOB, number INTEGER, text BLOB,
    reply BLOB, taken INTEGER);
CREATE INDEX claims_of ON claims (look, provider, number);
CREATE TABLE stages (id BLOB PRIMARY KEY, state TEXT, appealed INTEGER, owed INTEGER, reply BLOB);
CREATE TABLE unread (id BLOB PRIMARY KEY, code TEXT, why TEXT);
CREATE TABLE payments (id BLOB PRIMARY KEY, payer BLOB, provider BLOB, text BLOB,
    taken INTEGER);
CREATE TABLE parts (claim BLOB, payment BLOB, place INTEGER, amount INTEGER, PRIMARY KEY (claim, payment, place));
CREATE TABLE waiting (thing BLOB PRIMARY KEY, act BLOB);
CREATE TABLE moved (look BLOB, payer BLOB, made INTEGER, bundle BLOB, PRIMARY KEY (look, payer));
CREATE TABLE seen (what TEXT PRIMARY KEY, cursor TEXT)
"""

_COVER: Final = """INSERT INTO covers VALUES (?, ?, ?, ?, ?, ?, ?) ON CONFLICT (look) DO UPDATE SET
    secret = COALESCE(excluded.secret, secret), version = excluded.version, text = excluded.text"""
_CLAIM: Final = """INSERT INTO claims VALUES (?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT (id) DO UPDATE SET
    reply = COALESCE(excluded.reply, reply)"""
_PAYMENT: Final = "INSERT INTO payments VALUES (?, ?, ?, ?, ?) ON CONFLICT DO NOTHING"
_PART: Final = """INSERT INTO parts VALUES (?, ?, ?, ?) ON CONFLICT (claim, payment, place) DO UPDATE SET
    amount = excluded.amount WHERE excluded.amount != 0"""
_STAGE: Final = "INSERT OR REPLACE INTO stages VALUES (?, ?, ?, ?, ?)"
_OPEN: Final = """SELECT claims.id FROM claims LEFT JOIN stages ON stages.id = claims.id WHERE {} = ? AND claims.taken
    AND (state IS NULL OR appealed OR owed OR state IN ('denied', 'failed', 'granted', 'open', 'pended'))
    ORDER BY claims.rowid"""
_PAID: Final = """SELECT SUM(amount) FROM parts JOIN payments ON payments.id = payment
    WHERE claim = ? AND payments.taken"""
_MOVED: Final = """INSERT INTO moved VALUES (?, ?, ?, ?) ON CONFLICT (look, payer) DO UPDATE SET
    made = excluded.made, bundle = excluded.bundle WHERE excluded.made > made"""
_SEEN: Final = (
    "INSERT INTO seen VALUES ('claims', ?) ON CONFLICT (what) DO UPDATE SET cursor = excluded.cursor"
)
_THINGS: Final = ("claims", "payments")


class ClaimsDatabase:
    """An open claims database.

    All methods raise Refused `claims.book_unusable`, and `codec.newer_version` if a newer release wrote the file.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._thread = ThreadPoolExecutor(1, "claims-book")
        self._file: sqlite3.Connection
        self._writes: list[Write] = []
        self._later: list[Write] = []
        self._written: asyncio.Future[None] | None = None

    async def __aenter__(self) -> ClaimsDatabase:
        """Open the database, creating it with owner-only permissions if it does not exist."""
        self._file = await self._run(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._write(())
        await self._run(self._file.close)
        self._thread.shutdown(wait=False)

    async def require_owner(self, institution: bytes) -> None:
        """Check that the database belongs to this institution, claiming it if it is new.

        Raises Refused `claims.anothers_book`.
        """
        await self._write(
            [("INSERT INTO owner SELECT ? WHERE NOT EXISTS (SELECT 1 FROM owner)", (institution,))]
        )
        ((known,),) = await self._rows("SELECT who FROM owner")
        if known != institution:
            raise ANOTHERS_BOOK(f"{self.path} belongs to {known.hex()}")

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def keep_cover(self, known: KnownCover, called: Names = ()) -> None:
        """Store or update a coverage, and link it to the local identifiers in `called`."""
        view, secret = known.view, None if known.card is None else known.card.secret
        own: list[Write] = [("DELETE FROM names WHERE kind = 'own' AND name = ?", (one,)) for one in called]
        own += _naming("own", called, view.look)
        row = (view.look, view.payer, secret, view.own, view.point, known.version, codec.encode(known.text))
        await self._write([(_COVER, row), *_naming("coverage", known.text.cover.names, view.look), *own])

    async def cover(self, look: bytes) -> KnownCover | None:
        """Return the coverage with this provider-facing card value, or None."""
        found = await self._rows("SELECT * FROM covers WHERE look = ?", look)
        return _cover(found[0]) if found else None

    async def covers(self, names: Names) -> list[KnownCover]:
        """The coverages that have one of these names."""
        asked = f"SELECT * FROM covers WHERE look IN ({_named(names)}) LIMIT {NAMED_MAX}"
        return [_cover(row) for row in await self._rows(asked, "coverage", *names)]

    # --- claims -------------------------------------------------------------------------------------------------------

    async def keep_claim(self, known: KnownClaim, act: Unfinished | None = None) -> None:
        """Store a claim and index all of its names.

        With an outbox entry `act`, it stays hidden until `taken` is called.
        """
        reply = None if known.reply is None else codec.encode(known.reply)
        row = (*known[:5], codec.encode(known.text), reply, act is None)
        bill, marks = known.text.bill, tuple(mark_of(one).hex() for one in known.text.proofs)
        writes: list[Write] = [(_CLAIM, row), *_naming("line", marks, known.id)]
        writes += [*_naming("claim", bill.names, known.id), *_naming("number", bill.numbers, known.id)]
        if known.reply is not None:
            number = (known.reply.reply.number,) if known.reply.reply.number else ()
            writes += _naming("reply", (*known.reply.reply.names, *number), known.id)
        await self._write([*writes, *_waiting(known.id, act)])

    async def claim(self, claim: bytes) -> KnownClaim | None:
        """Return the claim with this ledger id, or None."""
        found = await self._rows("SELECT * FROM claims WHERE id = ? AND taken", claim)
        return _claim(found[0]) if found else None

    async def claims(self, names: Names, kind: Kind = "claim") -> list[KnownClaim]:
        """Return the claims that are indexed under one of these names of the given kind."""
        asked = f"SELECT * FROM claims WHERE id IN ({_named(names)}) AND taken LIMIT {NAMED_MAX}"
        return [_claim(row) for row in await self._rows(asked, kind, *names)]

    async def on_cover(self, look: bytes) -> list[KnownClaim]:
        """Return all claims on a coverage, oldest first."""
        found = await self._rows("SELECT * FROM claims WHERE look = ? AND taken ORDER BY rowid", look)
        return [_claim(row) for row in found]

    async def about(self, bill: Bill, provider: bytes) -> RelatedRecords:
        """Return the stored claims and coverages that relate to a claim that the provider is about to submit."""
        coverage = next((one.coverage for one in bill.insurance if one.is_this), ())
        claims = f"SELECT * FROM claims WHERE provider = ? AND taken AND id IN ({{}}) LIMIT {NAMED_MAX}"
        named = _named(coverage)
        covers = f"SELECT * FROM covers WHERE look IN ({named} UNION {named}) LIMIT {NAMED_MAX}"

        def look(file: sqlite3.Connection) -> tuple[list[tuple[Any, ...]], ...]:
            before = [
                row
                for kind, names in (("claim", bill.names), ("number", bill.numbers))
                for row in file.execute(claims.format(_named(names)), (provider, kind, *names))
            ]
            linked = file.execute(named, ("own", *coverage)).fetchall()
            return before, file.execute(covers, ("coverage", *coverage, "own", *coverage)).fetchall(), linked

        before, found, linked = await self._ask(look)
        return RelatedRecords(
            [_claim(row) for row in before],
            [_cover(row) for row in found],
            frozenset(bytes(row[0]) for row in linked),
        )

    async def next_number(self, look: bytes, provider: bytes) -> int:
        """Return the next unused index for a provider's claims on a coverage, according to this database."""
        asked = "SELECT COALESCE(MAX(number) + 1, 0) FROM claims WHERE look = ? AND provider = ?"
        ((number,),) = await self._rows(asked, look, provider)
        return int(number)

    async def ids(self, side: Side, institution: bytes) -> list[bytes]:
        """Return the ids of all of an institution's claims in one role, oldest first."""
        found = await self._rows(
            f"SELECT id FROM claims WHERE {side} = ? AND taken ORDER BY rowid", institution
        )
        return [bytes(row[0]) for row in found]

    async def open_ids(self, side: Side, institution: bytes) -> list[bytes]:
        """Return the ids of an institution's claims in one role that may still need action."""
        return [bytes(row[0]) for row in await self._rows(_OPEN.format(side), institution)]

    async def beginning(self, digits: str) -> list[KnownClaim]:
        """Return the claims whose ids start with these hexadecimal digits."""
        asked = f"SELECT * FROM claims WHERE lower(hex(id)) LIKE ? AND taken LIMIT {NAMED_MAX}"
        return [_claim(row) for row in await self._rows(asked, f"{digits}%")]

    async def numbered(self, number: str) -> list[KnownClaim]:
        """Return the claims that have this identifier value in any system, or whose responses have it."""
        asked = f"""SELECT * FROM claims WHERE taken AND id IN (SELECT id FROM names WHERE kind IN ('number', 'reply')
            AND substr(name, -length(?) - 1) = '|' || ?) LIMIT {NAMED_MAX}"""
        return [_claim(row) for row in await self._rows(asked, number, number)]

    # --- ledger synchronisation ---------------------------------------------------------------------------------------

    async def keep_seen(
        self,
        states: Mapping[bytes, Claim | None],
        payments: Mapping[bytes, Sequence[bytes]],
        cursor: str,
        unread: Mapping[bytes, Refused],
        read: Iterable[bytes],
    ) -> None:
        """Store the result of a synchronisation: claim states, payments' claims, the cursor, and read failures.

        `read` lists earlier failures that have now succeeded. The write is atomic, because the events before
        `cursor` are never read again.
        """
        stages = [
            (one, "over", False, False, None)
            if state is None
            else (one, state.state, state.appealed is not None, state.owed, state.reply)
            for one, state in states.items()
        ]
        parts = [
            (claim, payment, place, 0)
            for payment, claims in payments.items()
            for place, claim in enumerate(claims)
        ]
        writes: list[Write] = [*((_STAGE, one) for one in stages), *((_PART, one) for one in parts)]
        writes += [("DELETE FROM unread WHERE id = ?", (one,)) for one in read]
        said = "INSERT OR REPLACE INTO unread VALUES (?, ?, ?)"
        writes += [(said, (one, why.code, why.detail)) for one, why in unread.items()]
        await self._write([*writes, (_SEEN, (cursor,))])

    async def reply_seen(self, claim: bytes) -> bytes | None:
        """Return the digest of the last response that was seen for a claim."""
        found = await self._rows("SELECT reply FROM stages WHERE id = ?", claim)
        return found[0][0] if found else None

    async def cursor(self) -> str | None:
        """Return the position up to which ledger events have been processed."""
        found = await self._rows("SELECT cursor FROM seen")
        return found[0][0] if found else None

    async def unread(self) -> dict[bytes, Refused]:
        """Return the errors of the claims and payments that could not be read yet, by id."""
        found = await self._rows("SELECT * FROM unread ORDER BY rowid")
        return {bytes(one): refused_by_others(code, why) for one, code, why in found}

    # --- payments -----------------------------------------------------------------------------------------------------

    async def keep_payment(self, known: KnownPayment, act: Unfinished | None = None) -> None:
        """Store a payment. With an outbox entry `act`, it stays hidden until `taken` is called."""
        row = (*known[:3], codec.encode(known.text), act is None)
        parts = zip(known.claims, known.text.remittance.parts, strict=False)
        writes: list[Write] = [
            (_PART, (claim, known.id, place, part.amount)) for place, (claim, part) in enumerate(parts)
        ]
        named = _naming("payment", known.text.remittance.names, known.id)
        await self._write([(_PAYMENT, row), *writes, *named, *_waiting(known.id, act)])

    async def payments(self) -> list[KnownPayment]:
        """Return all payments, oldest first."""
        return await self._payments("SELECT * FROM payments WHERE taken ORDER BY rowid")

    async def payment(self, payment: bytes) -> KnownPayment | None:
        """Return the payment with this ledger id, or None."""
        found = await self._payments("SELECT * FROM payments WHERE id = ? AND taken", payment)
        return found[0] if found else None

    async def payments_called(self, names: Names) -> list[KnownPayment]:
        """Return the payments that belong to a remittance with one of these names."""
        return await self._payments(
            f"SELECT * FROM payments WHERE taken AND id IN ({_named(names)})", "payment", *names
        )

    async def paid(self, claim: bytes) -> int | None:
        """Return the minor units paid for a claim, net of recoupments, or None if no payment is known."""
        ((units,),) = await self._rows(_PAID, claim)
        return None if units is None else int(units)

    async def claims_of(self, payment: bytes) -> tuple[bytes, ...]:
        """Return the ids of a payment's claims in order, or an empty tuple if the id is not a payment."""
        found = await self._rows("SELECT claim FROM parts WHERE payment = ? ORDER BY place", payment)
        return tuple(one for (one,) in found)

    async def _payments(self, asked: str, *values: object) -> list[KnownPayment]:
        return [
            KnownPayment(one, payer, provider, _decoded(text, PaymentText), await self.claims_of(one))
            for one, payer, provider, text, _ in await self._rows(asked, *values)
        ]

    # --- histories from previous payers -------------------------------------------------------------------------------

    async def keep_moved(self, moved: ImportedHistory) -> None:
        """Store a previous payer's history of a patient, unless a newer one from that payer is stored."""
        await self._write([(_MOVED, moved)])

    async def moved(self, look: bytes) -> list[ImportedHistory]:
        """Return the imported histories for a coverage."""
        return [
            ImportedHistory._make(row) for row in await self._rows("SELECT * FROM moved WHERE look = ?", look)
        ]

    # --- outbox -------------------------------------------------------------------------------------------------------

    async def waiting(self, thing: bytes | None = None) -> list[PendingEntry]:
        """Return the pending outbox entries, oldest first: all of them, or that of one coverage, claim or payment."""
        if thing is None:
            found = await self._rows("SELECT * FROM waiting ORDER BY rowid")
        else:
            found = await self._rows("SELECT * FROM waiting WHERE thing = ?", thing)
        return [PendingEntry(thing, _decoded(act, Unfinished)) for thing, act in found]

    async def keep_waiting(self, thing: bytes, act: Unfinished) -> None:
        """Store an outbox entry for an object that already exists."""
        await self._write(_waiting(thing, act))

    def taken(self, thing: bytes) -> None:
        """Mark an object's outbox entry as committed.

        The write is deferred until the next access. If a crash loses it, the entry is resumed again.
        """
        self._later += [(f"UPDATE {table} SET taken = 1 WHERE id = ?", (thing,)) for table in _THINGS]
        self._later += _ended(thing)

    async def refused(self, thing: bytes) -> None:
        """Remove an object's rejected or expired outbox entry, and the object if that entry would have created it."""
        never = " OR ".join(f"id IN (SELECT id FROM {table} WHERE NOT taken)" for table in _THINGS)
        gone = f"DELETE FROM names WHERE id = ? AND ({never})"
        drops = [(f"DELETE FROM {table} WHERE id = ? AND NOT taken", (thing,)) for table in _THINGS]
        await self._write([(gone, (thing,)), *drops, *_ended(thing)])

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _rows(self, asked: str, *values: object) -> list[tuple[Any, ...]]:
        return await self._ask(lambda file: file.execute(asked, values).fetchall())

    async def _ask(self, question: Callable[[sqlite3.Connection], _T]) -> _T:
        later, self._later = self._later, []

        def answer() -> _T:
            if later:
                self._file.execute("PRAGMA synchronous = OFF")
                try:
                    self._execute(later)
                finally:
                    self._file.execute("PRAGMA synchronous = FULL")
                later.clear()
            return question(self._file)

        try:
            return await self._run(answer)
        finally:
            self._later[:0] = later  # keep the deferred writes that failed

    async def _write(self, writes: Iterable[Write]) -> None:
        """Execute the writes, and return once they are durable."""
        self._writes += writes
        if self._written is None:
            self._written = asyncio.ensure_future(self._write_all())
        await asyncio.shield(self._written)

    async def _write_all(self) -> None:
        await asyncio.sleep(0)  # let other ready writers join this batch
        later, writes = self._later, self._writes
        self._later, self._writes, self._written = [], [], None
        try:
            await self._run(lambda: self._execute(later + writes))
        except Refused:
            self._later[:0] = later
            raise

    def _execute(self, writes: Sequence[Write]) -> None:
        """Execute the writes in one database transaction."""
        self._file.execute("BEGIN IMMEDIATE")
        try:
            for said, values in writes:
                self._file.execute(said, values)
        except BaseException:
            self._file.execute("ROLLBACK")
            raise
        self._file.execute("COMMIT")

    async def _run(self, do: Callable[[], _T]) -> _T:
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, do)
        except (OSError, sqlite3.Error) as error:
            raise BOOK_UNUSABLE(f"{self.path}: {error}") from None

    def _open(self) -> sqlite3.Connection:
        return open_book(
            self.path, BOOK_VERSION, lambda file: execute_all(file, _TABLES), timeout_s=LOCK_TIMEOUT_S
        )


class DatabaseOutbox(NamedTuple):
    """The outbox store of one object: a new claim or payment to save with the entry, or the id of a known object."""

    book: ClaimsDatabase
    subject: KnownClaim | KnownPayment | bytes

    async def save(self, entry: Unfinished) -> None:
        """Store the entry and its new object in one database transaction."""
        if isinstance(self.subject, KnownClaim):
            await self.book.keep_claim(self.subject, entry)
        elif isinstance(self.subject, KnownPayment):
            await self.book.keep_payment(self.subject, entry)
        else:
            await self.book.keep_waiting(self.subject, entry)

    async def settle(self, entry: Unfinished, outcome: Outcome) -> None:
        """Remove the entry, and confirm or delete its new object."""
        thing = self.subject if isinstance(self.subject, bytes) else self.subject.id
        if outcome == "committed":
            self.book.taken(thing)
        else:
            await self.book.refused(thing)


def _naming(kind: Kind, names: Names, thing: bytes) -> list[Write]:
    return [("INSERT OR IGNORE INTO names VALUES (?, ?, ?)", (kind, name, thing)) for name in names]


def _ended(thing: bytes) -> list[Write]:
    return [("DELETE FROM waiting WHERE thing = ?", (thing,))]


def _waiting(thing: bytes, act: Unfinished | None) -> list[Write]:
    if act is None:
        return []
    return [("INSERT OR REPLACE INTO waiting VALUES (?, ?)", (thing, codec.encode(act)))]


def _named(names: Names) -> str:
    return f"SELECT id FROM names WHERE kind = ? AND name IN ({', '.join('?' * len(names))})"


def _cover(row: tuple[Any, ...]) -> KnownCover:
    look, payer, secret, own, point, version, text = row
    card = None if secret is None else Card(payer, secret)
    return KnownCover(card, ProviderView(payer, look, own, point), version, _decoded(text, CoverText))


def _claim(row: tuple[Any, ...]) -> KnownClaim:
    *known, text, reply, _ = row
    answered = None if reply is None else _decoded(reply, SignedReply)
    return KnownClaim._make((*known, _decoded(text, BillText), answered))


def _decoded(raw: bytes, kind: type[_W]) -> _W:
    return codec.decode(raw, kind, OPEN_BYTES_MAX)
