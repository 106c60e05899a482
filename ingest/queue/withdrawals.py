"""What is gone at its source, or never was true: a last version that says so, and an order to erase.

A wrong allergy must not live on, so the last version comes at once: it takes the record's place, and whoever read that
is told. It has nothing of the content; its classes are the record's own. What never was true, or has no status to say
it with, is erased besides, as the author of the record can: the patient may contest that for thirty days
(docs/adr/0066).
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any, Final

import structlog

from consilium.client.operations.records import erasure
from consilium.client.session import Session, new_id
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.contracts.records import records
from consilium.formats.fhir.definitions import TypeDefinition, types
from consilium.ingest.classification.table import Table, network_table
from consilium.ingest.matching.earlier_records import EarlierClasses
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.contents import Item, Sealing
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_away

_SENSITIVITY: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_CONFIDENTIALITY: Final = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_RESTRICTED: Final = "R"
"""The confidentiality of the restricted class, whose labels all say why it is sensitive."""
_DONE: Final = frozenset({"erasure.erased", "erasure.id_taken", "erasure.unknown_record"})
_log: Final = structlog.get_logger("gateway")

IN_ERROR: Final = "entered-in-error"
UNKNOWN: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}
RECORDED_IN_ERROR: Final = "recorded-in-error"


class Withdrawing:
    """See the module. `journal` knows the classes of what was recorded."""

    def __init__(
        self, session: Session, inbox: Inbox, sealing: Sealing, journal: IntakeJournal, table: Table | None
    ) -> None:
        self._session = session
        self._inbox = inbox
        self._sealing = sealing
        self._table = table or network_table()
        self._earlier = EarlierClasses(journal, session.wallet)

    async def last_versions(self, identity: bytes, gone: Sequence[Item]) -> list[Item]:
        """What takes the place of what is gone, where its type has a status that says so."""
        found = []
        for item in gone:
            labels = await self._labels(identity, item)
            raw = withdrawn(item.kind, identity, labels)
            if raw is not None and await self._stands(item.record):
                asked = Condition(is_update=True, record=item.record)
                found.append(Item(new_id(), item.kind, raw, item.full_url, item.id, asked))
        return found

    async def erase(self, identity: bytes, gone: Sequence[Item]) -> None:
        """Order the erasure of what never was true, and of what has no status. Ordering it again changes nothing."""
        named = [item.record for item in gone if item.is_error or withdrawn(item.kind, identity, ()) is None]
        for record in named:
            order = self._sealing.mark("erasure", record.hex())
            try:
                verdict, _ = await erasure.request(
                    self._session, RECORDED_IN_ERROR, patient=identity, record_ids=[record], identifier=order
                )
            except Refused as refusal:
                if refusal.code not in _DONE:
                    raise
                continue
            if verdict.outcome == "pending":
                await asyncio.to_thread(self._inbox.order, order, verdict.due_ms)

    async def carry_out(self) -> None:
        """Carry out what was ordered, once its time to be contested is over."""
        for order in await asyncio.to_thread(self._inbox.due, self._session.clock_ms):
            try:
                await erasure.carry_out(self._session, order)
            except Refused as refusal:
                if is_away(refusal) or refusal.code == "erasure.contestable":
                    return
                _log.info("receiving.not_erased", erasure=order.hex(), code=refusal.code)
            await asyncio.to_thread(self._inbox.settled, order)

    async def _stands(self, record: bytes) -> bool:
        known = await self._session.state(records.RECORDS, record)
        return known is not None and known.author == self._session.identity

    async def _labels(self, identity: bytes, item: Item) -> list[str]:
        """Sensitivity labels for the classes of what is gone: else its last version would stand in the open."""
        names = {one for one in (item.full_url, f"{item.kind}/{item.id}" if item.id else None) if one}
        known = await asyncio.to_thread(self._earlier.known, identity, names)
        codes = {code for classes in known.values() for code in classes}
        found = [_RESTRICTED] if RESTRICTED in codes else []
        found += [label for code in sorted(codes - {RESTRICTED}) if (label := self._table.label_of(code))]
        if found:
            return found
        record = await self._session.state(records.RECORDS, item.record)
        place = (
            None if record is None else await self._session.state(records.COMPARTMENTS, record.compartment)
        )
        return [] if place is None or place.general else [_RESTRICTED]


def withdrawn(kind: str, patient: bytes, labels: Sequence[str]) -> bytes | None:
    """A resource of this type that says of itself that it was entered in error, and nothing else; None where the type
    has no word for that."""
    definition = types().get(kind)
    if definition is None:
        return None
    status = next(
        (
            name
            for name, one in sorted(definition.members.items(), key=lambda item: item[0] != "status")
            if one.binding is not None and IN_ERROR in one.binding.codes and "tatus" in name
        ),
        None,
    )
    if status is None:
        return None
    made: dict[str, Any] = {"resourceType": kind}
    if labels:
        systems = {_RESTRICTED: _CONFIDENTIALITY}
        made["meta"] = {
            "security": [{"system": systems.get(one, _SENSITIVITY), "code": one} for one in labels]
        }
    made[status] = _status(definition, status)
    for names in definition.required:
        if not any(name in made for name in names):
            name, value = _unknown(definition, names, patient)
            made[name] = value
    for name in ("patient", "subject"):
        if name in definition.members and name not in made and definition.members[name].type == "Reference":
            made[name] = {"reference": f"Patient/{patient.hex()}"}
    return None if check_resource(made).faults else json.dumps(made).encode()


def _status(definition: TypeDefinition, name: str) -> Any:
    element = definition.members[name]
    if element.type == "code" or element.binding is None:
        return IN_ERROR
    system = next(one for one, codes in element.binding.by_system.items() if IN_ERROR in codes)
    return {"coding": [{"system": system, "code": IN_ERROR}]}


def _unknown(definition: TypeDefinition, names: Sequence[str], patient: bytes) -> tuple[str, Any]:
    """A required element, of which nothing is said."""
    name = next((one for one in names if definition.members[one].type[0].isupper()), names[0])
    element = definition.members[name]
    if element.type == "Reference" and name in ("patient", "subject", "beneficiary", "for"):
        value: Any = {"reference": f"Patient/{patient.hex()}"}
    elif "." in element.type:  # a part of the resource, with required elements of its own
        inner = types()[element.type]
        value = dict(_unknown(inner, one, patient) for one in inner.required) or UNKNOWN
    else:
        value = UNKNOWN
    if element.type[0].islower():
        name = f"_{name}"
    return name, [value] if element.many else value
