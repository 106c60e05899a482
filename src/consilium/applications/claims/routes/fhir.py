"""The FHIR operations: claims, prior authorisations, eligibility, status, decisions and payments."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from functools import partial
from typing import Final

from msgspec.structs import replace

from consilium.appkit import Context, FhirOperation, Request, Response
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.payer import RESPONSES, match_claim, parse_response
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.errors import BAD_DOCUMENT, NO_ANSWER, UNKNOWN_CLAIM
from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_coverages import claimed_member_ids
from consilium.applications.claims.formats.fhir_export import write_remittance
from consilium.applications.claims.formats.fhir_patients import named_patient
from consilium.applications.claims.formats.fhir_payments import remittance_of
from consilium.applications.claims.formats.fhir_resource import Resource
from consilium.applications.claims.formats.input_items import InputItems
from consilium.applications.claims.model.documents import ClaimDocument, ResponseDocument
from consilium.applications.claims.routes import fhir_answers as answers, submission
from consilium.applications.claims.routes.access import ADJUDICATE, BILL, PAY, READ
from consilium.applications.claims.routes.claim_views import (
    claim_for,
    readable_claims,
    require_visible,
)
from consilium.applications.claims.routes.fhir_answers import naming_fields, reporting_notes
from consilium.applications.claims.routes.service import ClaimsService, office_of, patients_of, service_of
from consilium.applications.claims.workflows import eligibility, members
from consilium.applications.claims.workflows.billing import used_on
from consilium.applications.claims.workflows.coverage_match import as_payer_names, match_coverage
from consilium.formats import Json, bounded, encode_document as encoded
from consilium.ledger.api import Refused

CLAIMS_MAX: Final = 100
"""The maximum number of claims or responses in one request."""
BUNDLE_BYTES_MAX: Final = 8 * 1024 * 1024
DEFINITIONS: Final = "http://hl7.org/fhir/OperationDefinition/"


@reporting_notes
async def submit_claims(context: Context, request: Request) -> Response:
    """Submit one Claim, or a Bundle of Claims that succeed or fail independently."""
    service = await service_of(context)
    return await _process_each(
        service.office, request, bill_of, ("Claim",), partial(_submit, context, service)
    )


@reporting_notes
async def submit_responses(context: Context, request: Request) -> Response:
    """Record the decisions of the payer's own system."""
    office = await office_of(context)

    async def answer(parsed: tuple[ResponseDocument, Resource]) -> KnownClaim:
        reply, claim = await match_claim(office, parsed)
        await claim_for(context, office, claim.id.hex())
        return await office.paying.answer(reply, claim)

    return await _process_each(office, request, parse_response, RESPONSES, answer)


@reporting_notes
async def submit_payment(context: Context, request: Request) -> Response:
    """Record a payment that the payer's own system has made."""
    service = await service_of(context)
    with naming_fields("PaymentReconciliation"):
        remittance = await _parse_single(request, remittance_of, "PaymentReconciliation")
        async with service.lock("payments"):
            payments = await service.office.paying.pay(remittance)
    return Response(
        answers.bundle([answers.decoded(write_remittance(payment.text.remittance)) for payment in payments])
    )


@reporting_notes
async def check_eligibility(context: Context, request: Request) -> Response:
    """Answer an eligibility request from the registered card and the published plan."""
    office = await office_of(context)
    with naming_fields("CoverageEligibilityRequest"):
        eligibility_query = await _parse_single(
            request, eligibility.question_of, "CoverageEligibilityRequest"
        )
        bill, card = await _with_card(office, eligibility_query.asked)
        card = await office.billing.latest_cover(card)
        await require_visible(context, card.text.person)
        await office.billing.require_patient(card, bill)
    eligibility_query = replace(eligibility_query, asked=as_payer_names(bill, card))
    plan = await office.billing.plans.on(card.text.plan, eligibility_query.first_day or office.today)
    usage = await used_on(office.session, office.book, card.view.look, plan=plan)
    now_ms = office.session.clock_ms
    zone = datetime.fromtimestamp(now_ms / 1000, UTC).astimezone().tzinfo or UTC
    eligibility_result = eligibility.judge(
        eligibility_query, card.text.cover, plan, usage, time_ms=now_ms, zone=zone
    )
    return Response(
        answers.decoded(eligibility.write_answer(eligibility_query, eligibility_result)),
        patients=[card.text.person],
    )


async def claim_status(context: Context, request: Request) -> Response:
    """Return a claim's current ClaimResponse."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    if not (responses := await answers.claim_responses(office, [claim])):
        raise UNKNOWN_CLAIM(claim.id.hex())
    return Response(responses[0], patients=list((await patients_of(office, [claim])).values()))


async def explain_claim(context: Context, request: Request) -> Response:
    """Return the ExplanationOfBenefit of a claim that its payer has answered."""
    office = await office_of(context)
    claim = await claim_for(context, office, request.path["id"])
    explanations = await answers.explanations(office, [claim])
    if not explanations:
        raise NO_ANSWER(request.path["id"])
    return Response(explanations[0], patients=list((await patients_of(office, [claim])).values()))


async def explain_patient(context: Context, request: Request) -> Response:
    """Return a Bundle with the ExplanationOfBenefit of each of a patient's answered claims."""
    office, accounts = (
        await office_of(context),
        (await context.person(bytes.fromhex(request.path["id"]))).merged,
    )
    claims = await office.book.query(
        lambda tables: [
            claim
            for account in accounts
            for cover in tables.covers_of(account)
            for claim in tables.on_cover(cover.view.look)
        ]
    )
    readable_ids = await readable_claims(context, office, claims)
    claims = [claim for claim in claims if claim.id in readable_ids]
    return Response(answers.bundle(await answers.explanations(office, claims)), patients=accounts)


async def _submit(context: Context, service: ClaimsService, bill: ClaimDocument) -> KnownClaim:
    office = service.office
    if not bill.names:  # Its content then identifies the claim, so that a repeated request finds it.
        name = f"{parsers.CLAIM}|{hashlib.sha256(bill.document).hexdigest()[:20].upper()}"
        bill = replace(bill, names=(name,), numbers=(name,))
    async with service.lock(bill.names):
        earlier_versions = (await office.book.related_records(bill, office.session.identity)).before
        if earlier_versions:
            await claim_for(context, office, earlier_versions[0].id.hex())
        if bill.cancelled:
            if not earlier_versions:
                raise UNKNOWN_CLAIM("the claim is marked as cancelled, but it was never submitted")
            await office.billing.void_once(earlier_versions[0])
            return earlier_versions[0]
        if earlier_versions:
            return await submission.submit(office, context.desk.log_read, bill, earlier_versions[0].look)
        bill, card = await _with_card(office, bill)
        await require_visible(context, card.text.person)
        return await submission.submit(office, context.desk.log_read, bill, card.view.look, card=card)


async def _with_card(office: ClaimsContext, bill: ClaimDocument) -> tuple[ClaimDocument, KnownCover]:
    """Find a document's registered card by its coverage's identifier, or else by the member id."""
    related_records = await office.book.related_records(bill, office.session.identity)
    member_ids = [] if related_records.covers else claimed_member_ids(bill)
    person = named_patient(bill)
    if not member_ids or not person.names:
        return bill, match_coverage(related_records.covers, related_records.linked, bill)
    member = members.Member(member_ids[0], person.names[-1], person.birth_date)
    cards = await office.book.query(lambda tables: members.registered_cards(tables, member))
    card = members.card_on(cards, bill.lines[0].first_day if bill.lines else None)
    return replace(bill, patient=bounded((*bill.patient, *card.text.cover.patient))), card


async def _parse_single[T](request: Request, read: Callable[[Resource], T], resource_type: str) -> T:
    """Parse the one resource of type `resource_type` in the request.

    Raises `claims.bad_document` unless there is exactly one.
    """
    input_items = (
        await asyncio.to_thread(InputItems, _document(request, resource_type), read, resource_type)
    ).all
    if len(input_items) != 1:
        raise BAD_DOCUMENT(
            f"the request has {len(input_items)} {resource_type} resources, but only one is allowed"
        )
    if isinstance(input_items[0].parsed, Refused):
        raise input_items[0].parsed
    return input_items[0].parsed


async def _process_each[T](
    office: ClaimsContext,
    request: Request,
    read: Callable[[Resource], T],
    resource_types: tuple[str, ...],
    process: Callable[[T], Awaitable[KnownClaim]],
) -> Response:
    """Process each resource of the request in order.

    If the request is a Bundle, the response is a Bundle with one entry for each resource. That entry is an
    OperationOutcome if the resource failed, or if an erasure has deleted its claim since.
    """
    with naming_fields(resource_types[0]):
        document = _document(request, resource_types[0])
        input_items = (await asyncio.to_thread(InputItems, document, read, *resource_types)).all
        if len(input_items) > CLAIMS_MAX:
            raise BAD_DOCUMENT(
                f"the Bundle has {len(input_items)} {resource_types[0]} resources; the limit is {CLAIMS_MAX}"
            )
    is_bundle = len(input_items) > 1 or _resource(request).get("resourceType") == "Bundle"
    results: list[Json] = []
    patients: set[bytes] = set()
    for input_item in input_items:
        try:
            with naming_fields(resource_types[0]):
                if isinstance(input_item.parsed, Refused):
                    raise input_item.parsed
                claim = await process(input_item.parsed)
        except Refused as refusal:
            if len(input_items) == 1 or not members.is_final(refusal):
                raise
            results.append(answers.outcome(refusal, input_item.label))
        else:
            # The gate can only withhold the response after a later erasure if the patient is known by now.
            patients_by_claim = await patients_of(office, [claim])
            if responses := await answers.claim_responses(office, [claim]):
                results += responses
                patients.update(patients_by_claim.values())
            elif is_bundle:  # An erasure has deleted the claim since it was processed.
                results.append(answers.erased_outcome())
            else:
                return Response()
    return Response(answers.bundle(results) if is_bundle else results[0], patients=sorted(patients))


def _resource(request: Request) -> Json:
    """Return the request's resource, without the Parameters that may wrap it."""
    body = request.value if isinstance(request.value, dict) else {}
    parameters = body.get("parameter") if body.get("resourceType") == "Parameters" else None
    if isinstance(parameters, list) and len(parameters) == 1 and isinstance(parameters[0], dict):
        inner_resource = parameters[0].get("resource")
        return inner_resource if isinstance(inner_resource, dict) else body
    return body


def _document(request: Request, resource_type: str) -> bytes:
    if not (resource := _resource(request)):
        raise BAD_DOCUMENT(f"the request has no body: send a {resource_type}")
    return request.body if resource is request.value else encoded(resource)


ROUTES: Final = (
    FhirOperation(
        "Claim/$submit",
        submit_claims,
        BILL,
        "Submit claims or requests for prior authorisation. A cancelled Claim voids the earlier one.",
        definition=f"{DEFINITIONS}Claim-submit",
        bytes_max=BUNDLE_BYTES_MAX,
        timeout_s=300,
        query_names=(),
    ),
    FhirOperation(
        "CoverageEligibilityRequest/$submit",
        check_eligibility,
        BILL,
        "Check a patient's eligibility, and estimate the benefits.",
        definition=f"{DEFINITIONS}CoverageEligibilityRequest-submit",
        is_read=True,
        query_names=(),
    ),
    FhirOperation(
        "Claim/{id}/$status",
        claim_status,
        (READ, BILL),
        "Return a claim's ClaimResponse.",
        is_read=True,
        query_names=(),
    ),
    FhirOperation(
        "Claim/{id}/$explanation-of-benefit",
        explain_claim,
        READ,
        "Return a claim's ExplanationOfBenefit.",
        is_read=True,
        query_names=(),
    ),
    FhirOperation(
        "Patient/{id}/$explanation-of-benefit",
        explain_patient,
        READ,
        "Return a patient's ExplanationOfBenefit resources.",
        is_read=True,
        patient_tokens=True,
        query_names=(),
    ),
    FhirOperation(
        "ClaimResponse/$submit",
        submit_responses,
        ADJUDICATE,
        "Decide claims with ClaimResponse or ExplanationOfBenefit resources.",
        bytes_max=BUNDLE_BYTES_MAX,
        timeout_s=300,
        query_names=(),
    ),
    FhirOperation(
        "PaymentReconciliation/$submit",
        submit_payment,
        PAY,
        "Record a payment that was made outside the ledger.",
        bytes_max=BUNDLE_BYTES_MAX,
        timeout_s=300,
        query_names=(),
    ),
)
