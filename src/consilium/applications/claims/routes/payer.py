"""The JSON routes with which a payer publishes plans, covers patients, decides claims and pays."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from datetime import date
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, Route, RouteError
from consilium.applications.claims.cli import parsers, tables
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.payer import issue_card, ledger_account, publish_plan, resolve_plan
from consilium.applications.claims.database.store import KnownPayment
from consilium.applications.claims.formats.fhir import read_covers
from consilium.applications.claims.formats.fhir_builders import reference
from consilium.applications.claims.formats.fhir_coverages import written_member_ids
from consilium.applications.claims.model import plan_review
from consilium.applications.claims.model.documents import ResponseDocument, Word
from consilium.applications.claims.model.totals import in_words
from consilium.applications.claims.routes.access import ADJUDICATE, COVER, PAY, READ
from consilium.applications.claims.routes.claim_views import (
    ClaimSummary,
    claim_for,
    readable_claims,
    response_after_write,
)
from consilium.applications.claims.routes.provider import LISTED_MAX
from consilium.applications.claims.routes.service import office_of, service_of
from consilium.applications.claims.workflows.payer import AmountDue, review_reason
from consilium.applications.claims.workflows.payer_match import institution_names, require_own_coverage
from consilium.contracts.api import DOCUMENT_BYTES_MAX
from consilium.formats import Json, encode_document as encoded, money
from consilium.ledger.api import Refused

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]


class PublishedPlan(msgspec.Struct, frozen=True):
    """A published benefit plan. A coverage refers to it by `name`, and `understood` restates its terms."""

    name: str
    version: int
    digest: str
    understood: list[str] = []


class CoverageRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A new or changed coverage of the patient with this network id.

    Give either a FHIR Coverage as `resource`, or the patient's `name` and the dates. `payor` is your institution's
    name in that resource, if it differs from that on the network.
    """

    patient: Id
    plan: Word = ""
    name: Word = ""
    first_day: date | None = None
    last_day: date | None = None
    resource: Json | None = None
    payor: Word = ""


class IssuedCoverage(msgspec.Struct, frozen=True):
    """A member card. The patient shows `code` to providers, and keeps `patient_code` secret."""

    code: str
    patient_code: str
    member_ids: list[str]
    coverage: Json


class DecisionRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A decision. A denial, and the approval of a suspected duplicate, need a `reason`.

    `reviewed` approves the services that the plan refers for review. `amount` limits a `grant` to that payment, such as
    the balance after another insurer.
    """

    decision: Literal["by-plan", "deny", "grant"] = "by-plan"
    reason: Word = ""
    reviewed: bool = False
    amount: Annotated[str, msgspec.Meta(max_length=40)] = ""


class PaymentRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The claims to pay. An empty list selects all claims that are due.

    With `from_account`, the money moves from your ledger account in that currency.
    """

    claims: Annotated[tuple[Word, ...], msgspec.Meta(max_length=LISTED_MAX)] = ()
    from_account: Word = ""


class PaymentPart(msgspec.Struct, frozen=True):
    """One claim's amount in a payment. A negative amount is a recoupment."""

    claim: str | None
    number: str
    amount: str | None


class Payment(msgspec.Struct, frozen=True):
    """A payment to one provider."""

    payment: str
    payer: str
    provider: str
    day: str | None
    currency: str
    total: str | None
    parts: list[PaymentPart]


class PaymentFilter(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A page of payments, oldest first."""

    offset: Annotated[int, msgspec.Meta(ge=0)] = 0
    limit: Annotated[int, msgspec.Meta(ge=1, le=LISTED_MAX)] = 100


async def publish(context: Context, request: Request) -> PublishedPlan:
    """Validate and publish a benefit plan."""
    office = await office_of(context)
    plan, content = await asyncio.to_thread(plan_review.load, request.body)
    name = parsers.document_name(plan.name)
    digest = await publish_plan(office.session, content, name, plan.version)
    return PublishedPlan(
        name, plan.version, digest.hex(), await asyncio.to_thread(plan_review.describe, plan)
    )


async def cover(context: Context, request: Request) -> Response:
    """Create or change a coverage, and return its member card."""
    service, body = await service_of(context), request.value
    office, payer_id, patient_id = service.office, context.session.identity, bytes.fromhex(body.patient)
    if body.resource is None:
        if not body.name:
            raise _bad_field("name", "give the patient's name, or a Coverage as `resource`")
        coverage = parsers.coverage(payer_id, patient_id, body.name, body.first_day, body.last_day)
        if body.first_day is None:
            existing_covers = await office.book.covers(coverage.names)
            first_day = existing_covers[0].text.cover.first_day if existing_covers else office.today
            coverage = parsers.coverage(payer_id, patient_id, body.name, first_day, body.last_day)
    else:
        coverages = read_covers(encoded(body.resource))
        if len(coverages) != 1 or not coverages[0].names or body.name or body.first_day or body.last_day:
            raise _bad_field("resource", "give one Coverage with an identifier, and omit the name and dates")
        coverage = coverages[0]
        require_own_coverage(
            coverage, payer_id, body.payor or (await institution_names(office.session)).get(payer_id)
        )
    plan = await resolve_plan(office.session, body.plan) if body.plan else None
    async with service.lock(coverage.names):
        card = (await issue_card(office, coverage, patient_id, plan)).card
    issued_coverage = IssuedCoverage(
        card.shown.code, card.code, written_member_ids(coverage), reference(coverage.names)
    )
    return Response(issued_coverage, patients=[patient_id])


async def decide(context: Context, request: Request) -> Response:
    """Decide a claim, a prior authorisation or an appeal."""
    service, body = await service_of(context), request.value
    office, reason = service.office, review_reason(body.reason) if body.reason else ""
    claim = await claim_for(context, office, request.path["id"])
    if body.amount and (body.decision != "grant" or claim.text.bill.use != "claim"):
        raise _bad_field("amount", "only the decision `grant` on a claim for payment takes an amount")
    async with service.lock(claim.look):  # Each decision changes the deductible of the next.
        claim = await office.book.claim(claim.id) or claim
        if body.decision == "by-plan":
            reply = await office.paying.decide(claim, reviewed=body.reviewed, is_distinct=bool(reason))
        elif body.decision == "grant":
            reply = parsers.reply(claim, None, office.today)
            reply = _limit_approval(reply, body.amount) if body.amount else reply
        elif reason:
            reply, reason = parsers.reply(claim, reason, office.today), ""
        else:
            raise _bad_field("reason", "a denial needs a reason")
        await office.paying.answer(reply, claim, reason=reason)
    return await response_after_write(office, claim)


async def pay(context: Context, request: Request) -> Response:
    """Pay what is due, in one payment for each provider and currency."""
    service, body = await service_of(context), request.value
    office, source_currency = (
        service.office,
        money.currency_code(body.from_account) if body.from_account else None,
    )
    selected_ids = {(await office.claim(claim_reference)).id for claim_reference in body.claims}
    payments: list[KnownPayment] = []
    async with service.lock("payments"):
        amounts_by_provider_currency: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
        for amount_due in await office.paying.due():
            currency = amount_due.claim.text.bill.currency
            if (not selected_ids or amount_due.claim.id in selected_ids) and source_currency in (
                None,
                currency,
            ):
                amounts_by_provider_currency[amount_due.claim.provider, currency].append(amount_due)
        for (provider_id, _), amounts_due in amounts_by_provider_currency.items():
            account = (
                None
                if source_currency is None
                else await ledger_account(office.session, source_currency, provider_id)
            )
            payments += await office.paying.pay_due(amounts_due, account)
    return await payments_response(context, office, payments)


async def list_payments(context: Context, request: Request) -> Response:
    """List the payments that the institution has made or received."""
    office, page = await office_of(context), request.parameters
    payments = await office.book.payment_page(page.offset, page.limit)
    return await payments_response(context, office, payments)


async def payments_response(
    context: Context, office: ClaimsContext, known_payments: list[KnownPayment]
) -> Response:
    """Build the JSON response for a list of payments.

    A payment line omits its claim number if the caller may not see that claim.
    """
    claim_ids = {claim_id for payment in known_payments for claim_id in payment.claims}
    claims = await office.book.query(
        lambda claim_tables: [claim for claim_id in claim_ids if (claim := claim_tables.claim(claim_id))]
    )
    patients_by_claim = await readable_claims(context, office, claims)
    claims_by_id = {claim.id: claim for claim in claims if claim.id in patients_by_claim}
    payments = [
        msgspec.convert(tables.payment_value(payment, claims_by_id), Payment) for payment in known_payments
    ]
    return Response(payments, patients=sorted(set(patients_by_claim.values())))


def _limit_approval(reply: ResponseDocument, amount: str) -> ResponseDocument:
    """Reduce a full approval to `amount`, which is allocated to the lines in order. The patient owes nothing."""
    try:
        total = money.minor_units(amount, money.digits_of(reply.currency), by_program=True)
    except Refused as refusal:
        raise RouteError(refusal, 422, field="amount") from None
    if not 0 <= total <= (reply.paid or 0):
        raise _bad_field("amount", f"give an amount from 0 to {in_words(reply.paid or 0, reply.currency)}")
    lines, remaining_amount = [], total
    for line in reply.lines:
        lines.append(replace(line, paid=min(remaining_amount, line.paid or 0)))
        remaining_amount -= lines[-1].paid or 0
    return replace(reply, lines=tuple(lines), paid=total, payment=total)


def _bad_field(field: str, detail: str) -> RouteError:
    return RouteError(Refused("cli.bad_value", f"{field}: {detail}"), 422, field=field)


ROUTES: Final = (
    Route(
        "POST",
        "plans",
        publish,
        COVER,
        "Publish a benefit plan. The body is the plan file.",
        accepts=("application/json",),
        returns=PublishedPlan,
        bytes_max=DOCUMENT_BYTES_MAX,
    ),
    Route(
        "POST",
        "coverages",
        cover,
        COVER,
        "Create or change a coverage, and issue its member card.",
        body=CoverageRequest,
        returns=IssuedCoverage,
    ),
    Route(
        "POST",
        "claims/{id}/decision",
        decide,
        ADJUDICATE,
        "Decide a claim, a prior authorisation or an appeal.",
        body=DecisionRequest,
        returns=ClaimSummary,
    ),
    Route(
        "POST",
        "payments",
        pay,
        PAY,
        "Pay approved claims, less recoupments.",
        body=PaymentRequest,
        returns=list[Payment],
        timeout_s=300,
    ),
    Route(
        "GET", "payments", list_payments, READ, "List payments.", query=PaymentFilter, returns=list[Payment]
    ),
)
