"""Capture the events of an EPCIS document in the institution's database and on the ledger.

    async with InventoryDatabase(database) as inventory_db:
        for outcome in await capture(session, inventory_db, raw):
            print(outcome.event.number, outcome.refusal or "recorded")

Each event is atomic, and an invalid document is rejected entirely. Consecutive events share one transaction. A dry
run first filters out those that the ledger would reject, because a rejected transaction stays on the chain
permanently.

Each signed transaction is saved before it is sent. `finish` or the next capture resumes it after an interruption.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections import deque
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from datetime import date
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.contract import version_2, version_3
from consilium.applications.supply.contract.packs import MORE_THAN_THERE
from consilium.applications.supply.database import excursions, stock
from consilium.applications.supply.database.records import PendingPrivateData, PendingTransaction
from consilium.applications.supply.database.store import DatabaseOutbox, InventoryDatabase
from consilium.applications.supply.errors import REPEATED_EVENT
from consilium.applications.supply.formats import documents, logger_files, supplier_files
from consilium.applications.supply.formats.event_bodies import EventBody
from consilium.applications.supply.formats.logger_files import LoggerOptions
from consilium.applications.supply.model import gs1_keys, packing_lists, serial_lookup
from consilium.applications.supply.model.events import (
    Commissioning,
    ErrorDeclaration,
    Event,
    Hold,
    Recall,
    Receiving,
    Shipping,
    SupplierShipment,
    Transformation,
    VoidShipping,
)
from consilium.applications.supply.model.temperatures import SENSOR_FAILED
from consilium.applications.supply.model.transfers import Move, PendingOperation, merge_operations, operations
from consilium.applications.supply.workflows import arrivals, cancelled_shipments
from consilium.applications.supply.workflows.event_inputs import Facts, MissingInformation, ReportedEvent
from consilium.applications.supply.workflows.event_rules import EventEffects, decide
from consilium.applications.supply.workflows.serial_publishing import prepare_pages
from consilium.client import (
    CertifiedState,
    Outbox,
    RefusedByLedger,
    RpcClient,
    Session,
    contract_version,
    deliver,
    letter_digest,
    private_data,
    read_given,
    registry,
    rehearse,
    slices,
)
from consilium.formats import dates, strict
from consilium.ledger.api import Operation, Refused, open_transaction

BATCH_EVENTS_MAX: Final = 512
"""The maximum number of events in one transaction. Most of their operations are merged."""
BATCH_GOODS_MAX: Final = 1_000_000
"""The number of goods after which the files that were read so far are recorded, to limit memory."""
TOO_LARGE_CODES: Final = ("codec.oversized", "transaction.too_heavy")
UNBATCHED_EVENTS: Final = (ErrorDeclaration, Hold, Recall, Transformation, VoidShipping)
"""Events that get their own transaction, because they undo other events or change what is allowed."""
NOT_INCOMING_CODES: Final = (contract.NOT_IN_SHIPMENT.code, MORE_THAN_THERE.code)
PRIVATE_DATA_KINDS: Final = {"page": contract.PAGE_LETTER, "shipment": contract.SHIPMENT_LETTER}

_REGISTRY_BY_VERSION: Final = {
    supply_contract.version: registry.Registry((*registry.CONTRACTS, supply_contract))
    for supply_contract in (contract.CONTRACT, version_2.CONTRACT, version_3.CONTRACT)
}


class Outcome(NamedTuple):
    """The result of one event. `is_known` means that it was recorded earlier or belongs to another institution.

    `unreadable` says why each of the event's temperatures could not be understood, if its goods need them.
    """

    event: Event | ErrorDeclaration
    refusal: Refused | None = None
    is_known: bool = False
    unreadable: tuple[str, ...] = ()


class ParsedDocument(NamedTuple):
    """An EPCIS document that has been read and validated."""

    events: Sequence[Event | ErrorDeclaration]
    digest: bytes
    bodies: Sequence[EventBody]
    names: Mapping[str, str]

    @property
    def reported(self) -> list[ReportedEvent]:
        """The events with their bodies."""
        return [
            ReportedEvent(event, self.digest, body)
            for event, body in zip(self.events, self.bodies, strict=True)
        ]

    @property
    def size(self) -> int:
        """The number of events and of the goods that they name."""
        events = (event.event if isinstance(event, ErrorDeclaration) else event for event in self.events)
        return sum(1 + len(event.items) + len(event.amounts) + len(event.contents) for event in events)


def parse(raw: bytes, by_count: bool = False) -> ParsedDocument:
    """Read and validate an EPCIS document. This call blocks. Raises NotValid (`supply.bad_document`) and Refused
    `bundle.*`.
    """
    contents = documents.read_contents(raw)
    events = [
        msgspec.structs.replace(event, by_count=by_count) if isinstance(event, Commissioning) else event
        for event in contents.events
    ]
    return ParsedDocument(events, hashlib.sha256(raw).digest(), contents.bodies, contents.names)


async def capture(
    session: Session,
    inventory_db: InventoryDatabase,
    document: bytes,
    other_nodes: Sequence[RpcClient] = (),
    *,
    by_count: bool = False,
) -> list[Outcome]:
    """Record the events of an EPCIS document, and return the outcome of each.

    Args:
        other_nodes: Further nodes to fetch lists from if the session's node lacks them.
        by_count: Track newly commissioned packs by quantity until they are sold.

    Raises:
        NotValid: `supply.bad_document` if the document is invalid. Nothing is recorded.
        Refused: `rpc.*` if a response was lost. Capture the same document again to resume.
    """
    return await Recorder(session, inventory_db, other_nodes).capture(document, by_count=by_count)


class Recorder:
    """Batches concurrent captures: events that arrive during one transaction are submitted in the next."""

    def __init__(
        self, session: Session, inventory_db: InventoryDatabase, other_nodes: Sequence[RpcClient] = ()
    ) -> None:
        self.session = session
        self.inventory_db = inventory_db
        self._other_nodes = other_nodes
        self._queue: deque[tuple[ReportedEvent, asyncio.Future[Outcome]]] = deque()
        self._worker: asyncio.Task[None] | None = None

    async def capture(self, document: bytes, *, by_count: bool = False) -> list[Outcome]:
        """Record the events of an EPCIS document. Raises the same errors as the module's `capture`."""
        (parsed_document,) = await self._combine_supplier_events(
            [await asyncio.to_thread(parse, document, by_count)]
        )
        return await self._record_document(parsed_document)

    async def capture_parsed(
        self, document: ParsedDocument, *, all_or_none: bool
    ) -> tuple[list[Outcome], bool]:
        """Record a parsed document. Return the outcomes, and whether they are only those of a dry run.

        With `all_or_none`, nothing is recorded unless a dry run accepts every event. The ledger cannot undo a
        transaction, so if its state changes after the dry run, one event can still fail while others are recorded.
        """
        (document,) = await self._combine_supplier_events([document])
        if all_or_none and len(document.events) > 1:
            outcomes = await _DryRun(self.session, self.inventory_db, self._other_nodes).run(
                document.reported
            )
            if any(outcome.refusal and outcome.refusal.code != REPEATED_EVENT.code for outcome in outcomes):
                _note_remedies(outcomes)
                return outcomes, True
        return await self._record_document(document), False

    async def capture_files(
        self, paths: Iterable[Path], *, by_count: bool = False, logger: LoggerOptions | None = None
    ) -> AsyncIterator[tuple[Path, list[Outcome]]]:
        """Record files in order, and yield the outcomes of each. A supplier's delivery may span several files.

        With `logger`, each file is a temperature logger's CSV.

        If a file is invalid, those before it are recorded. Raises the errors of `capture`, with the file's name.
        """
        remaining_paths = deque(paths)
        while remaining_paths:
            group: list[tuple[Path, ParsedDocument]] = []
            refusal: Refused | None = None
            goods_count = 0
            try:
                while remaining_paths and goods_count < BATCH_GOODS_MAX:
                    path = remaining_paths.popleft()
                    raw = await asyncio.to_thread(read_given, path, documents.DOCUMENT_BYTES_MAX)
                    with documents.errors_with_path(path):
                        if logger is not None:
                            raw = await asyncio.to_thread(logger_files.as_document, raw, logger)
                        group.append((path, await asyncio.to_thread(parse, raw, by_count)))
                    goods_count += group[-1][1].size
            except Refused as error:
                refusal = error
            combined_documents = await self._combine_supplier_events([document for _, document in group])
            for (path, _), document in zip(group, combined_documents, strict=True):
                yield path, await self._record_document(document)
            if refusal is not None:
                raise refusal

    async def _record_document(self, document: ParsedDocument) -> list[Outcome]:
        outcomes = await self.record(document.reported)
        if any(outcome.refusal is None for outcome in outcomes):
            await self.inventory_db.set_names(document.names, replace=False)
        today = dates.day_of(self.session.clock_ms)
        for outcome in outcomes:
            if (
                outcome.refusal is None
                and not outcome.is_known
                and not isinstance(outcome.event, ErrorDeclaration)
            ):
                _note_gaps(outcome.event, today)
        _note_remedies(outcomes)
        return outcomes

    async def _combine_supplier_events(self, parsed_documents: list[ParsedDocument]) -> list[ParsedDocument]:
        """Return the documents with the shipments from suppliers outside the network converted to
        `SupplierShipment`.
        """
        members: dict[str, bytes | None] = {}
        own_id, events = (
            self.session.identity,
            [event for document in parsed_documents for event in document.events],
        )

        async def look_up(glns: Iterable[str]) -> None:
            for gln in set(glns) - members.keys() - {""}:
                members[gln] = await _member_at(self.session, self.inventory_db, gln)

        shipments = [event for event in events if isinstance(event, Shipping)]
        await look_up(shipment.place for shipment in shipments)
        shipments = [shipment for shipment in shipments if members.get(shipment.place) is None]
        await look_up(gln for shipment in shipments for gln in (shipment.sender, shipment.receiver))
        if not any(supplier_files.is_inbound(shipment, members, own_id) for shipment in shipments):
            return parsed_documents
        await look_up(
            (event.event if isinstance(event, ErrorDeclaration) else event).place for event in events
        )
        events_per_file = await asyncio.to_thread(
            supplier_files.combined_files, [document.events for document in parsed_documents], members, own_id
        )
        return [
            document._replace(events=file_events)
            for document, file_events in zip(parsed_documents, events_per_file, strict=True)
        ]

    async def record(self, reported_events: Sequence[ReportedEvent]) -> list[Outcome]:
        """Record events in order. Raises the same errors as `capture`."""
        loop = asyncio.get_running_loop()
        futures: list[asyncio.Future[Outcome]] = [loop.create_future() for _ in reported_events]
        self._queue.extend(zip(reported_events, futures, strict=True))
        if self._worker is None or self._worker.done():
            self._worker = asyncio.create_task(self._process_queue())
        return await asyncio.gather(*futures)

    async def _process_queue(self) -> None:
        batch_size = BATCH_EVENTS_MAX
        while self._queue:
            batch = list(islice(self._queue, batch_size))
            try:
                outcomes, batch_size = await self._record_batch(
                    [reported for reported, _ in batch], batch_size
                )
            except Exception as error:  # noqa: BLE001 - waiting callers get the error and may retry
                for _, future in self._queue:
                    if not future.done():
                        future.set_exception(error)
                self._queue.clear()
                return
            for outcome in outcomes:
                _, future = self._queue.popleft()
                if not future.done():  # the caller may have cancelled
                    future.set_result(outcome)

    async def _record_batch(
        self, reported_events: Sequence[ReportedEvent], batch_size: int
    ) -> tuple[list[Outcome], int]:
        """Record a batch from the start of `reported_events`. Return its outcomes and the size of the next batch to
        try.
        """
        refusal: Refused
        try:
            await finish(self.session, self.inventory_db, self._other_nodes)
            outcomes = await _EventBatch(self.session, self.inventory_db, self._other_nodes).record(
                reported_events
            )
            await finish(self.session, self.inventory_db, self._other_nodes)
            return outcomes, BATCH_EVENTS_MAX
        except RefusedByLedger as ledger_error:  # the state changed after the dry run
            refusal, batch_size = ledger_error, 1
        except Refused as size_error:
            if size_error.code not in TOO_LARGE_CODES:
                raise
            refusal, batch_size = size_error, max(1, len(reported_events) // 2)
        return ([Outcome(reported_events[0].event, refusal)] if len(reported_events) == 1 else []), batch_size


async def finish(
    session: Session, inventory_db: InventoryDatabase, other_nodes: Sequence[RpcClient] = ()
) -> None:
    """Resume the pending transaction, if any, and upload the packing lists and serial number lists that the nodes still
    lack.

    Raises Refused `supply.anothers_book`.
    """
    await inventory_db.require_owner(session.identity)
    outbox, pending_transaction = (
        Outbox[PendingTransaction](session, DatabaseOutbox(inventory_db)),
        await inventory_db.pending_transaction(),
    )
    if pending_transaction is not None and await outbox.resume(pending_transaction) is not None:
        await outbox.complete()  # The private data has its own table, from which it is delivered below.
    undelivered = await inventory_db.letters()
    await asyncio.gather(
        *(
            _deliver_private_data(session, inventory_db, private_item, other_nodes)
            for private_item in undelivered
        )
    )


async def _deliver_private_data(
    session: Session,
    inventory_db: InventoryDatabase,
    pending_data: PendingPrivateData,
    other_nodes: Sequence[RpcClient],
) -> None:
    await deliver(
        session, other_nodes, PRIVATE_DATA_KINDS[pending_data.kind], pending_data.place, pending_data.text
    )
    await inventory_db.mark_delivered(pending_data)


def _note_faults(event: Event) -> tuple[str, ...]:
    """Tell the user about an event's unusable temperatures. Return those that were not understood, with their times."""
    faults = [
        f"{dates.format_instant(reading.end_ms, timespec='seconds')}: {reading.fault}"
        for reading in event.readings
        if reading.fault
    ]
    if faults:
        strict.note(
            f"Event {event.number} leaves the temperature of its goods unknown. Unusable readings: {len(faults)}. "
            f"The first is at {faults[0]}."
        )
    return tuple(fault for fault in faults if not fault.endswith(SENSOR_FAILED))


async def _member_at(session: Session, inventory_db: InventoryDatabase, gln: str) -> bytes | None:
    """Return the institution that the GLN is mapped to, or else the owner of its company prefix, or None."""
    partner_id = await inventory_db.partner(gln)
    manufacturer = None if partner_id else await serial_lookup.manufacturer_of(session, gln)
    return partner_id or (manufacturer.who if manufacturer else None)


class _EventBatch:
    """Builds and submits one transaction for several events."""

    def __init__(
        self, session: Session, inventory_db: InventoryDatabase, other_nodes: Sequence[RpcClient]
    ) -> None:
        self._session = session
        self._inventory_db = inventory_db
        self._facts = Facts(session.identity, 0)
        self._other_nodes = other_nodes
        self._operations: list[PendingOperation] = []
        self._state = CertifiedState(session.rpc)
        self._has_removed_cancelled = False
        self._version = 0

    async def record(self, reported_events: Sequence[ReportedEvent]) -> list[Outcome]:
        """Record as many leading events as can share a transaction, and return their outcomes."""
        outcomes: list[Outcome] = []
        async with self._inventory_db.changing():
            if await self._inventory_db.pending_transaction() is not None:  # another process submitted first
                return outcomes
            self._facts.time_ms = await self._session.tip_ms()
            for reported in reported_events:
                is_unbatched = isinstance(reported.event, UNBATCHED_EVENTS)
                if is_unbatched and self._operations:
                    break
                outcomes.append(await self._try_event_with_readings(reported))
                if is_unbatched and self._operations:
                    break
            if self._operations:
                await self._submit()
        return outcomes

    async def _try_event_with_readings(self, reported_event: ReportedEvent) -> Outcome:
        """Try an event, and check its temperatures separately, so that they count even if the event is rejected.

        The check before the event stops a shipment of exposed goods. The one after it finds the goods that it added.
        """
        event = reported_event.event
        if isinstance(event, ErrorDeclaration) or not event.readings:
            return await self._try_event(reported_event)
        unreadable = _note_faults(event)
        if not excursions.names_goods(event):
            strict.note(
                "Temperatures were not checked, because their event names only a location. Pack the goods into the "
                "refrigerator's identifier, and name that identifier in the event's epcList."
            )
            return await self._try_event(reported_event)
        check = partial(excursions.check_readings, event=event)
        if not self._facts.has_looked:
            await self._look_up(MissingInformation("arrivals", ""))
        was_checked = await self._inventory_db.try_change(check)
        outcome = await self._try_event(reported_event)
        if not (await self._inventory_db.try_change(check) or was_checked):
            strict.note(
                "Temperatures were not checked, because their event names no known goods with storage conditions. "
                "Set them with `consilium supply storage`, and capture the file again."
            )
            return outcome
        if await self._inventory_db.ask(partial(excursions.is_reported_by, event=event)):
            strict.note(
                "A temperature was out of range, so its goods are blocked. See `consilium supply excursions`."
            )
        return outcome._replace(unreadable=unreadable)

    async def _try_event(self, reported_event: ReportedEvent) -> Outcome:
        try:
            effects = await self._decide(reported_event)
            await self._dry_run(effects)
        except Refused as refusal:
            if not isinstance(refusal, RefusedByLedger) and not _is_rejection(refusal):
                raise
            await self._inventory_db.undo_last_change()
            is_stale = isinstance(reported_event.event, Receiving) and refusal.code in NOT_INCOMING_CODES
            if (
                is_stale and not self._has_removed_cancelled
            ):  # the shipment may have been cancelled and sent again
                self._has_removed_cancelled = True
                await cancelled_shipments.remove_cancelled(self._session, self._inventory_db)
                self._facts.has_looked = False
                return await self._try_event(reported_event)
            return Outcome(reported_event.event, refusal)
        self._operations += effects.operations
        return Outcome(reported_event.event, is_known=effects.is_known)

    async def _decide(self, reported_event: ReportedEvent) -> EventEffects:
        facts = self._facts
        while True:  # each round looks up one more missing fact
            try:
                return await self._inventory_db.try_change(lambda store: decide(store, reported_event, facts))
            except stock.LookupNeeded as lookup:
                match = await serial_lookup.find_any(self._session, lookup.packs, self._other_nodes)
                facts.listed.update([match] if match else dict.fromkeys(lookup.packs).items())
            except MissingInformation as missing:
                await self._look_up(missing)

    async def _look_up(self, missing: MissingInformation) -> None:
        facts, gtin_or_gln = self._facts, missing.name
        match missing.kind:
            case "arrivals":
                await arrivals.fetch_new(self._session, self._inventory_db, self._other_nodes)
                facts.has_looked = True
            case "firms":
                facts.firms[gtin_or_gln] = await serial_lookup.manufacturer_of(self._session, gtin_or_gln)
            case "places":
                facts.places[gtin_or_gln] = await _member_at(self._session, self._inventory_db, gtin_or_gln)

    async def _dry_run(self, effects: EventEffects) -> None:
        """Dry-run an event's operations. Raises RefusedByLedger if the ledger would reject them."""
        for pending_operations, keeps_changes in ((effects.checks, False), (effects.operations, True)):
            ledger_operations = [
                operation
                for pending_operation in pending_operations
                for operation in self._dry_run_operations(pending_operation)
            ]
            if ledger_operations:
                changes = await rehearse(
                    self._session,
                    await self._contract_registry(pending_operations),
                    ledger_operations,
                    self._state,
                    self._facts.time_ms,
                )
                if keeps_changes:
                    self._state = self._state.after(changes)

    async def _contract_registry(self, pending_operations: Sequence[PendingOperation]) -> registry.Registry:
        """Return the contract registry that the network uses.

        The contract versions differ only in commissioning and recalls, so the version is queried only for those.
        """
        if not self._version and any(
            isinstance(pending, contract.Make | contract.Recall) for pending in pending_operations
        ):
            self._version = await contract_version(self._session, "supply", self._facts.time_ms)
        return _REGISTRY_BY_VERSION.get(self._version, _REGISTRY_BY_VERSION[contract.CONTRACT.version])

    def _dry_run_operations(self, pending_operation: PendingOperation) -> list[Operation]:
        """Return the ledger operations with which to dry-run one pending operation. A shipment gets a temporary id,
        because shipments are merged later.
        """
        shipments = self._facts.shipments
        if isinstance(pending_operation, Move) and pending_operation.kind == "send":
            temporary_id = new_id()
            return operations(
                pending_operation._replace(of=(temporary_id,)),
                {temporary_id: shipments[pending_operation.of[0]]},  # type: ignore[index]
            )
        return operations(pending_operation, shipments)

    async def _submit(self) -> None:
        pending_lists = [
            pending_list
            for shipment_id in self._outgoing_shipment_ids()
            for pending_list in [await self._encrypt_packing_list(shipment_id)]
        ]
        page_operations, pending_pages = await prepare_pages(self._session, self._inventory_db, self._facts)
        pending_operations = [*page_operations, *merge_operations(self._operations)]
        ledger_operations = [
            operation
            for pending_operation in pending_operations
            for operation in operations(pending_operation, self._facts.shipments)
        ]
        if len(slices(ledger_operations, may_be_countersigned=False)) > 1:
            raise Refused("codec.oversized", f"{len(ledger_operations)} operations")
        outbox = Outbox[PendingTransaction](
            self._session, DatabaseOutbox(self._inventory_db, [*pending_lists, *pending_pages])
        )
        await outbox.submit(
            ledger_operations,
            lambda raw: PendingTransaction(open_transaction(raw, self._session.chain_id).id, raw),
        )
        await outbox.complete()

    def _outgoing_shipment_ids(self) -> list[bytes]:
        shipment_ids = [
            pending_operation.of[0]
            for pending_operation in self._operations
            if isinstance(pending_operation, Move) and pending_operation.kind == "send"
        ]
        return [shipment_id for shipment_id in dict.fromkeys(shipment_ids) if isinstance(shipment_id, bytes)]

    async def _encrypt_packing_list(self, shipment_id: bytes) -> PendingPrivateData:
        """Build and encrypt a shipment's packing list, and store its digest for the ledger."""
        outgoing_shipment = self._facts.shipments[shipment_id]
        packing_list = await self._inventory_db.ask(
            lambda store: arrivals.build_packing_list(store, shipment_id, outgoing_shipment)
        )
        receiver = await self._session.identity_of(outgoing_shipment.to)
        ciphertext = packing_lists.seal(packing_list, receiver.encryption_key)
        if (
            len(ciphertext) > private_data.LETTER_BYTES_MAX
            or len(packing_list.cases) > packing_lists.CASES_MAX
        ):
            raise Refused(
                "codec.oversized",
                f"the packing list: {len(ciphertext)} bytes, {len(packing_list.cases)} cases",
            )
        outgoing_shipment.text = letter_digest(ciphertext)
        return PendingPrivateData(shipment_id, "shipment", ciphertext)


class _DryRun(_EventBatch):
    """Tries all events of a document in order, and then discards their changes."""

    async def run(self, reported_events: Sequence[ReportedEvent]) -> list[Outcome]:
        """Return the outcome that each event would have."""
        outcomes = []
        await finish(self._session, self._inventory_db, self._other_nodes)
        async with self._inventory_db.changing(discard=True):
            self._facts.time_ms = await self._session.tip_ms()
            for reported_event in reported_events:
                self._operations.clear()
                self._facts.shipments.clear()
                outcomes.append(await self._try_event(reported_event))
                for shipment_id in self._outgoing_shipment_ids():  # A later event can cancel the shipment.
                    outgoing = self._facts.shipments[shipment_id]
                    await self._inventory_db.ask(
                        partial(arrivals.build_packing_list, shipment=shipment_id, outgoing=outgoing)
                    )
        return outcomes

    def _dry_run_operations(self, pending_operation: PendingOperation) -> list[Operation]:
        return operations(pending_operation, self._facts.shipments)


def _note_remedies(outcomes: Iterable[Outcome]) -> None:
    """Add a note that tells the user how to fix each rejection that has a well-known cause."""
    for outcome in outcomes:
        if (
            isinstance(outcome.event, Shipping)
            and outcome.refusal
            and outcome.refusal.detail == outcome.event.receiver
        ):
            strict.note(
                f"If the GLN {outcome.event.receiver} is yours or a member's, map it with `consilium supply introduce`."
            )
        elif outcome.refusal and outcome.refusal.code == contract.NOT_ACCREDITED.code:
            strict.note(
                "If a supplier outside the network commissioned these goods, capture this file in one command "
                "with the file that ships them to you."
            )


def _note_gaps(event: Event, today: date) -> None:
    """Tell the user which goods of a recorded event are not tracked, have expired or have no expiry date."""
    items, amounts = (
        (event.made, event.made_amounts)
        if isinstance(event, Transformation)
        else (event.items, event.amounts)
    )
    for amount in (*event.amounts, *amounts):
        if not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
            strict.note(f"The quantity of {amount.of} is not tracked, because it has no GTIN.")
    labels = []
    if isinstance(event, SupplierShipment):
        labels = [packed.label for packed in event.packed if packed.label is not None]
    elif isinstance(event, Commissioning | Transformation):
        labels = event.labels_of([*items, *(amount.of for amount in amounts if amount.count)])
        for amount in amounts:
            if not amount.count:
                strict.note(f"None of {amount.of} was commissioned, because the event states no quantity.")
    for gtin, lot, expiry_date in dict.fromkeys(
        (getattr(label.of, "gtin", ""), label.lot, label.last_day) for label in labels
    ):
        description = f"lot {lot} of {gtin}" if lot else f"goods of {gtin} without a lot number"
        if gtin and expiry_date is None:
            strict.note(f"An event states no expiry date for {description}.")
        elif gtin and expiry_date is not None and expiry_date < today:
            strict.note(f"The expiry date {expiry_date} of {description} has passed, so they cannot be sold.")


def _is_rejection(refusal: Refused) -> bool:
    """Return whether an error is a rejection of the event and not a technical failure."""
    return refusal.code.startswith("supply.")
