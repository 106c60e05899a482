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


def hold(queue: ReviewQueue, patient: bytes, requester: bytes, request: NewCorrectionRequest) -> None:
    """Store a request, unless it is stored already. Raises Refused `corrections.too_many_requests`, or as `hold`."""
    finding = Finding(
        key=b"".join((b"correction request", patient, requester, bytes.fromhex(request.id))),
        kind=CORRECTION_REQUEST,
        source=SOURCE,
        label=request.title,
        format=NO_ORIGINAL,
        original=b"",
        message=f"{'The patient' if requester == patient else 'A guardian'} asks you to correct a record.",
        details=[Detail(f"record {request.record}", "", request.text)],
        accounts=[patient],
        context={"id": request.id, "record": request.record, "requester": requester.hex()},
    )
    with queue.database.write() as transaction:
        open_count = sum(
            earlier_request.status == "open" for earlier_request in requests_of(transaction, patient)
        )
        if open_count >= OPEN_PER_PATIENT_MAX and queue.find(finding.key) is None:
            raise Refused("corrections.too_many_requests", f"{open_count} requests are waiting for an answer")
        queue.hold(finding)


def requests_of(transaction: DatabaseTransaction, patient: bytes) -> list[CorrectionRequest]:
    """Return the requests about a patient's records, oldest first."""
    return [describe(review_item) for review_item in items_of(transaction, patient, CORRECTION_REQUEST)]


def describe(review_item: Item) -> CorrectionRequest:
    """Convert a review item to the correction request that the patient sees, without the reviewer's name."""
    description = review_item.description
    decision = None if review_item.state is State.OPEN else review_item.decisions[-1]
    return CorrectionRequest(
        id=description.context["id"],
        record=description.context["record"],
        requester=description.context["requester"],
        title=description.label,
        text=description.details[0].value,
        asked_ms=review_item.held_ms,
        status="open" if decision is None else "accepted" if decision.action == "accept" else "declined",
        answer="" if decision is None else decision.reason,
        answered_ms=None if decision is None else decision.at_ms,
    )
