"""Put a write whose patient is doubtful in the review queue, although its sender gets an error.

For example, a laboratory's transaction has Ada's record number and another family name. It is answered with status
422, and a reviewer can still assign its results. Another patient's entries in the same transaction are not held.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from consilium.database import Database
from consilium.gateway.protocols.writes.requests import WriteRequest
from consilium.gateway.protocols.writes.sender_ids import identifier_names
from consilium.gateway.protocols.writes.steps import Step
from consilium.gateway.protocols.writes.store import OWN_ID, Name, NamedResource, WriteEffects, WriteStore
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.queue.api import AcceptedBatch, Change
from consilium.ingest.queue.contents import Item
from consilium.ingest.queue.held_parts import held_context
from consilium.ingest.review import findings, items
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.items import Finding
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ledger.errors import Refused

SOURCE_PREFIX: Final = "FHIR "
"""The endpoint's batches have this source, followed by the sender's id in hexadecimal."""
_ENDPOINT_SOURCE: Final = re.compile(SOURCE_PREFIX + "[0-9a-f]{32}")


def is_worth_holding(requester: FhirRequester, requests: Sequence[WriteRequest]) -> bool:
    """Return whether a request has records, or comes from a system. A person corrects a registration herself."""
    has_records = any(request.kind != "Patient" for request in requests)
    return not requester.is_patient_app and (has_records or requester.is_service)


def with_patients_written(requests: Sequence[WriteRequest]) -> list[WriteRequest]:
    """Make each conditional create of a Patient unconditional, so that the held changes have its demographics."""
    return [
        replace(request, condition=None) if (request.method, request.kind) == ("POST", "Patient") else request
        for request in requests
    ]


async def hold_doubtful(
    database: Database,
    finder: TargetFinder,
    requester: FhirRequester,
    digest: bytes,
    changes: Sequence[tuple[Step, Change]],
    code: str,
) -> None:
    """Store an item for each doubtful Patient and her records. `digest` identifies the refused request.

    Raises:
        Refused: `review.full`, `erasure.erased` or `database.*`.
    """
    patient_steps = [step for step, _ in changes if step.kind == "Patient"]
    for position, patient_step in enumerate(patient_steps):
        account = patient_step.patient
        if len(patient_steps) > 1 and not await _is_doubtful(finder, patient_step):
            continue
        own_changes = [
            Item(
                change.record or b"",
                step.kind,
                change.resource,
                change.reference,
                None,
                change.condition,
                change.is_error,
            )
            for step, change in changes
            if patient_step in (step, step.subject)
            or (account is not None and step.patient == account)
            or (step.is_shared and step.patient is None and step.subject is None)
        ]
        finding = Finding(
            hashlib.sha256(b"doubtful write %d " % position + digest).digest(),
            items.IDENTITY_CONFLICT,
            SOURCE_PREFIX + requester.sender.hex(),
            f"A FHIR write of {', '.join(dict.fromkeys(change.kind for change in own_changes))}",
            items.CHANGES,
            encode_changes((change.reference, change.raw) for change in own_changes),
            accounts=[account] if account else [],
            identifiers=[patient_step.value.get("identifier", [])],
            context=held_context(own_changes, requester.session.identity),
        )
        queue = await database.query(ReviewQueue, database)
        await database.run(queue.hold, findings.rejected(finding, Refused(code)))


async def _is_doubtful(finder: TargetFinder, step: Step) -> bool:
    if step.patient is None:
        return bool(await finder.accounts_of(step.value))
    return not await finder.describes(step.value, step.patient)


def sender_in(source: str) -> bytes | None:
    """Return the sender of a batch that came through the FHIR endpoint, or None for any other source."""
    return bytes.fromhex(source.removeprefix(SOURCE_PREFIX)) if _ENDPOINT_SOURCE.fullmatch(source) else None


def save_names(
    database: Database, source: str, changes: Sequence[Change], batch: AcceptedBatch, sent_ms: int
) -> None:
    """Store a sender's ids and identifiers for replayed resources, so that it can change them. This blocks."""
    if (sender := sender_in(source)) is None or len(batch.patients) != 1:
        return
    named_resources: list[NamedResource] = []
    for change, record_id in zip(changes, batch.records, strict=True):
        if not (change.resource and record_id) or (change.condition and change.condition.record):
            continue
        resource = json.loads(change.resource)
        resource_type, own_id = resource["resourceType"], change.reference.rpartition("/")[2]
        names = identifier_names(resource_type, resource)
        if base_in(change.reference) and own_id not in (record_id.hex(), batch.patients[0].hex()):
            names.append(Name(resource_type, OWN_ID, own_id))
        chart_id = batch.patients[0] if resource_type == "Patient" else record_id
        named_resources += [
            NamedResource(name, sender, batch.patients[0], chart_id.hex(), change.reference, sent_ms)
            for name in names
        ]
    WriteStore(database).save([WriteEffects(names=named_resources)])
