"""What one institution knows of its claims, in one file of its own: cards of coverages, documents, and answers.

    async with Book(path) as book:
        known = await book.claims(bill.names)

The ledger says how far a claim is. What it is about stands here, and sealed at the nodes for some 400 days; so back the
file up like a chart. Everything is written before it leaves: killed at any moment, the file says what is to be brought
to its end (`waiting`).

SQLite blocks, and waits for disks: it has a thread of its own. What several write at the same time waits for one sync,
and what the ledger can say again is written with what comes next.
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
from consilium.applications.claims.model.cards import Card, View
from consilium.applications.claims.model.documents import Bill, Names
from consilium.applications.claims.model.nullifiers import mark_of
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, SignedReply
from consilium.client import OPEN_BYTES_MAX, Outcome
from consilium.ledger.api import Refused, codec, refused_by_others

BOOK_FILE: Final = "claims.sqlite"
"""How the file is called beside a wallet."""
BOOK_VERSION: Final = 1
LOCK_TIMEOUT_S: Final = 30.0
NAMED_MAX: Final = 64
"""Things of one name that anybody asks for."""

Side = Literal["payer", "provider"]
Kind = Literal["claim", "coverage", "line", "number", "own", "payment", "reply"]
"""What a name is of. A `number` is a claim's identifier, and serves once; a `reply` and the mark of a `line` lead to
their claims; `own` is what this institution's system calls a coverage."""

Write = tuple[str, Sequence[object]]
"""A statement, and its values."""

_T = TypeVar("_T")
_W = TypeVar("_W", bound=codec.Wire)


class KnownCover(NamedTuple):
    """A coverage as it was seen last. `card` is there where the institution is the payer, else `view` alone."""

    card: Card | None
    view: View
    version: int
    text: CoverText


class KnownClaim(NamedTuple):
    """A claim, from whichever side. `number` is its place among the provider's claims on this coverage, which `look`
    opens: nothing that is printed has it."""

    id: bytes
    look: bytes
    provider: bytes
    payer: bytes
    number: int
    text: BillText
    reply: SignedReply | None

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.id.hex()})"


class About(NamedTuple):
    """What a claim that is about to be sent meets: those with one of its names or numbers, and the coverages that are
    called as it says. `linked` are those of which somebody said that this system calls them so."""

    before: list[KnownClaim]
    covers: list[KnownCover]
    linked: frozenset[bytes]


class Waiting(NamedTuple):
    """An act of which it is open what became of it, and its thing: a claim or a payment."""

    thing: bytes
    act: Unfinished


class KnownPayment(NamedTuple):
    """A payment, from whichever side. `claims` are those that its parts are for, in their order."""

    id: bytes
    payer: bytes
    provider: bytes
    text: PaymentText
    claims: tuple[bytes, ...]


class Moved(NamedTuple):
    """What an earlier payer knows of a patient on this coverage (`moving`), and when it said so."""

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


class Book:
    """See the module. All methods raise Refused `claims.book_unusable`, and `codec.newer_version` where a newer program
    wrote the file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._thread = ThreadPoolExecutor(1, "claims-book")
        self._file: sqlite3.Connection
        self._writes: list[Write] = []
        self._later: list[Write] = []
        self._written: asyncio.Future[None] | None = None

    async def __aenter__(self) -> Book:
        """Open the file, or begin a new one that its owner alone may read."""
        self._file = await self._run(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._write(())
        await self._run(self._file.close)
        self._thread.shutdown(wait=False)

    async def require_owner(self, institution: bytes) -> None:
        """That the book is this institution's; a new one is from now on. Raises Refused `claims.anothers_book`."""
        await self._write(
            [("INSERT INTO owner SELECT ? WHERE NOT EXISTS (SELECT 1 FROM owner)", (institution,))]
        )
        ((known,),) = await self._rows("SELECT who FROM owner")
        if known != institution:
            raise ANOTHERS_BOOK(f"{self.path} is the book of {known.hex()}")

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def keep_cover(self, known: KnownCover, called: Names = ()) -> None:
        """A coverage, or its newer version; and what it is `called` by this institution's own system from now on."""
        view, secret = known.view, None if known.card is None else known.card.secret
        own: list[Write] = [("DELETE FROM names WHERE kind = 'own' AND name = ?", (one,)) for one in called]
        own += _naming("own", called, view.look)
        row = (view.look, view.payer, secret, view.own, view.point, known.version, codec.encode(known.text))
        await self._write([(_COVER, row), *_naming("coverage", known.text.cover.names, view.look), *own])

    async def cover(self, look: bytes) -> KnownCover | None:
        """A coverage by what all its cards have in common."""
        found = await self._rows("SELECT * FROM covers WHERE look = ?", look)
        return _cover(found[0]) if found else None

    async def covers(self, names: Names) -> list[KnownCover]:
        """The coverages that have one of these names."""
        asked = f"SELECT * FROM covers WHERE look IN ({_named(names)}) LIMIT {NAMED_MAX}"
        return [_cover(row) for row in await self._rows(asked, "coverage", *names)]

    # --- claims -------------------------------------------------------------------------------------------------------

    async def keep_claim(self, known: KnownClaim, act: Unfinished | None = None) -> None:
        """A claim as it is now, under all names that its documents give it. With the act that is about to send it,
        it is known from when that is `taken`."""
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
        """A claim by its id on the ledger."""
        found = await self._rows("SELECT * FROM claims WHERE id = ? AND taken", claim)
        return _claim(found[0]) if found else None

    async def claims(self, names: Names, kind: Kind = "claim") -> list[KnownClaim]:
        """The claims that have one of these names, or whose answers have, or that took one of these numbers."""
        asked = f"SELECT * FROM claims WHERE id IN ({_named(names)}) AND taken LIMIT {NAMED_MAX}"
        return [_claim(row) for row in await self._rows(asked, kind, *names)]

    async def on_cover(self, look: bytes) -> list[KnownClaim]:
        """All claims on a coverage, the oldest first."""
        found = await self._rows("SELECT * FROM claims WHERE look = ? AND taken ORDER BY rowid", look)
        return [_claim(row) for row in found]

    async def about(self, bill: Bill, provider: bytes) -> About:
        """What is known of a claim that a provider is about to send."""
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
        return About(
            [_claim(row) for row in before],
            [_cover(row) for row in found],
            frozenset(bytes(row[0]) for row in linked),
        )

    async def next_number(self, look: bytes, provider: bytes) -> int:
        """Where a provider's next claim on a coverage stands, as far as is known here."""
        asked = "SELECT COALESCE(MAX(number) + 1, 0) FROM claims WHERE look = ? AND provider = ?"
        ((number,),) = await self._rows(asked, look, provider)
        return int(number)

    async def ids(self, side: Side, institution: bytes) -> list[bytes]:
        """All claims of an institution, the oldest first."""
        found = await self._rows(
            f"SELECT id FROM claims WHERE {side} = ? AND taken ORDER BY rowid", institution
        )
        return [bytes(row[0]) for row in found]

    async def open_ids(self, side: Side, institution: bytes) -> list[bytes]:
        """Those with which somebody may have something left to do."""
        return [bytes(row[0]) for row in await self._rows(_OPEN.format(side), institution)]

    async def beginning(self, digits: str) -> list[KnownClaim]:
        """The claims whose ids begin with these hexadecimal digits."""
        asked = f"SELECT * FROM claims WHERE lower(hex(id)) LIKE ? AND taken LIMIT {NAMED_MAX}"
        return [_claim(row) for row in await self._rows(asked, f"{digits}%")]

    async def numbered(self, number: str) -> list[KnownClaim]:
        """The claims that have this number in whichever system, or whose answers have."""
        asked = f"""SELECT * FROM claims WHERE taken AND id IN (SELECT id FROM names WHERE kind IN ('number', 'reply')
            AND substr(name, -length(?) - 1) = '|' || ?) LIMIT {NAMED_MAX}"""
        return [_claim(row) for row in await self._rows(asked, number, number)]

    # --- what the ledger told -----------------------------------------------------------------------------------------

    async def keep_seen(
        self,
        states: Mapping[bytes, Claim | None],
        payments: Mapping[bytes, Sequence[bytes]],
        cursor: str,
        unread: Mapping[bytes, Refused],
        read: Iterable[bytes],
    ) -> None:
        """How far claims are, and which of them each payment is for, by the ledger's events up to there; the claims and
        payments that could not be read, and why; and those that now could. In one step: no event names them again."""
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
        """The digest of the answer that was seen last."""
        found = await self._rows("SELECT reply FROM stages WHERE id = ?", claim)
        return found[0][0] if found else None

    async def cursor(self) -> str | None:
        """Up to where the ledger's events were looked through."""
        found = await self._rows("SELECT cursor FROM seen")
        return found[0][0] if found else None

    async def unread(self) -> dict[bytes, Refused]:
        """Those that could not be read until now."""
        found = await self._rows("SELECT * FROM unread ORDER BY rowid")
        return {bytes(one): refused_by_others(code, why) for one, code, why in found}

    # --- payments -----------------------------------------------------------------------------------------------------

    async def keep_payment(self, known: KnownPayment, act: Unfinished | None = None) -> None:
        """A payment; as a claim, with the act that is about to send it."""
        row = (*known[:3], codec.encode(known.text), act is None)
        parts = zip(known.claims, known.text.remittance.parts, strict=False)
        writes: list[Write] = [
            (_PART, (claim, known.id, place, part.amount)) for place, (claim, part) in enumerate(parts)
        ]
        named = _naming("payment", known.text.remittance.names, known.id)
        await self._write([(_PAYMENT, row), *writes, *named, *_waiting(known.id, act)])

    async def payments(self) -> list[KnownPayment]:
        """All payments, the oldest first."""
        return await self._payments("SELECT * FROM payments WHERE taken ORDER BY rowid")

    async def payment(self, payment: bytes) -> KnownPayment | None:
        """A payment by its id on the ledger."""
        found = await self._payments("SELECT * FROM payments WHERE id = ? AND taken", payment)
        return found[0] if found else None

    async def payments_called(self, names: Names) -> list[KnownPayment]:
        """The payments of a transfer that has one of these names."""
        return await self._payments(
            f"SELECT * FROM payments WHERE taken AND id IN ({_named(names)})", "payment", *names
        )

    async def paid(self, claim: bytes) -> int | None:
        """What was paid for a claim, less what was taken back (minor units). None where no payment is known."""
        ((units,),) = await self._rows(_PAID, claim)
        return None if units is None else int(units)

    async def claims_of(self, payment: bytes) -> tuple[bytes, ...]:
        """The claims that a payment is for, in their order; nothing for what is no payment."""
        found = await self._rows("SELECT claim FROM parts WHERE payment = ? ORDER BY place", payment)
        return tuple(one for (one,) in found)

    async def _payments(self, asked: str, *values: object) -> list[KnownPayment]:
        return [
            KnownPayment(one, payer, provider, _decoded(text, PaymentText), await self.claims_of(one))
            for one, payer, provider, text, _ in await self._rows(asked, *values)
        ]

    # --- what earlier payers know -------------------------------------------------------------------------------------

    async def keep_moved(self, moved: Moved) -> None:
        """What an earlier payer knows of a patient, unless it said something newer."""
        await self._write([(_MOVED, moved)])

    async def moved(self, look: bytes) -> list[Moved]:
        """What earlier payers know of the patient on a coverage."""
        return [Moved._make(row) for row in await self._rows("SELECT * FROM moved WHERE look = ?", look)]

    # --- what is open -------------------------------------------------------------------------------------------------

    async def waiting(self, thing: bytes | None = None) -> list[Waiting]:
        """Return the pending outbox entries, oldest first: all of them, or that of one coverage, claim or payment."""
        if thing is None:
            found = await self._rows("SELECT * FROM waiting ORDER BY rowid")
        else:
            found = await self._rows("SELECT * FROM waiting WHERE thing = ?", thing)
        return [Waiting(thing, _decoded(act, Unfinished)) for thing, act in found]

    async def keep_waiting(self, thing: bytes, act: Unfinished) -> None:
        """An act on a thing that is known already."""
        await self._write(_waiting(thing, act))

    def taken(self, thing: bytes) -> None:
        """The ledger has the act on a thing. Whoever asks next knows it; lost in a crash, it is asked again."""
        self._later += [(f"UPDATE {table} SET taken = 1 WHERE id = ?", (thing,)) for table in _THINGS]
        self._later += _ended(thing)

    async def refused(self, thing: bytes) -> None:
        """The ledger refused the act on a thing, or never will have it: what it would have made is gone."""
        never = " OR ".join(f"id IN (SELECT id FROM {table} WHERE NOT taken)" for table in _THINGS)
        gone = f"DELETE FROM names WHERE id = ? AND ({never})"
        drops = [(f"DELETE FROM {table} WHERE id = ? AND NOT taken", (thing,)) for table in _THINGS]
        await self._write([(gone, (thing,)), *drops, *_ended(thing)])

    # --- inside -------------------------------------------------------------------------------------------------------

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
            self._later[:0] = later  # what could not be written yet

    async def _write(self, writes: Iterable[Write]) -> None:
        """Durable on return."""
        self._writes += writes
        if self._written is None:
            self._written = asyncio.ensure_future(self._write_all())
        await asyncio.shield(self._written)

    async def _write_all(self) -> None:
        await asyncio.sleep(0)  # whoever is ready too joins
        later, writes = self._later, self._writes
        self._later, self._writes, self._written = [], [], None
        try:
            await self._run(lambda: self._execute(later + writes))
        except Refused:
            self._later[:0] = later
            raise

    def _execute(self, writes: Sequence[Write]) -> None:
        """All of it, or nothing."""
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


class BookOutbox(NamedTuple):
    """The outbox store of one object: a new claim or payment to save with the entry, or the id of a known object."""

    book: Book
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
    return KnownCover(card, View(payer, look, own, point), version, _decoded(text, CoverText))


def _claim(row: tuple[Any, ...]) -> KnownClaim:
    *known, text, reply, _ = row
    answered = None if reply is None else _decoded(reply, SignedReply)
    return KnownClaim._make((*known, _decoded(text, BillText), answered))


def _decoded(raw: bytes, kind: type[_W]) -> _W:
    return codec.decode(raw, kind, OPEN_BYTES_MAX)
