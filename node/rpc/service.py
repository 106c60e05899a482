"""The implementation of `node.rpc.api.NodeApi` on the chain store, the vault and the custodian.

Store reads run in threads. Commits wake event subscribers, which then read from the store, so they see only durable
events and a slow one uses no extra memory.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from consilium.appkit.policy.access import UNLIMITED, Access
from consilium.client.crypto.obligations import digest_of_sealed
from consilium.client.rpc.dependencies import Dependencies
from consilium.client.rpc.disclosure_log import Disclosure, PageValue, Part
from consilium.client.rpc.durability import RecordDurability
from consilium.client.rpc.local_access_log import LocalAccessRequest, ProvedReading
from consilium.client.rpc.patient_requests import SignedRequest
from consilium.client.rpc.readings import DENIED, OwnPageValue, ReadsPage, UnreadableValue
from consilium.client.rpc.release_filter import ReleaseFilter
from consilium.client.rpc.results import Committed, EventAt, Released, StoredBlock, Submission
from consilium.client.rpc.staff_names import SignedNames, StaffNamesRequest
from consilium.client.rpc.values import Cursor, Hex16
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused
from consilium.ledger.execution import Event
from consilium.ledger.genesis import Genesis
from consilium.node.custody.custodian import Custodian, ReleasedFile
from consilium.node.custody.custody import Custody
from consilium.node.custody.emergency.api import EmergencyService
from consilium.node.custody.local_reads.service import LocalReadService
from consilium.node.rpc.accountant import Accountant
from consilium.node.rpc.api import AccountingPage, ReleasedPiece, SubmitOutcome
from consilium.node.rpc.chain_view import ChainView
from consilium.node.rpc.commit_waiters import CommitWaiters
from consilium.node.rpc.history import points_of
from consilium.node.rpc.outdated_clients import require_understood
from consilium.node.rpc.state_reads import StateReads
from consilium.node.rpc.status import NodeStatus
from consilium.node.rpc.streams import part_of
from consilium.node.rpc.submissions import Submissions
from consilium.node.services.gateway_registrations import list_clients, list_staff
from consilium.node.services.patient_data.service import PatientDataService, Signed
from consilium.node.services.patient_index.api import PatientDiscovery, SignedLookup
from consilium.node.services.patient_index.exchange_service import ExchangeService
from consilium.node.services.patient_requests import PatientRequests
from consilium.node.services.private_data.api import PrivateDataApi
from consilium.node.services.proxy.api import CallForwarder
from consilium.node.services.relay.api import RelayApi
from consilium.node.services.restrictions.service import PendingRestrictions
from consilium.node.services.signaling.api import SignalingApi
from consilium.node.services.staff_access.custodian import ReleaseCheck
from consilium.node.services.staff_access.employer import Employer
from consilium.node.services.staff_directory.service import StaffDirectory
from consilium.node.stores.erasure_backlog import ErasureBacklog
from consilium.node.stores.event_search import Query, find_events
from consilium.node.stores.exposed_patients import exposed_page
from consilium.node.stores.institutions import institutions_in
from consilium.node.stores.receipts import ReceiptBuilder
from consilium.runtime.batching import SharedThread
from consilium.runtime.threads import VAULT, Bulkhead
from consilium.storage.chain import ChainStore, Place
from consilium.storage.events import EVENT_INDEX_LAST
from consilium.storage.vault.port import ENVELOPE_BYTES_MAX

if TYPE_CHECKING:
    from consilium.database import Database

EVENTS_PAGE: Final = 1_000
PAGES_TOGETHER_MAX: Final = 32
"""The maximum number of event queries, each about a single subject, that run together in one call to a worker thread.
"""
STREAM_PAGE: Final = 128
"""The maximum number of events held in memory for a slow subscriber."""
RELEASE_WAIT_S: Final = 5.0
"""How long a custodian waits for its own chain to reach the decision that a reader presents."""


class Service:
    """Implements `NodeApi`. Use it from one event loop."""

    def __init__(
        self,
        *,
        genesis: Genesis,
        store: ChainStore,
        submissions: Submissions,
        waiters: CommitWaiters,
        custody: Custody,
        accountant: Accountant,
        desk: EmergencyService,
        patients: PatientDiscovery,
        letters: PrivateDataApi,
        calls: CallForwarder,
        carrying: RelayApi,
        rooms: SignalingApi,
        status: NodeStatus,
        own_records: LocalReadService | None = None,
        patient_data: PatientDataService | None = None,
        patient_requests: PatientRequests | None = None,
        exchange: ExchangeService | None = None,
        staff: StaffDirectory | None = None,
        database: LazyDatabase | None = None,
        employer: Employer | None = None,
        release_check: ReleaseCheck | None = None,
        restrictions: PendingRestrictions | None = None,
        erasure_backlog: ErasureBacklog | None = None,
        check_copies: Callable[[], None] = lambda: None,
        part2_programmes: Sequence[bytes] = (),
    ) -> None:
        self.part2_programmes = part2_programmes
        self._genesis = genesis
        self._store = store
        self._state_reads = StateReads(store)
        self._subject_reads = SharedThread(PAGES_TOGETHER_MAX, "rpc.busy")
        self._submissions = submissions
        self._waiters = waiters
        self._custody = custody
        self._vault_calls = Bulkhead(VAULT, "rpc.busy")
        self._staff_calls = Bulkhead("staff", "rpc.busy")
        self._accountant = accountant
        self._desk = desk
        self._patients = patients
        self._exchange = exchange
        self._letters = letters
        self._calls = calls
        self._carrying = carrying
        self._rooms = rooms
        self._status = status
        self._own_records = own_records
        self._patient_data = patient_data
        self._disclosure_calls = Bulkhead("disclosure log", "rpc.busy")
        self._patient_data_calls = Bulkhead("patient data", "rpc.busy")
        self._patient_requests = patient_requests
        self._patient_request_calls = Bulkhead("patient requests", "rpc.busy")
        self._application_calls = Bulkhead("patient calls", "rpc.busy")
        self._staff = staff
        self._database = database
        self._employer = employer
        self._release_check = release_check
        self._restrictions = restrictions
        self.check_copies = check_copies
        self._registration_calls = Bulkhead("gateway registrations", "rpc.busy")
        self.chain = ChainView(genesis, store, status)
        self.erasure_backlog = erasure_backlog or ErasureBacklog(store)
        self._receipts = ReceiptBuilder(store, genesis)

    @property
    def genesis(self) -> Genesis:
        """The network's genesis document."""
        return self._genesis

    @property
    def desk(self) -> EmergencyService:
        """The emergency access service."""
        return self._desk

    @property
    def patients(self) -> PatientDiscovery:
        """The patient discovery service."""
        return self._patients

    @property
    def letters(self) -> PrivateDataApi:
        """The private data service."""
        return self._letters

    @property
    def calls(self) -> CallForwarder:
        """The service that forwards encrypted calls to other institutions."""
        return self._calls

    @property
    def carrying(self) -> RelayApi:
        """The service that relays home users' operations."""
        return self._carrying

    @property
    def rooms(self) -> SignalingApi:
        """The signaling service."""
        return self._rooms

    async def open_own(self, request: LocalAccessRequest) -> bytes:
        """See `NodeApi.open_own`."""
        await self._require_role_for(request)
        return await self._vault_calls.run(self._require_own_records().open, request)

    async def own_page(self, request: LocalAccessRequest) -> OwnPageValue:
        """See `NodeApi.own_page`."""
        try:
            await self._require_role_for(request)
        except Refused as refusal:
            if refusal.code != DENIED:
                raise
            # After an error for the whole page, the client would ask for each record separately.
            withheld = [
                UnreadableValue(Hex16(record_id), DENIED, refusal.detail) for record_id in request.records
            ]
            return OwnPageValue(None, [], withheld)
        return await self._vault_calls.run(self._require_own_records().page, request)

    async def _require_role_for(self, request: LocalAccessRequest) -> None:
        if self._restrictions is not None:
            await self._restrictions.check_read(request.reader, request.patient, request.purpose)
        if self._employer is not None:
            await self._employer.require_local_read(
                request.reader, request.reader_key, request.purpose, request.records
            )

    async def own_readings(
        self, patient: bytes, key: bytes, request_ms: int, signature: bytes, after: int
    ) -> tuple[bytes, list[ProvedReading]]:
        """See `NodeApi.own_readings`."""
        read_service = self._require_own_records()
        return read_service.institution, await asyncio.to_thread(
            read_service.lines, patient, key, request_ms, signature, after
        )

    async def discovery_call(self, question: SignedLookup, body: bytes) -> bytes:
        """See `NodeApi.discovery_call`."""
        if self._exchange is None:
            raise Refused("patients.disabled")
        return await self._exchange.call(question, body)

    async def log_disclosure(self, disclosure: Disclosure, patients: list[bytes], signed: Signed) -> int:
        """See `NodeApi.log_disclosure`."""
        return await self._disclosure_calls.run(
            self._require_patient_data().log, disclosure, patients, signed
        )

    async def patient_data(
        self,
        patient: bytes,
        part: Part,
        after: int,
        ephemeral: bytes,
        signed: Signed,
        selector: bytes | None = None,
    ) -> PageValue:
        """See `NodeApi.patient_data`."""
        page = self._require_patient_data().page
        return await self._patient_data_calls.run(page, patient, part, after, ephemeral, signed, selector)

    async def deposit(self, sealed: bytes, signed: Signed) -> bool:
        """See `NodeApi.deposit`."""
        return await self._patient_data_calls.run(self._require_patient_data().deposit, sealed, signed)

    async def patient_call(self, sealed: bytes) -> bytes:
        """See `NodeApi.patient_call`."""
        return await self._application_calls.run(self._require_patient_data().call, sealed)

    async def patient_secrets(self, sealed: bytes) -> bytes:
        """See `NodeApi.patient_secrets`."""
        return await self._disclosure_calls.run(self._require_patient_data().secrets, sealed)

    async def deposited(self, sealed: bytes) -> bytes | None:
        """See `NodeApi.deposited`."""
        return await self._patient_data_calls.run(self._require_patient_data().deposited, sealed)

    async def patient_request(self, method: str, request: SignedRequest) -> object:
        """See `NodeApi.patient_request`."""
        if self._patient_requests is None:
            raise Refused("readings.not_yours")
        return await self._patient_request_calls.run(self._patient_requests.answer, method, request)

    async def gateway_clients(self) -> Sequence[object]:
        """See `NodeApi.gateway_clients`."""
        return await self._registration_calls.run(lambda: list_clients(self._open_database()))

    async def gateway_staff(self) -> Sequence[object]:
        """See `NodeApi.gateway_staff`."""
        return await self._registration_calls.run(lambda: list_staff(self._open_database()))

    async def require_visitor_role(self, practitioner: bytes, key: bytes, employer: bytes) -> None:
        """See `NodeApi.require_visitor_role`."""
        if self._release_check is not None:
            await self._release_check.require_reader(practitioner, key, employer)

    async def staff_access(self, practitioner: bytes, key: bytes) -> Access:
        """See `NodeApi.staff_access`."""
        return UNLIMITED if self._employer is None else await self._employer.access(practitioner, key)

    async def unassigned_staff(self) -> Sequence[object]:
        """See `NodeApi.unassigned_staff`."""
        return [] if self._employer is None else await self._employer.unassigned()

    def _open_database(self) -> Database:
        """Return the institution's database. This blocks."""
        if self._database is None:
            raise Refused("config.missing", "this node has no institution's wallet, so it has no database")
        return self._database()

    def _require_patient_data(self) -> PatientDataService:
        if self._patient_data is None:
            raise Refused("readings.not_yours")
        return self._patient_data

    def _require_own_records(self) -> LocalReadService:
        if self._own_records is None:
            raise Refused("readings.not_yours")
        return self._own_records

    async def exposed_patients(
        self, institution: bytes, until_ms: int, after: bytes
    ) -> tuple[list[bytes], bytes | None]:
        """See `NodeApi.exposed_patients`."""
        return await asyncio.to_thread(exposed_page, self._store, institution, until_ms, after)

    async def staff_names(self, request: StaffNamesRequest) -> SignedNames:
        """See `NodeApi.staff_names`."""
        if self._staff is None:
            raise Refused("staff.none")
        return await self._staff_calls.run(self._staff.names, request)

    def status(self) -> dict[str, Any]:
        """See `NodeApi.status`."""
        return self._status.status()

    def tip_status(self) -> dict[str, Any]:
        """See `NodeApi.tip_status`."""
        return self._status.tip_status()

    def healthy(self) -> tuple[bool, str]:
        """Return whether the node is serving and following the chain. See `NodeApi.healthy`."""
        return self._status.healthy()

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        """See `NodeApi.submit`."""
        return await self._submissions.submit(transactions)

    async def wait(self, transaction: bytes, timeout_s: float, certified: bool) -> Committed:
        """See `NodeApi.wait`."""
        return await self._submissions.wait(transaction, timeout_s, certified)

    async def newest(self, nonce: bytes) -> list[bytes]:
        """See `NodeApi.newest`."""
        return await self._custody.witnesses(nonce)

    async def settle(self, transactions: Sequence[bytes], timeout_s: float) -> list[SubmitOutcome]:
        """See `NodeApi.settle`."""
        return await self._submissions.settle(transactions, timeout_s)

    async def transaction(self, transaction: bytes) -> Committed:
        """See `NodeApi.transaction`."""
        return await self._submissions.transaction(transaction)

    async def block(self, height: int) -> StoredBlock:
        """See `NodeApi.block`."""
        return await asyncio.to_thread(self._stored_block, height)

    async def height_of(self, block_hash: bytes) -> int | None:
        """See `NodeApi.height_of`."""
        return await asyncio.to_thread(self._store.height_of, block_hash)

    async def history(self, since_ms: int) -> list[dict[str, Any]]:
        """See `NodeApi.history`."""
        return await asyncio.to_thread(points_of, self._status.history.since(since_ms))

    async def local_reads(self, since_ms: int, after: int) -> ReadsPage:
        """See `NodeApi.local_reads`."""
        return await asyncio.to_thread(self._require_own_records().log.page, since_ms, after)

    async def committed_states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """See `NodeApi.committed_states`."""
        state = self._store.state_at(self._store.tip.height)
        return await asyncio.to_thread(state.get_all, keys), state.height

    async def states(self, keys: Sequence[bytes]) -> tuple[list[bytes | None], int]:
        """See `NodeApi.states`."""
        state = self._store.certified_state

        def read() -> list[bytes | None]:
            entries = zip(keys, map(self._store.cached_certified, keys), strict=True)
            known = {key: entry[0] for key, entry in entries if entry and entry[1] == state.height}
            if unknown_keys := [key for key in keys if key not in known]:
                known.update(zip(unknown_keys, state.get_all(unknown_keys), strict=True))
            return [known[key] for key in keys]

        return await asyncio.to_thread(read), state.height

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """See `NodeApi.state`."""
        await asyncio.sleep(0)  # A series of cached reads must not starve other tasks.
        return self._store.cached_certified(key) or await self._state_reads.get(key)

    async def require_understood(self, key: bytes) -> None:
        """See `NodeApi.require_understood`."""
        store = self._store
        await asyncio.to_thread(lambda: require_understood(store.certified_state, store.tip.time_ms, key))

    async def state_receipt(self, key: bytes, height: int | None, since: int | None = None) -> bytes:
        """See `NodeApi.state_receipt`."""
        return await asyncio.to_thread(self._receipts.state, key, height, since)

    async def verdict_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """See `NodeApi.verdict_receipt`."""
        return await asyncio.to_thread(self._receipts.verdict, transaction, since)

    async def transaction_receipt(self, transaction: bytes, since: int | None = None) -> bytes:
        """See `NodeApi.transaction_receipt`."""
        return await asyncio.to_thread(self._receipts.transaction, transaction, since)

    async def extend_receipt(self, receipt: bytes, to_height: int | None, since: int | None = None) -> bytes:
        """See `NodeApi.extend_receipt`."""
        return await asyncio.to_thread(self._receipts.extend, receipt, to_height, since)

    async def events(
        self, after: Cursor, limit: int, kinds: frozenset[str] | None, subject: bytes | None
    ) -> list[EventAt]:
        """See `NodeApi.events`."""
        events: list[EventAt] = []
        position: Cursor | None = after
        while position is not None and len(events) < limit:
            page, position = await self._page(position, kinds, subject, limit - len(events))
            events += page
        return events

    async def institutions(self) -> list[bytes]:
        """See `NodeApi.institutions`."""
        return await asyncio.to_thread(institutions_in, self._store)

    async def subscribe(
        self, after: Cursor, kinds: frozenset[str] | None, subject: bytes | None
    ) -> AsyncIterator[EventAt]:
        """See `NodeApi.subscribe`."""
        while True:
            next_block = self._waiters.next_block
            tip_end = Cursor(self._store.tip.height, EVENT_INDEX_LAST)
            page, position = await self._page(after, kinds, subject, STREAM_PAGE, is_stream=True)
            for event_at in page:
                yield event_at
            after = position or max(after, tip_end, *(event_at.cursor for event_at in page[-1:]))
            if position is None and not page:
                if self._waiters.closed is not None:
                    return
                await next_block.wait()

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        """See `NodeApi.put_envelopes`."""
        return await self._vault_calls.run(self._put_envelopes, list(envelopes))

    async def get_envelope(self, digest: bytes) -> bytes:
        """See `NodeApi.get_envelope`."""
        envelope = await self._vault_calls.run(self._custody.vault.get, digest)
        if envelope is None:
            raise Refused("vault.unknown", digest.hex())
        return envelope

    async def deposit_share(self, parcel: bytes, *more_parcels: bytes) -> None:
        """See `NodeApi.deposit_share`."""
        await asyncio.to_thread(self._require_custodian().deposit, parcel, *more_parcels)

    async def deposit_conditions(self, consent: bytes, sealed: bytes) -> None:
        """See `NodeApi.deposit_conditions`."""
        await asyncio.to_thread(self._require_custodian().check_conditions, consent, sealed)
        await self.put_envelopes([sealed])

    async def release(
        self,
        transaction: bytes,
        operation: int,
        signature: bytes,
        start: int = 0,
        envelope_bytes_max: int = ENVELOPE_BYTES_MAX,
        proofs: bool = True,
        only: ReleaseFilter | None = None,
    ) -> Released:
        """See `NodeApi.release`."""
        try:
            release = await self._release(
                transaction, operation, signature, start, envelope_bytes_max, proofs, only
            )
        except Refused as refusal:
            self._custody.released(refusal.code)
            raise
        self._custody.released("ok")
        return release

    async def release_file(
        self, transaction: bytes, operation: int, signature: bytes, record: bytes
    ) -> ReleasedFile:
        """See `Custodian.release_file`."""
        try:
            custodian = await self._synced_custodian(transaction, operation)
            released_file = await self._vault_calls.run(
                custodian.release_file, transaction, operation, signature, record
            )
        except Refused as refusal:
            self._custody.released(refusal.code)
            raise
        self._custody.released("ok")
        return released_file

    async def release_piece(
        self, transaction: bytes, operation: int, signature: bytes, record: bytes, start: int, bytes_max: int
    ) -> ReleasedPiece:
        """See `NodeApi.release_piece`."""
        released_file = await self.release_file(transaction, operation, signature, record)
        end = min(start + bytes_max, released_file.size)
        chunks = part_of(self._custody.vault, released_file.envelope, start, end)
        return ReleasedPiece(
            released_file.sealed_partials, released_file.size, await self._vault_calls.run(b"".join, chunks)
        )

    async def dependencies(self, institution: bytes) -> Dependencies | None:
        """See `NodeApi.dependencies`."""
        return await self._custody.dependencies.poll(institution)

    async def durability(self, records: Sequence[bytes]) -> list[RecordDurability]:
        """See `NodeApi.durability`."""
        return await self._custody.durability.of(records)

    async def accounting(
        self, transaction: bytes, operation: int, signature: bytes, after: Cursor, limit: int
    ) -> AccountingPage:
        """See `NodeApi.accounting`."""
        return await asyncio.to_thread(self._accountant.page, transaction, operation, signature, after, limit)

    async def _release(
        self,
        transaction_id: bytes,
        operation_index: int,
        signature: bytes,
        start: int,
        envelope_bytes_max: int,
        proofs: bool,
        only: ReleaseFilter | None,
    ) -> Released:
        custodian = await self._synced_custodian(transaction_id, operation_index)
        return await self._vault_calls.run(
            custodian.release,
            transaction_id,
            operation_index,
            signature,
            start,
            envelope_bytes_max,
            proofs,
            only,
        )

    async def _synced_custodian(self, transaction_id: bytes, operation_index: int) -> Custodian:
        """Return the custodian once this node has certified the decision, checked the reader's roles, and confirmed
        that it has every block.
        """
        custodian = self._require_custodian()
        try:
            # The reader's node may be a moment ahead of this one.
            await self.wait(transaction_id, RELEASE_WAIT_S, certified=True)
        except Refused as refusal:
            if refusal.code != "rpc.timeout":
                raise
            raise Refused(
                "custodian.no_decision", f"the decision was not certified here within {RELEASE_WAIT_S:g} s"
            ) from None
        if self._release_check is not None:
            await self._release_check.require(transaction_id, operation_index)
        if self._restrictions is not None:
            await self._restrictions.check_release(transaction_id, operation_index)
        await self._custody.confirm()
        return custodian

    async def _page(
        self,
        after: Cursor,
        kinds: frozenset[str] | None,
        subject: bytes | None,
        size: int,
        *,
        is_stream: bool = False,
    ) -> tuple[list[EventAt], Cursor | None]:
        """Read a page of matching events, and return the cursor for the next page, or None at the tip.

        A client that is near the tip is served from memory, without a thread.
        """
        start = Place(after.height, max(-1, min(after.index, EVENT_INDEX_LAST)))
        limit, store = min(size, EVENTS_PAGE), self._store
        await asyncio.sleep(0)  # A series of cached pages must not starve other tasks.
        if not store.may_have_events(start):
            return [], None
        # Every block wakes all streams, so their reads must not queue ahead of queries.
        in_thread = asyncio.to_thread if is_stream or subject is None else self._subject_reads.run
        cached_rows = store.cached_events(start, limit) if subject is None else None
        rows: list[tuple[Place, Event]]
        if kinds is not None and (cached_rows is None or len(cached_rows) == limit):
            rows, end = await in_thread(partial(find_events, store, Query(kinds, subject), start, limit))
        else:
            read = store.events if subject is None else partial(store.events_of, subject)
            rows = await in_thread(partial(read, start, limit)) if cached_rows is None else cached_rows
            end = rows[-1][0] if len(rows) == limit else None
        events = [
            EventAt(Cursor(position.height, position.index), event)
            for position, event in rows
            if kinds is None or event.kind in kinds
        ]
        return events, None if end is None else Cursor(end.height, end.index)

    # Blocking helpers

    def _stored_block(self, height: int) -> StoredBlock:
        return StoredBlock(
            self._store.block(height), self._store.certificate(height), self._store.transactions(height).ids
        )

    def _put_envelopes(self, envelopes: list[bytes]) -> list[bytes]:
        digest_pairs = [(digest_of_sealed(envelope), envelope) for envelope in envelopes]
        self._custody.vault.put_many(digest_pairs)
        return [digest for digest, _ in digest_pairs]

    def _require_custodian(self) -> Custodian:
        if self._custody.custodian is None:
            raise Refused("custodian.disabled")
        return self._custody.custodian
