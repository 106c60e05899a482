"""An institution's claims store: member cards, claims, responses and payments.

    async with ClaimsDatabase(node_folder / "claims.sqlite") as book:
        known = await book.claims(bill.names)

The ledger holds only a claim's status. Its content is in the institution's database, and in encrypted form on the nodes
for about 400 days. Each operation is saved before it is sent, so after a crash `waiting` lists what must be resumed.

Queries run in order on one thread. Concurrent writes share one transaction, and writes that can be recovered from the
ledger are deferred until the next access.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeAlias, TypeVar

from consilium.appkit import StoreLocation
from consilium.applications.claims.contract import Claim
from consilium.applications.claims.database.values import (
    BOOK_FILE as BOOK_FILE,
    NAMED_MAX as NAMED_MAX,
    ImportedHistory as ImportedHistory,
    KnownClaim as KnownClaim,
    KnownCover as KnownCover,
    KnownPayment as KnownPayment,
    PendingEntry as PendingEntry,
    QueueCounts as QueueCounts,
    QueuedClaim as QueuedClaim,
    Side as Side,
)
from consilium.applications.claims.errors import BOOK_UNUSABLE
from consilium.applications.claims.model.documents import Bill, Names, is_replaced
from consilium.applications.claims.model.outbox import Unfinished
from consilium.client import Outcome
from consilium.ledger.api import Refused, refused_by_others

if TYPE_CHECKING:  # Commands without a database also import this module, and must not load SQLAlchemy.
    from consilium.applications.claims.database.tables import ClaimsTables
    from consilium.database import Database


Kind = Literal["claim", "coverage", "line", "number", "own", "payment", "reply"]
"""What a name in the index identifies.

`number` is a claim's unique identifier. `reply` names and `line` nullifiers map to their claims. `own` is the
identifier that this institution's own system uses for a coverage.
"""

Write: TypeAlias = "Callable[[ClaimsTables], None]"

QUEUED_MAX: Final = 1000
"""The number of queued claims that one listing returns by default."""

_T = TypeVar("_T")


class RelatedRecords(NamedTuple):
    """The stored data that relates to a claim before it is submitted.

    `before` holds claims with the same name or number, and `covers` the coverages that match its reference.
    `linked` identifies those that a user explicitly linked to that reference.
    """

    before: list[KnownClaim]
    covers: list[KnownCover]
    linked: frozenset[bytes]


class ClaimsDatabase:
    """The claims store at a location, or in a database that its caller has opened and will close.

    All methods raise Refused `database.*` if the database fails.
    """

    def __init__(self, location: Path | StoreLocation | Database) -> None:
        self._location = StoreLocation(location) if isinstance(location, Path) else location
        self.path = self._location.path if isinstance(self._location, StoreLocation) else Path(BOOK_FILE)
        self.in_flight: set[bytes] = set()
        """The ids of the claims that this process is submitting, whose outbox entries need no resuming."""
        self._thread = ThreadPoolExecutor(1, "claims-store")
        self._database: Database
        self._tables: type[ClaimsTables]
        self._writes: list[Write] = []
        self._later: list[Write] = []
        self._written: asyncio.Future[None] | None = None

    async def __aenter__(self) -> ClaimsDatabase:
        """Open the store, and import an earlier release's file.

        Raises:
            Refused: `claims.book_unusable` if the path's folder does not exist, and as `StoreLocation.open`.
        """
        await self._run(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            if self._written is not None:
                await asyncio.shield(self._written)
            await self._read(lambda tables: None)  # This stores the deferred writes.
        finally:
            if isinstance(self._location, StoreLocation):
                await self._run(self._database.close)
            self._thread.shutdown(wait=False)

    async def require_owner(self, institution: bytes) -> None:
        """Check that the store belongs to this institution, claiming it if it is new.

        Raises Refused `claims.anothers_book`.
        """
        await self._write(lambda tables: tables.require_owner(institution))

    async def query(self, query: Callable[[ClaimsTables], _T]) -> _T:
        """Run several queries in one read transaction, on the store's thread."""
        return await self._read(query)

    async def change(self, write: Callable[[ClaimsTables], _T]) -> _T:
        """Run a function in a write transaction, and return its result once the transaction is durable."""
        results: list[_T] = []
        await self._write(lambda tables: results.append(write(tables)))
        return results[0]

    def exclusive(self, name: str, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Hold a named lock against all tasks and processes. Raises Refused `database.locked`."""
        return self._database.exclusive(f"claims.{name}", timeout_s)

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def keep_cover(self, known: KnownCover, called: Names = ()) -> None:
        """Store or update a coverage, and link it to the local identifiers in `called`."""
        await self._write(lambda tables: tables.keep_cover(known, called))

    async def cover(self, look: bytes) -> KnownCover | None:
        """Return the coverage with this provider-facing card value, or None."""
        return await self._read(lambda tables: tables.cover(look))

    async def hinted_cover(self, hint: bytes) -> KnownCover | None:
        """Return the coverage that a claim's decrypted hint names, or None."""
        return await self._read(lambda tables: tables.hinted_cover(hint))

    async def covers(self, names: Names) -> list[KnownCover]:
        """Return the coverages that have one of these names, without those whose card was replaced."""
        found = await self._read(lambda tables: tables.covers(names, "coverage"))
        return [one for one in found if not is_replaced(one.text.cover)]

    async def all_covers(self, limit: int) -> list[KnownCover]:
        """Return up to `limit` coverages, including those whose card was replaced."""
        return await self._read(lambda tables: tables.all_covers(limit))

    async def cards_of(self, look: bytes) -> list[KnownCover]:
        """Return a coverage under each of its cards: this one, those that it replaces and those that replace it."""
        return await self._read(lambda tables: tables.cards_of(look))

    # --- claims -------------------------------------------------------------------------------------------------------

    async def keep_claim(self, known: KnownClaim, act: Unfinished | None = None) -> None:
        """Store a claim and index all of its names.

        With an outbox entry `act`, it stays hidden until `taken` is called.
        """

        def write(tables: ClaimsTables) -> None:
            tables.keep_claim(known, is_committed=act is None)
            tables.keep_waiting(known.id, act)

        await self._write(write)

    async def claim(self, claim: bytes) -> KnownClaim | None:
        """Return the claim with this ledger id, or None."""
        return await self._read(lambda tables: tables.claim(claim))

    async def claims(self, names: Names, kind: Kind = "claim") -> list[KnownClaim]:
        """Return the claims that are indexed under one of these names of the given kind."""
        return await self._read(lambda tables: tables.claims(names, kind))

    async def on_cover(self, look: bytes) -> list[KnownClaim]:
        """Return all claims on a coverage under any of its cards, oldest first."""
        return await self._read(lambda tables: tables.on_cover(*tables.looks_of(look)))

    async def of_same_patient(self, look: bytes) -> list[KnownClaim]:
        """Return the claims on all coverages of the patient whom a coverage names, oldest first."""
        return await self._read(lambda tables: tables.of_same_patient(look))

    async def about(self, bill: Bill, provider: bytes) -> RelatedRecords:
        """Return the stored claims and coverages that relate to a claim that the provider is about to submit."""
        coverage = next((one.coverage for one in bill.insurance if one.is_this), ())
        return await self._read(
            lambda tables: RelatedRecords(
                tables.claims(bill.names, "claim", provider)
                + tables.claims(bill.numbers, "number", provider),
                tables.covers(coverage, "coverage", "own"),
                frozenset(one.view.look for one in tables.covers(coverage, "own")),
            )
        )

    async def next_number(self, look: bytes, provider: bytes) -> int:
        """Return the next unused index for a provider's claims on a coverage, according to this store."""
        return await self._read(lambda tables: tables.next_number(look, provider))

    async def ids(self, side: Side, institution: bytes) -> list[bytes]:
        """Return the ids of all of an institution's claims in one role, oldest first."""
        return await self._read(lambda tables: tables.ids(side, institution, only_open=False))

    async def open_ids(self, side: Side, institution: bytes) -> list[bytes]:
        """Return the ids of an institution's claims in one role that may still need action."""
        return await self._read(lambda tables: tables.ids(side, institution, only_open=True))

    async def beginning(self, digits: str) -> list[KnownClaim]:
        """Return the claims whose ids start with these four or more hexadecimal digits."""
        return await self._read(lambda tables: tables.beginning(digits))

    async def numbered(self, number: str) -> list[KnownClaim]:
        """Return the claims that have this identifier value in any system, or whose responses have it."""
        return await self._read(lambda tables: tables.claims((number,), "value"))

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

        def write(tables: ClaimsTables) -> None:
            for claim, state in states.items():
                if state is None:
                    tables.keep_stage(claim, "over", is_pending=False, reply=None)
                else:
                    is_pending = state.appealed is not None or bool(state.owed)
                    tables.keep_stage(claim, state.state, is_pending=is_pending, reply=state.reply)
            for payment, claims in payments.items():
                for place, claim in enumerate(claims):
                    tables.keep_part(payment, place, claim, 0)
            for thing in read:
                tables.mark_read(thing)
            for thing, error in unread.items():
                tables.keep_unread(thing, error.code, error.detail)
            tables.set("cursor", cursor.encode())

        await self._write(write)

    async def reply_seen(self, claim: bytes) -> bytes | None:
        """Return the digest of the last response that was seen for a claim."""
        return await self._read(lambda tables: tables.reply_seen(claim))

    async def cursor(self) -> str | None:
        """Return the position up to which ledger events have been processed."""
        found = await self._read(lambda tables: tables.setting("cursor"))
        return None if found is None else found.decode()

    async def unread(self) -> dict[bytes, Refused]:
        """Return the errors of the claims and payments that could not be read yet, by id."""
        found = await self._read(lambda tables: tables.unread())
        return {thing: refused_by_others(code, detail) for thing, code, detail in found}

    # --- payments -----------------------------------------------------------------------------------------------------

    async def keep_payment(self, known: KnownPayment, act: Unfinished | None = None) -> None:
        """Store a payment. With an outbox entry `act`, it stays hidden until `taken` is called."""

        def write(tables: ClaimsTables) -> None:
            tables.keep_payment(known, is_committed=act is None)
            tables.keep_waiting(known.id, act)

        await self._write(write)

    async def payments(self) -> list[KnownPayment]:
        """Return all payments, oldest first."""
        return await self._read(lambda tables: tables.payments())

    async def payment(self, payment: bytes) -> KnownPayment | None:
        """Return the payment with this ledger id, or None."""
        return await self._read(lambda tables: tables.payment(payment))

    async def payments_called(self, names: Names) -> list[KnownPayment]:
        """Return the payments that belong to a remittance with one of these names."""
        return await self._read(lambda tables: tables.payments(names))

    async def payments_like(self, number: str, digits: str) -> list[KnownPayment]:
        """Return the payments that may have this number, or an id that starts with these digits."""
        return await self._read(lambda tables: tables.payments_like(number, digits))

    async def paid(self, claim: bytes) -> int | None:
        """Return the minor units paid for a claim, net of recoupments, or None if no payment is known."""
        return await self._read(lambda tables: tables.paid(claim))

    async def claims_of(self, payment: bytes) -> tuple[bytes, ...]:
        """Return the ids of a payment's claims in order, or an empty tuple if the id is not a payment."""
        return await self._read(lambda tables: tables.claims_of(payment))

    # --- histories from previous payers -------------------------------------------------------------------------------

    async def keep_moved(self, moved: ImportedHistory) -> None:
        """Store a previous payer's history of a patient, unless a newer one from that payer is stored."""
        await self._write(lambda tables: tables.keep_moved(moved))

    async def moved(self, look: bytes) -> list[ImportedHistory]:
        """Return the imported histories for a coverage under any of its cards."""
        return await self._read(
            lambda tables: [one for card in tables.looks_of(look) for one in tables.moved(card)]
        )

    # --- the queue of accepted claims ---------------------------------------------------------------------------------

    async def queued(self, *, rejected: bool, limit: int = QUEUED_MAX) -> list[QueuedClaim]:
        """Return the oldest queued claims that are waiting, or else those that were rejected."""
        return await self._read(lambda tables: tables.queue.oldest(rejected=rejected, limit=limit))

    async def queue_counts(self) -> QueueCounts:
        """Return how many queued claims are waiting, and how many were rejected."""
        return await self._read(lambda tables: tables.queue.counts())

    # --- outbox -------------------------------------------------------------------------------------------------------

    async def waiting(self, thing: bytes | None = None) -> list[PendingEntry]:
        """Return the pending outbox entries, oldest first: all of them, or that of one coverage, claim or payment."""
        return await self._read(lambda tables: tables.waiting(thing))

    async def keep_waiting(self, thing: bytes, act: Unfinished) -> None:
        """Store an outbox entry for an object that already exists."""
        await self._write(lambda tables: tables.keep_waiting(thing, act))

    def taken(self, thing: bytes) -> None:
        """Mark an object's outbox entry as committed.

        The write is deferred until the next access. If a crash loses it, the entry is resumed again.
        """
        self._later.append(lambda tables: tables.commit(thing))

    async def refused(self, thing: bytes, entry: Unfinished | None = None) -> None:
        """Remove an object's rejected or expired outbox entry, and the object if that entry would have created it.

        If `entry` is given and another task has replaced it with a new attempt, nothing is removed.
        """

        def write(tables: ClaimsTables) -> None:
            if entry is None or all(one.act == entry for one in tables.waiting(thing)):
                tables.reject(thing)

        await self._write(write)

    @contextmanager
    def submitting(self, claim: bytes) -> Iterator[None]:
        """Mark a claim as in flight for the duration of the block."""
        self.in_flight.add(claim)
        try:
            yield
        finally:
            self.in_flight.discard(claim)

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _read(self, query: Callable[[ClaimsTables], _T]) -> _T:
        later, self._later = self._later, []

        def answer() -> _T:
            self._execute(later)
            later.clear()
            with self._database.read() as transaction:
                return query(self._tables(transaction))

        try:
            return await self._run(answer)
        finally:
            self._later[:0] = later  # Keep the deferred writes that failed.

    async def _write(self, write: Write) -> None:
        """Execute a write, and return once it is durable."""
        self._writes.append(write)
        if self._written is None:
            self._written = asyncio.ensure_future(self._write_all())
        await asyncio.shield(self._written)

    async def _write_all(self) -> None:
        await asyncio.sleep(0)  # Let other ready writers join this batch.
        later, writes = self._later, self._writes
        self._later, self._writes, self._written = [], [], None
        try:
            await self._run(lambda: self._execute(later + writes))
        except Refused:
            self._later[:0] = later
            raise

    def _execute(self, writes: Sequence[Write]) -> None:
        """Execute the writes in one database transaction."""
        if writes:
            with self._database.write() as transaction:
                tables = self._tables(transaction)
                for write in writes:
                    write(tables)

    async def _run(self, work: Callable[[], _T]) -> _T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    def _open(self) -> None:
        from consilium.applications.claims.database.schema import SCHEMA
        from consilium.applications.claims.database.tables import ClaimsTables

        self._tables = ClaimsTables
        if not isinstance(self._location, StoreLocation):
            self._database = self._location
            self._database.prepare(SCHEMA)
        elif self.path.name and self.path.parent.is_dir():
            self._database = self._location.open(SCHEMA)
        else:
            raise BOOK_UNUSABLE(f"{self.path}: it is not a file name in an existing folder")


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
            await self.book.refused(thing, entry)
