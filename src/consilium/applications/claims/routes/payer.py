"""The JSON routes with which a payer publishes plans, covers patients, decides claims and pays."""

from __future__ import annotations

from collections import defaultdict
from datetime import date
from typing import Annotated, Final, Literal

import msgspec
from msgspec.structs import replace

from consilium.appkit import Context, Request, Response, Route, RouteError
from consilium.applications.claims.cli import parsers, tables
from consilium.applications.claims.cli.context import ClaimsContext
from consilium.applications.claims.cli.payer import issue_card, ledger_account, plan_named, publish_plan
from consilium.applications.claims.database.store import KnownPayment
from consilium.applications.claims.formats.fhir import read_covers
from consilium.applications.claims.formats.fhir_builders import reference
from consilium.applications.claims.formats.fhir_coverages import written_member_ids
from consilium.applications.claims.model.documents import Reply, Word
from consilium.applications.claims.model.plan_terms import read as read_plan
from consilium.applications.claims.model.totals import in_words
from consilium.applications.claims.routes.access import ADJUDICATE, COVER, PAY, READ
from consilium.applications.claims.routes.claim_views import ClaimSummary, claim_for, summary_response
from consilium.applications.claims.routes.provider import LISTED_MAX
from consilium.applications.claims.routes.service import office_of, patients_of, service_of
from consilium.applications.claims.workflows.payer import AmountDue, review_reason
from consilium.applications.claims.workflows.payer_match import institution_names, require_own_coverage
from consilium.contracts.api import DOCUMENT_BYTES_MAX
from consilium.formats import Json, encode_document as encoded, money
from consilium.ledger.api import Refused

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$")]


class PublishedPlan(msgspec.Struct, frozen=True):
    """A published benefit plan. A coverage refers to it by `name`."""

    name: str
    version: int
    digest: str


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
    """The claims to settle, or none for all that are due.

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
    office, plan = await office_of(context), read_plan(request.body)
    name = parsers.document_name(plan.name)
    digest = await publish_plan(office.session, request.body, name, plan.version)
    return PublishedPlan(name, plan.version, digest.hex())


async def cover(context: Context, request: Request) -> Response:
    """Create or change a coverage, and return its member card."""
    service, asked = await service_of(context), request.value
    office, own, patient = service.office, context.session.identity, bytes.fromhex(asked.patient)
    if asked.resource is None:
        if not asked.name:
            raise _bad_field("name", "give the patient's name, or a Coverage as `resource`")
        terms = parsers.coverage(own, patient, asked.name, asked.first_day, asked.last_day)
        if asked.first_day is None:
            before = await office.book.covers(terms.names)
            first_day = before[0].text.cover.first_day if before else office.today
            terms = parsers.coverage(own, patient, asked.name, first_day, asked.last_day)
    else:
        found = read_covers(encoded(asked.resource))
        if len(found) != 1 or not found[0].names or asked.name or asked.first_day or asked.last_day:
            raise _bad_field("resource", "give one Coverage with an identifier, and omit the name and dates")
        terms = found[0]
        require_own_coverage(terms, own, asked.payor or (await institution_names(office.session)).get(own))
    plan = await plan_named(office.session, asked.plan) if asked.plan else None
    async with service.lock(terms.names):
        card = (await issue_card(office, terms, patient, plan)).card
    issued = IssuedCoverage(card.shown.code, card.code, written_member_ids(terms), reference(terms.names))
    return Response(issued, patients=[patient])


async def decide(context: Context, request: Request) -> Response:
    """Decide a claim, a prior authorisation or an appeal."""
    service, asked = await service_of(context), request.value
    office, reason = service.office, review_reason(asked.reason) if asked.reason else ""
    claim = await claim_for(context, office, request.path["id"])
    if asked.amount and (asked.decision != "grant" or claim.text.bill.use != "claim"):
        raise _bad_field("amount", "only the decision `grant` on a claim for payment takes an amount")
    async with service.lock(claim.look):  # Each decision changes the deductible of the next.
        claim = await office.book.claim(claim.id) or claim
        if asked.decision == "by-plan":
            reply = await office.paying.decide(claim, reviewed=asked.reviewed, is_distinct=bool(reason))
        elif asked.decision == "grant":
            reply = parsers.reply(claim, None, office.today)
            reply = _limited(reply, asked.amount) if asked.amount else reply
        elif reason:
            reply, reason = parsers.reply(claim, reason, office.today), ""
        else:
            raise _bad_field("reason", "a denial needs a reason")
        await office.paying.answer(reply, claim, reason=reason)
    return await summary_response(office, claim)


async def pay(context: Context, request: Request) -> Response:
    """Pay what is due, in one payment for each provider and currency."""
    service, asked = await service_of(context), request.value
    office, source = service.office, money.currency_code(asked.from_account) if asked.from_account else None
    chosen = {(await office.claim(one)).id for one in asked.claims}
    paid: list[KnownPayment] = []
    async with service.lock("payments"):
        groups: defaultdict[tuple[bytes, str], list[AmountDue]] = defaultdict(list)
        for one in await office.paying.due():
            currency = one.claim.text.bill.currency
            if (not chosen or one.claim.id in chosen) and source in (None, currency):
                groups[one.claim.provider, currency].append(one)
        for (provider, _), due in groups.items():
            account = None if source is None else await ledger_account(office.session, source, provider)
            paid += await office.paying.pay_due(due, account)
    return await payments_response(context, office, paid)


async def list_payments(context: Context, request: Request) -> Response:
    """List the payments that the institution has made or received."""
    office, page = await office_of(context), request.parameters
    found = (await office.book.payments())[page.offset : page.offset + page.limit]
    return await payments_response(context, office, found)


async def payments_response(context: Context, office: ClaimsContext, found: list[KnownPayment]) -> Response:
    """Describe payments. A line has no claim number if the caller may not see its patient."""
    ids = {claim for one in found for claim in one.claims}
    claims = await office.book.query(lambda stored: [claim for one in ids if (claim := stored.claim(one))])
    patients = await patients_of(office, claims)
    shown = await context.visible(set(patients.values()))
    named = {one.id: one for one in claims if patients.get(one.id) in shown}
    payments = [msgspec.convert(tables.payment_value(one, named), Payment) for one in found]
    return Response(payments, patients=sorted(shown))


def _limited(reply: Reply, amount: str) -> Reply:
    """Reduce a full approval to an amount, which pays the lines in order. The patient owes nothing."""
    try:
        total = money.minor_units(amount, money.digits_of(reply.currency), by_program=True)
    except Refused as refusal:
        raise RouteError(refusal, 422, field="amount") from None
    if not 0 <= total <= (reply.paid or 0):
        raise _bad_field("amount", f"give 0 to {in_words(reply.paid or 0, reply.currency)}")
    lines, left = [], total
    for line in reply.lines:
        lines.append(replace(line, paid=min(left, line.paid or 0)))
        left -= lines[-1].paid or 0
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
