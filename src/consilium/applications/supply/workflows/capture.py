"""Capture the events of an EPCIS document in the institution's database and on the ledger.

    async with InventoryDatabase(database) as book:
        for outcome in await capture(session, book, raw):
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
from consilium.applications.supply.contract import version_2
from consilium.applications.supply.contract.packs import MORE_THAN_THERE
from consilium.applications.supply.database import stock
from consilium.applications.supply.database.records import PendingPrivateData, PendingTransaction
from consilium.applications.supply.database.store import DatabaseOutbox, InventoryDatabase
from consilium.applications.supply.errors import REPEATED_EVENT
from consilium.applications.supply.formats import documents, supplier_files
from consilium.applications.supply.formats.event_bodies import EventBody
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
from consilium.applications.supply.model.transfers import Act, Move, joined, operations
from consilium.applications.supply.workflows import arrivals, cancelled_shipments
from consilium.applications.supply.workflows.event_rules import (
    EventEffects,
    Facts,
    MissingInformation,
    ReportedEvent,
    decide,
)
from consilium.applications.supply.workflows.serial_publishing import described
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

TOGETHER_MAX: Final = 512
"""The maximum number of events in one transaction. Most of their operations are merged."""
GOODS_TOGETHER_MAX: Final = 1_000_000
"""The number of goods after which the files that were read so far are recorded, to limit memory."""
TOO_MUCH: Final = ("codec.oversized", "transaction.too_heavy")
ALONE: Final = (ErrorDeclaration, Hold, Recall, Transformation, VoidShipping)
"""Events that get their own transaction, because they undo other events or change what is allowed."""
NOT_COMING: Final = (contract.NOT_IN_SHIPMENT.code, MORE_THAN_THERE.code)
KINDS: Final = {"page": contract.PAGE_LETTER, "shipment": contract.SHIPMENT_LETTER}

_RULES: Final = {
    one.version: registry.Registry((*registry.CONTRACTS, one))
    for one in (contract.CONTRACT, version_2.CONTRACT)
}


class Outcome(NamedTuple):
    """The result of one event. `is_known` means that it was recorded earlier or belongs to another institution."""

    event: Event | ErrorDeclaration
    refusal: Refused | None = None
    is_known: bool = False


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
            ReportedEvent(one, self.digest, body) for one, body in zip(self.events, self.bodies, strict=True)
        ]

    @property
    def size(self) -> int:
        """The number of events and of the goods that they name."""
        events = (one.event if isinstance(one, ErrorDeclaration) else one for one in self.events)
        return sum(1 + len(one.items) + len(one.amounts) + len(one.contents) for one in events)


def parse(raw: bytes, by_count: bool = False) -> ParsedDocument:
    """Read a document. This blocks. Raises NotValid (`supply.bad_document`) and Refused `bundle.*`."""
    contents = documents.read_contents(raw)
    events = [
        msgspec.structs.replace(event, by_count=by_count) if isinstance(event, Commissioning) else event
        for event in contents.events
    ]
    return ParsedDocument(events, hashlib.sha256(raw).digest(), contents.bodies, contents.names)


async def capture(
    session: Session,
    book: InventoryDatabase,
    document: bytes,
    others: Sequence[RpcClient] = (),
    *,
    by_count: bool = False,
) -> list[Outcome]:
    """Record the events of an EPCIS document, and return the outcome of each.

    Args:
        others: Further nodes to fetch lists from if the session's node lacks them.
        by_count: Track newly commissioned packs by quantity until they are sold.

    Raises:
        NotValid: `supply.bad_document` if the document is invalid. Nothing is recorded.
        Refused: `rpc.*` if a response was lost. Capture the same document again to resume.
    """
    return await Recorder(session, book, others).capture(document, by_count=by_count)


class Recorder:
    """Batches concurrent captures: events that arrive during one transaction are submitted in the next."""

    def __init__(self, session: Session, book: InventoryDatabase, others: Sequence[RpcClient] = ()) -> None:
        self.session = session
        self.book = book
        self._others = others
        self._waiting: deque[tuple[ReportedEvent, asyncio.Future[Outcome]]] = deque()
        self._working: asyncio.Task[None] | None = None

    async def capture(self, document: bytes, *, by_count: bool = False) -> list[Outcome]:
        """Record the events of an EPCIS document. Raises the same errors as the module's `capture`."""
        (parsed,) = await self._with_suppliers([await asyncio.to_thread(parse, document, by_count)])
        return await self._record_document(parsed)

    async def capture_parsed(
        self, document: ParsedDocument, *, all_or_none: bool
    ) -> tuple[list[Outcome], bool]:
        """Record a parsed document. Return the outcomes, and whether they are only those of a dry run.

        With `all_or_none`, nothing is recorded unless a dry run accepts every event. The ledger cannot undo a
        transaction, so if its state changes after the dry run, one event can still fail while others are recorded.
        """
        (document,) = await self._with_suppliers([document])
        if all_or_none and len(document.events) > 1:
            outcomes = await _DryRun(self.session, self.book, self._others).run(document.reported)
            if any(one.refusal and one.refusal.code != REPEATED_EVENT.code for one in outcomes):
                _note_remedies(outcomes)
                return outcomes, True
        return await self._record_document(document), False

    async def capture_files(
        self, paths: Iterable[Path], *, by_count: bool = False
    ) -> AsyncIterator[tuple[Path, list[Outcome]]]:
        """Record files in order, and yield the outcomes of each. A supplier's delivery may span several files.

        If a file is invalid, those before it are recorded. Raises the errors of `capture`, with the file's name.
        """
        waiting = deque(paths)
        while waiting:
            group: list[tuple[Path, ParsedDocument]] = []
            refusal: Refused | None = None
            size = 0
            try:
                while waiting and size < GOODS_TOGETHER_MAX:
                    path = waiting.popleft()
                    raw = await asyncio.to_thread(read_given, path, documents.DOCUMENT_BYTES_MAX)
                    with documents.naming(path):
                        group.append((path, await asyncio.to_thread(parse, raw, by_count)))
                    size += group[-1][1].size
            except Refused as invalid:
                refusal = invalid
            combined = await self._with_suppliers([one for _, one in group])
            for (path, _), document in zip(group, combined, strict=True):
                yield path, await self._record_document(document)
            if refusal is not None:
                raise refusal

    async def _record_document(self, document: ParsedDocument) -> list[Outcome]:
        outcomes = await self.record(document.reported)
        if any(one.refusal is None for one in outcomes):
            await self.book.set_names(document.names, replace=False)
        today = dates.day_of(self.session.clock_ms)
        for one in outcomes:
            if one.refusal is None and not one.is_known and not isinstance(one.event, ErrorDeclaration):
                _note_gaps(one.event, today)
        _note_remedies(outcomes)
        return outcomes

    async def _with_suppliers(self, files: list[ParsedDocument]) -> list[ParsedDocument]:
        """Recognise the shipments that suppliers outside the network address to this institution."""
        members: dict[str, bytes | None] = {}
        me, events = self.session.identity, [one for file in files for one in file.events]

        async def look_up(glns: Iterable[str]) -> None:
            for gln in set(glns) - members.keys() - {""}:
                members[gln] = await _member_at(self.session, self.book, gln)

        shipments = [one for one in events if isinstance(one, Shipping)]
        await look_up(one.place for one in shipments)
        shipments = [one for one in shipments if members.get(one.place) is None]
        await look_up(gln for one in shipments for gln in (one.sender, one.receiver))
        if not any(supplier_files.is_inbound(one, members, me) for one in shipments):
            return files
        await look_up((one.event if isinstance(one, ErrorDeclaration) else one).place for one in events)
        combined = await asyncio.to_thread(
            supplier_files.combined_files, [file.events for file in files], members, me
        )
        return [file._replace(events=own) for file, own in zip(files, combined, strict=True)]

    async def record(self, told: Sequence[ReportedEvent]) -> list[Outcome]:
        """Record events in order. Raises the same errors as `capture`."""
        loop = asyncio.get_running_loop()
        answers: list[asyncio.Future[Outcome]] = [loop.create_future() for _ in told]
        self._waiting.extend(zip(told, answers, strict=True))
        if self._working is None or self._working.done():
            self._working = asyncio.create_task(self._work())
        return await asyncio.gather(*answers)

    async def _work(self) -> None:
        together = TOGETHER_MAX
        while self._waiting:
            part = list(islice(self._waiting, together))
            try:
                done, together = await self._some([one for one, _ in part], together)
            except Exception as error:  # noqa: BLE001 - waiting callers get the error and may retry
                for _, answer in self._waiting:
                    if not answer.done():
                        answer.set_exception(error)
                self._waiting.clear()
                return
            for outcome in done:
                _, answer = self._waiting.popleft()
                if not answer.done():  # the caller may have cancelled
                    answer.set_result(outcome)

    async def _some(self, told: Sequence[ReportedEvent], together: int) -> tuple[list[Outcome], int]:
        """Record a batch from the start of `told`. Return its outcomes and the size of the next batch to try."""
        refusal: Refused
        try:
            await finish(self.session, self.book, self._others)
            done = await _EventBatch(self.session, self.book, self._others).record(told)
            await finish(self.session, self.book, self._others)
            return done, TOGETHER_MAX
        except RefusedByLedger as by_ledger:  # the state changed after the dry run
            refusal, together = by_ledger, 1
        except Refused as too_much:
            if too_much.code not in TOO_MUCH:
                raise
            refusal, together = too_much, max(1, len(told) // 2)
        return ([Outcome(told[0].event, refusal)] if len(told) == 1 else []), together


async def finish(session: Session, book: InventoryDatabase, others: Sequence[RpcClient] = ()) -> None:
    """Resume the pending transaction, if any, and deliver the lists that the nodes still lack.

    Raises Refused `supply.anothers_book`.
    """
    await book.require_owner(session.identity)
    outbox, waiting = Outbox[PendingTransaction](session, DatabaseOutbox(book)), await book.waiting()
    if waiting is not None and await outbox.resume(waiting) is not None:
        await outbox.complete()  # The private data has its own table, from which it is delivered below.
    left = await book.letters()
    await asyncio.gather(*(_leave(session, book, one, others) for one in left))


async def _leave(
    session: Session, book: InventoryDatabase, letter: PendingPrivateData, others: Sequence[RpcClient]
) -> None:
    await deliver(session, others, KINDS[letter.kind], letter.place, letter.text)
    await book.left(letter)


async def _member_at(session: Session, book: InventoryDatabase, gln: str) -> bytes | None:
    """Return the institution that a GLN is mapped to or whose company prefix it has, or None."""
    who = await book.partner(gln)
    firm = None if who else await serial_lookup.firm_of(session, gln)
    return who or (firm.who if firm else None)


class _EventBatch:
    """Builds and submits one transaction for several events."""

    def __init__(self, session: Session, book: InventoryDatabase, others: Sequence[RpcClient]) -> None:
        self._session = session
        self._book = book
        self._facts = Facts(session.identity, 0)
        self._others = others
        self._acts: list[Act] = []
        self._state = CertifiedState(session.rpc)
        self._has_forgotten = False
        self._version = 0

    async def record(self, told: Sequence[ReportedEvent]) -> list[Outcome]:
        """Record as many leading events as can share a transaction, and return their outcomes."""
        outcomes: list[Outcome] = []
        async with self._book.changing():
            if await self._book.waiting() is not None:  # another process submitted first
                return outcomes
            self._facts.time_ms = await self._session.tip_ms()
            for one in told:
                is_alone = isinstance(one.event, ALONE)
                if is_alone and self._acts:
                    break
                outcomes.append(await self._try(one))
                if is_alone and self._acts:
                    break
            if self._acts:
                await self._submit()
        return outcomes

    async def _try(self, one: ReportedEvent) -> Outcome:
        try:
            decided = await self._decide(one)
            await self._rehearse(decided)
        except Refused as refusal:
            if not isinstance(refusal, RefusedByLedger) and not _is_verdict(refusal):
                raise
            await self._book.take_back()
            is_stale = isinstance(one.event, Receiving) and refusal.code in NOT_COMING
            if is_stale and not self._has_forgotten:  # the shipment may have been cancelled and sent again
                self._has_forgotten = True
                await cancelled_shipments.forget(self._session, self._book)
                self._facts.has_looked = False
                return await self._try(one)
            return Outcome(one.event, refusal)
        self._acts += decided.acts
        return Outcome(one.event, is_known=decided.is_known)

    async def _decide(self, one: ReportedEvent) -> EventEffects:
        facts = self._facts
        while True:  # each round looks up one more missing fact
            try:
                return await self._book.trying(lambda store: decide(store, one, facts))
            except stock.LookupNeeded as unlisted:
                pack = unlisted.pack
                facts.listed[pack] = await serial_lookup.find(self._session, pack, self._others)
            except MissingInformation as unknown:
                await self._find_out(unknown)

    async def _find_out(self, unknown: MissingInformation) -> None:
        facts, name = self._facts, unknown.name
        match unknown.kind:
            case "arrivals":
                await arrivals.look(self._session, self._book, self._others)
                facts.has_looked = True
            case "firms":
                facts.firms[name] = await serial_lookup.firm_of(self._session, name)
            case "places":
                facts.places[name] = await _member_at(self._session, self._book, name)

    async def _rehearse(self, decided: EventEffects) -> None:
        """Dry-run an event's operations. Raises RefusedByLedger if the ledger would reject them."""
        for acts, counts in ((decided.asked, False), (decided.acts, True)):
            tried = [one for act in acts for one in self._alone(act)]
            if tried:
                changes = await rehearse(
                    self._session, await self._rules(acts), tried, self._state, self._facts.time_ms
                )
                if counts:
                    self._state = self._state.after(changes)

    async def _rules(self, acts: Sequence[Act]) -> registry.Registry:
        """Return the network's rules. The versions differ only in commissioning, so other operations need no query."""
        if not self._version and any(isinstance(one, contract.Make) for one in acts):
            self._version = await contract_version(self._session, "supply", self._facts.time_ms)
        return _RULES.get(self._version, _RULES[contract.CONTRACT.version])

    def _alone(self, act: Act) -> list[Operation]:
        """Return the operations for a dry run of one move. Each send gets a temporary id, as they are merged later."""
        shipments = self._facts.shipments
        if isinstance(act, Move) and act.kind == "send":
            name = new_id()
            return operations(act._replace(of=(name,)), {name: shipments[act.of[0]]})  # type: ignore[index]
        return operations(act, shipments)

    async def _submit(self) -> None:
        left = [one for shipment in self._sent() for one in [await self._list(shipment)]]
        pages_named, pages_left = await described(self._session, self._book, self._facts)
        acts = [*pages_named, *joined(self._acts)]
        all_of_it = [one for act in acts for one in operations(act, self._facts.shipments)]
        if len(slices(all_of_it)) > 1:
            raise Refused("codec.oversized", f"{len(all_of_it)} operations")
        outbox = Outbox[PendingTransaction](self._session, DatabaseOutbox(self._book, [*left, *pages_left]))
        await outbox.submit(
            all_of_it, lambda raw: PendingTransaction(open_transaction(raw, self._session.chain_id).id, raw)
        )
        await outbox.complete()

    def _sent(self) -> list[bytes]:
        sent = [act.of[0] for act in self._acts if isinstance(act, Move) and act.kind == "send"]
        return [one for one in dict.fromkeys(sent) if isinstance(one, bytes)]

    async def _list(self, shipment: bytes) -> PendingPrivateData:
        """Build and encrypt a shipment's packing list, and store its digest for the ledger."""
        sent = self._facts.shipments[shipment]
        listed = await self._book.ask(lambda store: arrivals.listed(store, shipment, sent))
        receiver = await self._session.identity_of(sent.to)
        text = packing_lists.seal(listed, receiver.encryption_key)
        if len(text) > private_data.LETTER_BYTES_MAX or len(listed.cases) > packing_lists.CASES_MAX:
            raise Refused(
                "codec.oversized", f"the packing list: {len(text)} bytes, {len(listed.cases)} cases"
            )
        sent.text = letter_digest(text)
        return PendingPrivateData(shipment, "shipment", text)


class _DryRun(_EventBatch):
    """Tries all events of a document in order, and then discards their changes."""

    async def run(self, told: Sequence[ReportedEvent]) -> list[Outcome]:
        """Return the outcome that each event would have."""
        outcomes = []
        await finish(self._session, self._book, self._others)
        async with self._book.changing(discard=True):
            self._facts.time_ms = await self._session.tip_ms()
            for one in told:
                self._acts.clear()
                self._facts.shipments.clear()
                outcomes.append(await self._try(one))
                for shipment in self._sent():  # A later event can cancel the shipment.
                    sent = self._facts.shipments[shipment]
                    await self._book.ask(partial(arrivals.listed, shipment=shipment, sent=sent))
        return outcomes

    def _alone(self, act: Act) -> list[Operation]:
        return operations(act, self._facts.shipments)


def _note_remedies(outcomes: Iterable[Outcome]) -> None:
    """Tell the user how to avoid the rejections that have a common cause."""
    for one in outcomes:
        if isinstance(one.event, Shipping) and one.refusal and one.refusal.detail == one.event.receiver:
            strict.note(
                f"If the GLN {one.event.receiver} is yours or a member's, map it with `consilium supply introduce`."
            )
        elif one.refusal and one.refusal.code == contract.NOT_ACCREDITED.code:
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
    for one in (*event.amounts, *amounts):
        if not isinstance(one.of, gs1_keys.Lot | gs1_keys.Product):
            strict.note(f"The quantity of {one.of} is not tracked, because it has no GTIN.")
    labels = []
    if isinstance(event, SupplierShipment):
        labels = [one.label for one in event.packed if one.label is not None]
    elif isinstance(event, Commissioning | Transformation):
        labels = event.labels_of([*items, *(one.of for one in amounts if one.count)])
        for one in amounts:
            if not one.count:
                strict.note(f"None of {one.of} was commissioned, because the event states no quantity.")
    for gtin, lot, last_day in dict.fromkeys(
        (getattr(one.of, "gtin", ""), one.lot, one.last_day) for one in labels
    ):
        goods = f"lot {lot} of {gtin}" if lot else f"goods of {gtin} without a lot number"
        if gtin and last_day is None:
            strict.note(f"An event states no expiry date for {goods}.")
        elif gtin and last_day is not None and last_day < today:
            strict.note(f"The expiry date {last_day} of {goods} has passed, so they cannot be sold.")


def _is_verdict(refusal: Refused) -> bool:
    """Return whether an error is a rejection of the event and not a technical failure."""
    return refusal.code.startswith("supply.")
