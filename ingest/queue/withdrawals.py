"""Withdraw records that were deleted at their source or entered in error.

A wrong allergy must not stay visible, so the record is immediately replaced by an entered-in-error version without
content, in the same categories. Its readers are notified. If the record was entered in error, or its type has no
such status, its erasure is also requested. The patient may contest that for thirty days (docs/adr/0066).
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
from consilium.ingest.queue.contents import Item, QueueHasher
from consilium.ingest.queue.inbox import Inbox
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.sender_addresses import DELETED, base_in
from consilium.ingest.validation.structure import check_resource
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

_SENSITIVITY: Final = "http://terminology.hl7.org/CodeSystem/v3-ActCode"
_CONFIDENTIALITY: Final = "http://terminology.hl7.org/CodeSystem/v3-Confidentiality"
_RESTRICTED: Final = "R"
"""Marks the restricted category, which has no sensitivity label that does not also reveal a reason."""
_DONE: Final = frozenset({"erasure.erased", "erasure.id_taken", "erasure.unknown_record"})
_log: Final = structlog.get_logger("gateway")

IN_ERROR: Final = "entered-in-error"
UNKNOWN: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}
RECORDED_IN_ERROR: Final = "recorded-in-error"


class RecordWithdrawer:
    """Creates final versions and erasure requests. `journal` supplies the categories of earlier records."""

    def __init__(
        self,
        session: Session,
        inbox: Inbox,
        hasher: QueueHasher,
        journal: IntakeJournal,
        table: Table | None,
    ) -> None:
        self._session = session
        self._inbox = inbox
        self._hasher = hasher
        self._table = table or network_table()
        self._earlier = EarlierClasses(journal, session.wallet)

    async def last_versions(self, identity: bytes, gone: Sequence[Item]) -> list[Item]:
        """Return an entered-in-error version for each deleted record whose type supports that status."""
        found = []
        for item in gone:
            labels = await self._labels(identity, item)
            raw = withdrawn(item.kind, identity, labels, is_deleted=base_in(item.full_url) is not None)
            if raw is not None and await self._stands(item.record):
                asked = Condition(is_update=True, record=item.record)
                found.append(Item(new_id(), item.kind, raw, item.full_url, item.id, asked))
        return found

    async def erase(self, identity: bytes, gone: Sequence[Item]) -> None:
        """Request the erasure of records that were entered in error or have no such status. Idempotent."""
        named = [item.record for item in gone if item.is_error or withdrawn(item.kind, identity, ()) is None]
        for record in named:
            order = self._hasher.mark("erasure", record.hex())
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
        """Carry out the requested erasures whose contest period has ended."""
        for order in await asyncio.to_thread(self._inbox.due, self._session.clock_ms):
            try:
                await erasure.carry_out(self._session, order)
            except Refused as refusal:
                if is_transient_error(refusal) or refusal.code == "erasure.contestable":
                    return
                _log.info("receiving.not_erased", erasure=order.hex(), code=refusal.code)
            await asyncio.to_thread(self._inbox.settled, order)

    async def _stands(self, record: bytes) -> bool:
        known = await self._session.state(records.RECORDS, record)
        return known is not None and known.author == self._session.identity

    async def _labels(self, identity: bytes, item: Item) -> list[str]:
        """Return security labels for a deleted record's categories, so that its final version is equally protected."""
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


def withdrawn(kind: str, patient: bytes, labels: Sequence[str], *, is_deleted: bool = False) -> bytes | None:
    """Return a minimal entered-in-error resource of this type, or None if the type has no such status.

    `is_deleted` adds the tag that makes the FHIR endpoint serve the resource as deleted. It needs no such status.
    """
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
    if status is None and not is_deleted:
        return None
    made: dict[str, Any] = {"resourceType": kind}
    if labels:
        systems = {_RESTRICTED: _CONFIDENTIALITY}
        made["meta"] = {
            "security": [{"system": systems.get(one, _SENSITIVITY), "code": one} for one in labels]
        }
    if is_deleted:
        made["meta"] = {**made.get("meta", {}), "tag": [DELETED]}
    if status is not None:
        made[status] = _status(definition, status)
    for names in definition.required:
        if not any(name in made for name in names):
            name, value = _unknown(definition, names, patient)
            made[name] = value
    for name in ("patient", "subject"):
        if name in definition.members and name not in made and definition.members[name].type == "Reference":
            element, reference = definition.members[name], {"reference": f"Patient/{patient.hex()}"}
            if "Patient" in (element.targets or {"Patient"}):
                made[name] = [reference] if element.many else reference
    return None if check_resource(made).faults else json.dumps(made).encode()


def _status(definition: TypeDefinition, name: str) -> Any:
    element = definition.members[name]
    if element.type == "code" or element.binding is None:
        return IN_ERROR
    system = next(one for one, codes in element.binding.by_system.items() if IN_ERROR in codes)
    return {"coding": [{"system": system, "code": IN_ERROR}]}


def _unknown(definition: TypeDefinition, names: Sequence[str], patient: bytes) -> tuple[str, Any]:
    """Return a required element with a data-absent-reason instead of a value."""
    name = next((one for one in names if definition.members[one].type[0].isupper()), names[0])
    element = definition.members[name]
    if element.type == "Reference" and name in ("patient", "subject", "beneficiary", "for"):
        value: Any = {"reference": f"Patient/{patient.hex()}"}
    elif "." in element.type:  # This is a backbone element with its own required elements.
        inner = types()[element.type]
        value = dict(_unknown(inner, one, patient) for one in inner.required) or UNKNOWN
    else:
        value = UNKNOWN
    if element.type[0].islower():
        name = f"_{name}"
    return name, [value] if element.many else value
