"""Build the responses of the FHIR operations, and name the element that an error concerns."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import wraps
from typing import Final

from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, RouteError
from consilium.applications.claims.cli import tables
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.errors import BAD_DOCUMENT
from consilium.applications.claims.formats.fhir_export import write_explanation, write_reply
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.formats.fhir_resource import resource_in
from consilium.applications.claims.model.documents import ResponseDocument
from consilium.applications.claims.workflows.members import is_final
from consilium.applications.claims.workflows.payer_match import institution_names
from consilium.formats import Json, lean, strict
from consilium.ledger.api import Refused

NOTES_HEADER: Final = "Consilium-Notes"
"""The response header that says which fields were not read, and how ambiguous ones were understood."""
NOTES_CHARS_MAX: Final = 3000

_PATH: Final = re.compile(r"(?:Claim|Coverage|ExplanationOfBenefit|Payment)\w*(?:\.\w+|\[[0-9]+\])+")
_ENDED: Final = ("replaced", "resent", "voided")
_CONFLICTS: Final = ("_before", "billed_to_another_payer", "suspected_duplicate")
_CLAIM_FIELDS: Final = {
    "authorisation_over": "insurance.preAuthRef",
    "billed_before": "item",
    "billed_to_another_payer": "insurance",
    "card_replaced": "insurance.coverage",
    "first_payer_silent": "insurance.claimResponse",
    "for_the_future": "item.serviced",
    "no_authorisation": "insurance.preAuthRef",
    "no_service_date": "item.serviced",
    "not_covered": "insurance.coverage",
    "not_denied": "related",
    "not_the_payer": "insurer",
    "nothing_asked": "item",
    "replaced_before": "related",
    "sent_before": "identifier",
    "sums_differ": "total",
    "too_late": "item.serviced",
    "too_many_lines": "item",
    "units_used_up": "item.quantity",
    "unknown": "related",
    "unknown_card": "insurance.coverage",
    "unknown_claim": "identifier",
}
_FIELDS: Final = {
    "Claim": _CLAIM_FIELDS,
    "CoverageEligibilityRequest": _CLAIM_FIELDS,
    "ClaimResponse": {
        **dict.fromkeys(("answered_before", "unknown_claim"), "request"),
        **dict.fromkeys(("more_than_allowed", "more_than_billed", "no_reason"), "item.adjudication"),
        **dict.fromkeys(("other_currency", "sums_differ"), "total"),
        "not_covered": "patient",
        "not_the_payer": "insurer",
    },
    "PaymentReconciliation": {
        **dict.fromkeys(("not_granted", "nothing_to_take_back", "paid_before", "unknown_claim"), "detail"),
        "sums_differ": "paymentAmount",
    },
}
"""The element that each `claims.*` error concerns, if its message does not name one."""

Handler = Callable[[Context, Request], Awaitable[Response]]


@contextmanager
def naming_fields(resource_type: str) -> Iterator[None]:
    """Add an HTTP status and the offending FHIR element to any input error raised in the block.

    `resource_type` is the type of the resource that is being processed.
    """
    try:
        yield
    except Refused as refusal:
        if isinstance(refusal, RouteError) or not is_final(refusal):
            raise
        element = _FIELDS[resource_type].get(refusal.code.removeprefix("claims."), "")
        if refusal.code == "claims.not_covered" and re.search("person|date of birth", refusal.detail):
            element = "patient"
        elif refusal.code == "claims.sums_differ" and refusal.detail.startswith("line"):
            element = "item.net" if resource_type == "Claim" else element
        path = _PATH.match(refusal.detail)
        field = path[0] if path else f"{resource_type}.{element}".rstrip(".")
        is_malformed = refusal.code.startswith(("bundle.", BAD_DOCUMENT.code))
        status = 409 if refusal.code.endswith(_CONFLICTS) else 400 if is_malformed else 422
        raise RouteError(refusal, status, field=field) from None


def reporting_notes(handler: Handler) -> Handler:
    """Wrap a handler so that the parsers' notes about the input are returned in a response header."""

    @wraps(handler)
    async def handle(context: Context, request: Request) -> Response:
        with strict.collect() as notes:
            response = await handler(context, request)
        if not notes.lines:
            return response
        header_value = " | ".join(notes.lines).encode("ascii", "replace").decode()
        header_value = (
            header_value
            if len(header_value) <= NOTES_CHARS_MAX
            else f"{header_value[:NOTES_CHARS_MAX]} | There are more notes."
        )
        return dataclasses.replace(response, headers={**response.headers, NOTES_HEADER: header_value})

    return handle


def outcome(refusal: Refused, subject: str) -> Json:
    """Build the OperationOutcome for one resource of a Bundle."""
    issue = {
        "severity": "error",
        "code": "business-rule",
        "details": {"coding": [{"code": refusal.code}], "text": f"{subject}: {refusal.words}"},
        "diagnostics": refusal.entry.remedy,
        "expression": [refusal.field if isinstance(refusal, RouteError) else ""],
    }
    operation_outcome: Json = lean({"resourceType": "OperationOutcome", "issue": [issue]})
    return operation_outcome


def erased_outcome() -> Json:
    """Build the entry of a Bundle for a write that succeeded before an erasure. It does not name the claim."""
    text = "This entry was processed, but an erasure has since deleted its claim. Do not send it again."
    issue = {"severity": "information", "code": "informational", "details": {"text": text}}
    return {"resourceType": "OperationOutcome", "issue": [issue]}


def bundle(resources: Sequence[Json]) -> Json:
    """Build a collection Bundle."""
    entries = {"entry": [{"resource": resource} for resource in resources]} if resources else {}
    return {"resourceType": "Bundle", "type": "collection", **entries}


def decoded(document: bytes, kind: str = "", names: tuple[str, ...] = ()) -> Json:
    """Extract a resource from a stored JSON or XML document.

    Returns the resource that has type `kind` and one of `names`. By default, it returns the first eligibility response
    or payment.
    """
    resource_types = (kind,) if kind else ("CoverageEligibilityResponse", "PaymentReconciliation")
    resource = next(
        filter(None, (resource_in(document, resource_type, names) for resource_type in resource_types)), None
    )
    if resource is None:
        raise BAD_DOCUMENT(f"the stored document has no {' or '.join(resource_types)}")
    return dict(resource.entry.value)


async def claim_responses(office: ClaimsContext, claims: Sequence[KnownClaim]) -> list[Json]:
    """Return each claim's ClaimResponse. Its outcome is `queued` until the payer answers."""
    names_by_id, time_ms = await institution_names(office.session), await office.session.tip_ms()
    responses = []
    for status in await office.load_statuses([claim.id for claim in claims]):
        claim, reply = status.claim, _current_reply(status)
        insurer = institution_reference(claim.payer, names_by_id.get(claim.payer, ""))
        response = decoded(write_reply(claim.text.bill, reply, insurer), "ClaimResponse", reply.names)
        response.setdefault("disposition", tables.summary(status, time_ms))
        responses.append(_with_status(response, status))
    return responses


async def explanations(office: ClaimsContext, claims: Sequence[KnownClaim]) -> list[Json]:
    """Return the ExplanationOfBenefit of each claim that its payer has answered."""
    names_by_id, resources = await institution_names(office.session), []
    for status in await office.load_statuses([claim.id for claim in claims]):
        claim = status.claim
        if claim.reply is not None:
            insurer = institution_reference(claim.payer, names_by_id.get(claim.payer, ""))
            document = write_explanation(claim.text.bill, claim.reply.reply, insurer)
            explanation = decoded(document, "ExplanationOfBenefit", claim.reply.reply.names)
            resources.append(_with_status(explanation, status))
    return resources


def _current_reply(status: ClaimStatus) -> ResponseDocument:
    claim, state = status
    if claim.reply is not None:
        return claim.reply.reply
    bill = claim.text.bill
    pending_reply = ResponseDocument(
        document=b"",
        names=(f"ClaimResponse|{claim.id.hex()}",),
        claim=bill.names,
        outcome="pended",
        use=bill.use,
        currency=bill.currency,
        lines=(),
    )
    if state is None:
        return pending_reply
    return replace(pending_reply, written=datetime.fromtimestamp(state.submitted_ms / 1000, UTC).date())


def _with_status(resource: Json, status: ClaimStatus) -> Json:
    """Set a resource's id to its claim's ledger id, and mark it as cancelled if the claim was voided or replaced."""
    is_ended = status.state is not None and status.state.state in _ENDED
    return {**resource, "id": status.claim.id.hex(), **({"status": "cancelled"} if is_ended else {})}
