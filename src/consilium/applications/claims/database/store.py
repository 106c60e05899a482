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
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, TypeAlias

from consilium.appkit import StoreLocation, is_dir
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
from consilium.applications.claims.errors import BOOK_UNUSABLE, UNKNOWN_CARD
from consilium.applications.claims.model.documents import ClaimDocument, Names, is_replaced
from consilium.applications.claims.model.outbox import Unfinished
from consilium.client import Outcome
from consilium.ledger.api import Refused, refused_by_others

if TYPE_CHECKING:  # Commands without a database also import this module, and must not load SQLAlchemy.
    from consilium.applications.claims.database.tables import ClaimsTables
    from consilium.database import CommittedOperation, Database


Kind = Literal["claim", "coverage", "line", "number", "own", "payment", "reply"]
"""The kind of identifier (name) under which the index stores a claim, coverage or payment.

`number` is a claim's unique identifier. `reply` names and `line` nullifiers map to their claims. `own` is the
identifier that this institution's own system uses for a coverage.
"""

Write: TypeAlias = "Callable[[ClaimsTables], None]"

QUEUED_MAX: Final = 1000
"""The number of queued claims that one listing returns by default."""


def is_payable(state: Claim) -> bool:
    """Return whether a claim is approved, and waits only for its payment."""
    return state.state == "granted" and state.use == "claim" and state.appealed is None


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
        self.searched_ids: set[bytes] = set()
        """The ids of the lost claims for which this process has searched all coverages."""
        self._thread = ThreadPoolExecutor(1, "claims-store")
        self._database: Database
        self._tables: type[ClaimsTables]
        self._writes: list[Write] = []
        self._deferred_writes: list[Write] = []
        self._pending_batch: asyncio.Future[None] | None = None

    @property
    def connection(self) -> Database:
        """The open database that holds the store."""
        return self._database

    async def __aenter__(self) -> ClaimsDatabase:
        """Open the store, and import an earlier release's file.

        Raises:
            Refused: `claims.book_unusable` if the path's folder does not exist, and as `StoreLocation.open`.
        """
        await self._run(self._open)
        return self

    async def __aexit__(self, *_: object) -> None:
        try:
            if self._pending_batch is not None:
                await asyncio.shield(self._pending_batch)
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

    async def query[T](self, query: Callable[[ClaimsTables], T]) -> T:
        """Run several queries in one read transaction, on the store's thread."""
        return await self._read(query)

    async def change[T](self, write: Callable[[ClaimsTables], T]) -> T:
        """Run a function in a write transaction, and return its result once the transaction is durable."""
        results: list[T] = []
        await self._write(lambda tables: results.append(write(tables)))
        return results[0]

    def exclusive(self, name: str, timeout_s: float) -> AbstractAsyncContextManager[None]:
        """Hold a named lock against all tasks and processes. Raises Refused `database.locked`."""
        return self._database.exclusive(f"claims.{name}", timeout_s)

    async def lost_operations(self, name: str) -> list[CommittedOperation]:
        """Return the institution's ledger operations with this name whose details a restore has lost."""
        from consilium.database import lost_operations

        def read() -> list[CommittedOperation]:
            with self._database.read() as transaction:
                return lost_operations.named(transaction, name)

        await lost_operations.wait_until_known(self._database)
        return await self._run(read)

    # --- coverages ----------------------------------------------------------------------------------------------------

    async def keep_cover(self, known_cover: KnownCover, local_names: Names = ()) -> None:
        """Store or update a coverage, and link it to the local identifiers in `local_names`."""
        await self._write(lambda tables: tables.keep_cover(known_cover, local_names))

    async def cover(self, card_code: bytes) -> KnownCover | None:
        """Return the coverage with this provider-facing card code, or None."""
        return await self._read(lambda tables: tables.cover(card_code))

    async def hinted_cover(self, coverage_reference: bytes) -> KnownCover | None:
        """Return the coverage that the reference in a claim's decrypted header identifies, or None."""
        return await self._read(lambda tables: tables.hinted_cover(coverage_reference))

    async def covers(self, names: Names) -> list[KnownCover]:
        """Return the coverages that have one of these identifiers, except those whose member card was replaced."""
        matching_covers = await self._read(lambda tables: tables.covers(names, "coverage"))
        return [known_cover for known_cover in matching_covers if not is_replaced(known_cover.text.cover)]

    async def all_covers(self, limit: int) -> list[KnownCover]:
        """Return up to `limit` coverages, including those whose card was replaced."""
        return await self._read(lambda tables: tables.all_covers(limit))

    async def cards_of(self, card_code: bytes) -> list[KnownCover]:
        """Return the stored coverage for this card, and for each card that it replaces or that replaces it."""
        return await self._read(lambda tables: tables.cards_of(card_code))

    # --- claims -------------------------------------------------------------------------------------------------------

    async def keep_claim(self, known_claim: KnownClaim, outbox_entry: Unfinished | None = None) -> None:
        """Store a claim and index all of its names.

        If `outbox_entry` is given, the claim stays hidden from queries until `mark_committed` is called.
        """

        def write(tables: ClaimsTables) -> None:
            tables.keep_claim(known_claim, is_committed=outbox_entry is None)
            tables.save_outbox_entry(known_claim.id, outbox_entry)

        await self._write(write)

    async def keep_received_claim(self, known_claim: KnownClaim) -> None:
        """Store a claim that a payer has fetched. Raises Refused `claims.unknown_card` if its coverage is gone."""
        if not await self.keep_unless_erased(known_claim):
            await self.change(lambda tables: tables.drop_if_erased(known_claim.id, known_claim.look))
            raise UNKNOWN_CARD(f"the card for claim {known_claim.id.hex()}")

    async def keep_unless_erased(self, known_claim: KnownClaim) -> bool:
        """Store a committed claim or its response, and return False if the database refuses it as erased."""
        try:
            await self.keep_claim(known_claim)
        except Refused as refusal:
            if refusal.code != "database.erased":
                raise
            return False
        return True

    async def claim(self, claim_id: bytes) -> KnownClaim | None:
        """Return the claim with this ledger id, or None."""
        return await self._read(lambda tables: tables.claim(claim_id))

    async def claims(self, names: Names, kind: Kind = "claim") -> list[KnownClaim]:
        """Return the claims that are indexed under one of these identifiers. `kind` selects the kind of identifier."""
        return await self._read(lambda tables: tables.claims(names, kind))

    async def on_cover(self, card_code: bytes) -> list[KnownClaim]:
        """Return all claims on a coverage under any of its cards, oldest first."""
        return await self._read(lambda tables: tables.on_cover(*tables.card_codes_of(card_code)))

    async def of_same_patient(self, card_code: bytes) -> list[KnownClaim]:
        """Return the claims on all coverages of the patient whom a coverage names, oldest first."""
        return await self._read(lambda tables: tables.of_same_patient(card_code))

    async def related_records(self, bill: ClaimDocument, provider: bytes) -> RelatedRecords:
        """Return the stored claims and coverages that relate to a claim that the provider is about to submit."""
        coverage = next((insurance.coverage for insurance in bill.insurance if insurance.is_this), ())
        return await self._read(
            lambda tables: RelatedRecords(
                tables.claims(bill.names, "claim", provider)
                + tables.claims(bill.numbers, "number", provider),
                tables.covers(coverage, "coverage", "own"),
                frozenset(known_cover.view.look for known_cover in tables.covers(coverage, "own")),
            )
        )

    async def next_number(self, card_code: bytes, provider: bytes) -> int:
        """Return the next unused index for a provider's claims on a coverage, according to this store."""
        return await self._read(lambda tables: tables.next_number(card_code, provider))

    async def ids(
        self, side: Side, institution: bytes, limit: int | None = None, *, newest_first: bool = False
    ) -> list[bytes]:
        """Return the ids of the claims in which the institution is the payer or the provider (`side`), oldest first."""
        return await self._read(
            lambda tables: tables.ids(
                side, institution, only_open=False, limit=limit, newest_first=newest_first
            )
        )

    async def open_ids(self, side: Side, institution: bytes, limit: int | None = None) -> list[bytes]:
        """Return the ids of the institution's claims as payer or provider (`side`) that may still need action."""
        return await self._read(lambda tables: tables.ids(side, institution, only_open=True, limit=limit))

    async def due_ids(self, payer: bytes) -> list[bytes]:
        """Return the ids of a payer's claims that may have been due at the last synchronisation, oldest first."""
        return await self._read(lambda tables: tables.due_ids(payer))

    async def claims_by_prefix(self, id_prefix: str) -> list[KnownClaim]:
        """Return the claims whose ids start with these four or more hexadecimal digits."""
        return await self._read(lambda tables: tables.claims_by_prefix(id_prefix))

    async def numbered(self, number: str) -> list[KnownClaim]:
        """Return the claims that have this identifier value in any system, or whose responses have it."""
        return await self._read(lambda tables: tables.claims((number,), "value"))

    # --- ledger synchronisation ---------------------------------------------------------------------------------------

    async def save_sync_result(
        self,
        states: Mapping[bytes, Claim | None],
        payments: Mapping[bytes, Sequence[bytes]],
        cursor: str,
        read_errors: Mapping[bytes, Refused],
        recovered_ids: Iterable[bytes],
    ) -> None:
        """Store the result of a synchronisation: claim states, payments' claims, the cursor, and read failures.

        `recovered_ids` lists earlier failures that have now succeeded. The write is atomic, because the events before
        `cursor` are never read again.
        """

        def write(tables: ClaimsTables) -> None:
            for claim_id, state in states.items():
                if state is None:
                    tables.keep_stage(claim_id, "over", is_pending=False, reply_digest=None)
                else:
                    is_pending = state.appealed is not None or bool(state.owed)
                    tables.keep_stage(
                        claim_id,
                        state.state,
                        is_pending=is_pending,
                        reply_digest=state.reply,
                        may_be_due=state.owed or is_payable(state),
                    )
            for payment_id, claim_ids in payments.items():
                for line_index, claim_id in enumerate(claim_ids):
                    tables.keep_part(payment_id, line_index, claim_id, 0)
            for object_id in recovered_ids:
                tables.mark_read(object_id)
            for object_id, error in read_errors.items():
                tables.save_read_error(object_id, error.code, error.detail)
            tables.set("cursor", cursor.encode())

        await self._write(write)

    async def reply_seen(self, claim_id: bytes) -> bytes | None:
        """Return the digest of the last response that was seen for a claim."""
        return await self._read(lambda tables: tables.reply_seen(claim_id))

    async def cursor(self) -> str | None:
        """Return the position up to which ledger events have been processed."""
        raw_cursor = await self._read(lambda tables: tables.setting("cursor"))
        return None if raw_cursor is None else raw_cursor.decode()

    async def unread(self) -> dict[bytes, Refused]:
        """Return the errors of the claims and payments that could not be read yet, by id."""
        error_rows = await self._read(lambda tables: tables.unread())
        return {object_id: refused_by_others(code, detail) for object_id, code, detail in error_rows}

    # --- payments -----------------------------------------------------------------------------------------------------

    async def keep_payment(self, known_payment: KnownPayment, outbox_entry: Unfinished | None = None) -> None:
        """Store a payment. If `outbox_entry` is given, the payment stays hidden until `mark_committed` is called."""

        def write(tables: ClaimsTables) -> None:
            tables.keep_payment(known_payment, is_committed=outbox_entry is None)
            tables.save_outbox_entry(known_payment.id, outbox_entry)

        await self._write(write)

    async def payments(self) -> list[KnownPayment]:
        """Return all payments, oldest first."""
        return await self._read(lambda tables: tables.payments())

    async def payment(self, payment_id: bytes) -> KnownPayment | None:
        """Return the payment with this ledger id, or None."""
        return await self._read(lambda tables: tables.payment(payment_id))

    async def payment_page(self, offset: int, limit: int) -> list[KnownPayment]:
        """Return a page of the payments, oldest first."""
        return await self._read(lambda tables: tables.payment_page(offset, limit))

    async def newest_payments(self, side: Side, institution: bytes, limit: int) -> list[KnownPayment]:
        """Return the institution's payments as payer or provider (`side`), newest first."""
        return await self._read(lambda tables: tables.newest_payments(side, institution, limit))

    async def payments_called(self, names: Names) -> list[KnownPayment]:
        """Return the payments that belong to a remittance with one of these identifiers."""
        return await self._read(lambda tables: tables.payments(names))

    async def payments_like(self, number: str, id_prefix: str) -> list[KnownPayment]:
        """Return the payments that may have this number, or an id that starts with these digits."""
        return await self._read(lambda tables: tables.payments_like(number, id_prefix))

    async def paid(self, claim_id: bytes) -> int | None:
        """Return the minor units paid for a claim, net of recoupments, or None if no payment is known."""
        return await self._read(lambda tables: tables.paid(claim_id))

    async def claims_of(self, payment_id: bytes) -> tuple[bytes, ...]:
        """Return the ids of a payment's claims in order, or an empty tuple if the id is not a payment."""
        return await self._read(lambda tables: tables.claims_of(payment_id))

    # --- histories from previous payers -------------------------------------------------------------------------------

    async def save_history(self, history: ImportedHistory) -> None:
        """Store a previous payer's history of a patient, unless a newer one from that payer is stored."""
        await self._write(lambda tables: tables.save_history(history))

    async def imported_histories(self, card_code: bytes) -> list[ImportedHistory]:
        """Return the imported histories for a coverage under any of its cards."""
        return await self._read(
            lambda tables: [
                history
                for card in tables.card_codes_of(card_code)
                for history in tables.imported_histories(card)
            ]
        )

    # --- the queue of accepted claims ---------------------------------------------------------------------------------

    async def queued(self, *, rejected: bool, limit: int = QUEUED_MAX) -> list[QueuedClaim]:
        """Return the oldest rejected claims in the queue if `rejected` is true, and otherwise the oldest waiting
        claims.
        """
        return await self._read(lambda tables: tables.queue.oldest(rejected=rejected, limit=limit))

    async def queue_counts(self) -> QueueCounts:
        """Return how many queued claims are waiting, and how many were rejected."""
        return await self._read(lambda tables: tables.queue.counts())

    # --- outbox -------------------------------------------------------------------------------------------------------

    async def waiting(self, object_id: bytes | None = None) -> list[PendingEntry]:
        """Return the pending outbox entries, oldest first. `object_id` selects one coverage, claim or payment."""
        return await self._read(lambda tables: tables.waiting(object_id))

    async def save_outbox_entry(self, object_id: bytes, outbox_entry: Unfinished) -> None:
        """Store an outbox entry for a coverage, claim or payment that is already in the database."""
        await self._write(lambda tables: tables.save_outbox_entry(object_id, outbox_entry))

    def mark_committed(self, object_id: bytes) -> None:
        """Mark an object's outbox entry as committed.

        The write is deferred until the next access. If a crash loses it, the entry is resumed again.
        """
        self._deferred_writes.append(lambda tables: tables.commit(object_id))

    async def refused(self, object_id: bytes, entry: Unfinished | None = None) -> None:
        """Remove the outbox entry of a rejected or expired transaction, and any object that it would have created.

        If `entry` is given and another task has replaced it with a new attempt, nothing is removed.
        """

        def write(tables: ClaimsTables) -> None:
            if entry is None or all(
                pending_entry.entry == entry for pending_entry in tables.waiting(object_id)
            ):
                tables.reject(object_id)

        await self._write(write)

    @contextmanager
    def submitting(self, claim_id: bytes) -> Iterator[None]:
        """Mark a claim as in flight for the duration of the block."""
        self.in_flight.add(claim_id)
        try:
            yield
        finally:
            self.in_flight.discard(claim_id)

    # --- internals ----------------------------------------------------------------------------------------------------

    async def _read[T](self, query: Callable[[ClaimsTables], T]) -> T:
        deferred_writes, self._deferred_writes = self._deferred_writes, []

        def run_query() -> T:
            self._execute(deferred_writes)
            deferred_writes.clear()
            with self._database.read() as transaction:
                return query(self._tables(transaction))

        try:
            return await self._run(run_query)
        finally:
            self._deferred_writes[:0] = deferred_writes  # Keep the deferred writes that failed.

    async def _write(self, write: Write) -> None:
        """Execute a write, and return once it is durable. Raises Refused `database.erased` for an erased patient."""
        refusals: list[Refused] = []

        def write_alone(tables: ClaimsTables) -> None:
            try:
                with self._database.write():  # This savepoint protects the other writes of the batch.
                    write(tables)
            except Refused as refusal:
                if refusal.code != "database.erased":
                    raise
                refusals.append(refusal)

        self._writes.append(write_alone)
        if self._pending_batch is None:
            self._pending_batch = asyncio.ensure_future(self._write_all())
        await asyncio.shield(self._pending_batch)
        if refusals:
            raise refusals[0]

    async def _write_all(self) -> None:
        await asyncio.sleep(0)  # Let other ready writers join this batch.
        deferred_writes, writes = self._deferred_writes, self._writes
        self._deferred_writes, self._writes, self._pending_batch = [], [], None
        try:
            await self._run(lambda: self._execute(deferred_writes + writes))
        except Refused:
            self._deferred_writes[:0] = deferred_writes
            raise

    def _execute(self, writes: Sequence[Write]) -> None:
        """Execute the writes in one database transaction."""
        if writes:
            with self._database.write() as transaction:
                tables = self._tables(transaction)
                for write in writes:
                    write(tables)

    async def _run[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    def _open(self) -> None:
        from consilium.applications.claims.database.schema import SCHEMA
        from consilium.applications.claims.database.tables import ClaimsTables

        self._tables = ClaimsTables
        if not isinstance(self._location, StoreLocation):
            self._database = self._location
            self._database.prepare(SCHEMA)
        elif self.path.name and is_dir(self.path.parent):
            self._database = self._location.open(SCHEMA)
        else:
            raise BOOK_UNUSABLE(f"{self.path}: it is not a file name in an existing folder")


class DatabaseOutbox(NamedTuple):
    """The outbox store for one coverage, claim or payment.

    `subject` is either a new claim or payment, which is saved together with the entry, or the id of a stored object.
    """

    book: ClaimsDatabase
    subject: KnownClaim | KnownPayment | bytes

    async def save(self, entry: Unfinished) -> None:
        """Store the entry and its new object in one database transaction."""
        if isinstance(self.subject, KnownClaim):
            await self.book.keep_claim(self.subject, entry)
        elif isinstance(self.subject, KnownPayment):
            await self.book.keep_payment(self.subject, entry)
        else:
            await self.book.save_outbox_entry(self.subject, entry)

    async def settle(self, entry: Unfinished, outcome: Outcome) -> None:
        """Remove the outbox entry. Its new claim or payment becomes visible if it committed, and is deleted
        otherwise.
        """
        object_id = self.subject if isinstance(self.subject, bytes) else self.subject.id
        if outcome == "committed":
            self.book.mark_committed(object_id)
        else:
            await self.book.refused(object_id, entry)
