"""Patients' requests to correct a record, which the review queue holds until a reviewer answers them."""

from __future__ import annotations

from typing import Final

from consilium.client.rpc.patient_requests import CorrectionRequest, NewCorrectionRequest
from consilium.database import DatabaseTransaction
from consilium.ingest.review.items import CORRECTION_REQUEST, NO_ORIGINAL, Detail, Finding, Item, State
from consilium.ingest.review.store import ReviewQueue, items_of
from consilium.ledger.errors import Refused

SOURCE: Final = "portal"
OPEN_PER_PATIENT_MAX: Final = 20


def hold(queue: ReviewQueue, patient: bytes, requester: bytes, asked: NewCorrectionRequest) -> None:
    """Store a request, unless it is stored already. Raises Refused `corrections.too_many_requests`, or as `hold`."""
    finding = Finding(
        key=b"".join((b"correction request", patient, requester, bytes.fromhex(asked.id))),
        kind=CORRECTION_REQUEST,
        source=SOURCE,
        label=asked.title,
        format=NO_ORIGINAL,
        original=b"",
        message=f"{'The patient' if requester == patient else 'A guardian'} asks you to correct a record.",
        details=[Detail(f"record {asked.record}", "", asked.text)],
        accounts=[patient],
        context={"id": asked.id, "record": asked.record, "requester": requester.hex()},
    )
    with queue.database.write() as transaction:
        waiting = sum(one.status == "open" for one in requests_of(transaction, patient))
        if waiting >= OPEN_PER_PATIENT_MAX and queue.find(finding.key) is None:
            raise Refused("corrections.too_many_requests", f"{waiting} requests are waiting for an answer")
        queue.hold(finding)


def requests_of(transaction: DatabaseTransaction, patient: bytes) -> list[CorrectionRequest]:
    """Return the requests about a patient's records, oldest first."""
    return [describe(one) for one in items_of(transaction, patient, CORRECTION_REQUEST)]


def describe(item: Item) -> CorrectionRequest:
    """Describe an item for the patient, without the reviewer's name."""
    held = item.description
    answer = None if item.state is State.OPEN else item.decisions[-1]
    return CorrectionRequest(
        id=held.context["id"],
        record=held.context["record"],
        requester=held.context["requester"],
        title=held.label,
        text=held.details[0].value,
        asked_ms=item.held_ms,
        status="open" if answer is None else "accepted" if answer.action == "accept" else "declined",
        answer="" if answer is None else answer.reason,
        answered_ms=None if answer is None else answer.at_ms,
    )
