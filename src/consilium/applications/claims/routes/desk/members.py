"""The coverages of a provider's patients and of a payer's members: eligibility, claims by form, and lost cards."""

from __future__ import annotations

from datetime import date
from typing import Final

import msgspec

from consilium.appkit import Context, Request, Response, RouteError
from consilium.applications.claims.database.store import KnownCover, Side
from consilium.applications.claims.errors import UNKNOWN_CARD, UNKNOWN_CLAIM
from consilium.applications.claims.model.adjudication import PlanAccumulators, Service
from consilium.applications.claims.model.documents import is_replaced
from consilium.applications.claims.routes import submission
from consilium.applications.claims.routes.claim_views import claim_for
from consilium.applications.claims.routes.desk import claim_form
from consilium.applications.claims.routes.desk.presenter import Presenter, value_of
from consilium.applications.claims.routes.desk.views import (
    DeskBenefit,
    DeskCard,
    DeskEligibility,
    DeskLimit,
    DeskMembers,
)
from consilium.applications.claims.routes.desk.worklists import ROWS_MAX
from consilium.applications.claims.routes.service import service_of
from consilium.applications.claims.workflows.billing import used_on
from consilium.applications.claims.workflows.card_replacement import cards_numbered, replace_card

MEMBERS_MAX: Final = 2_000
"""The maximum number of coverages to list. A search by member number finds the others."""
NUMBER_CHARS: Final = 10
"""The length of a generated claim number."""


class MembersQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Selects a provider's or a payer's coverages, optionally those with one member number."""

    side: Side = "provider"
    number: str = ""


class EligibilityQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The date of service, which is today by default."""

    side: Side = "provider"
    day: date | None = None


async def list_members(context: Context, request: Request) -> Response:
    """List the coverages whose cards a provider has registered, or that a payer has issued."""
    presenter, query = await Presenter.of(context), request.parameters
    database = presenter.office.book
    stored_covers = await (
        cards_numbered(database, query.number) if query.number else database.all_covers(MEMBERS_MAX + 1)
    )
    listed_covers = [
        known_cover
        for known_cover in stored_covers[:MEMBERS_MAX]
        if not is_replaced(known_cover.text.cover)
        and (query.side == "provider" or known_cover.card is not None)
    ]
    members = await presenter.members(listed_covers)
    return presenter.response(DeskMembers(list(members.values()), len(stored_covers) > MEMBERS_MAX))


async def eligibility(context: Context, request: Request) -> Response:
    """Return a coverage's latest terms, the plan's benefits, and how much of each yearly limit the known claims have
    used.
    """
    presenter, side = await Presenter.of(context), request.parameters.side
    claims_context = presenter.office
    day = request.parameters.day or claims_context.today
    known_cover = await claims_context.billing.latest_cover(
        await _coverage(presenter, request.path["id"], side)
    )
    card_code, own_id = known_cover.view.look, claims_context.session.identity
    plan = await claims_context.billing.plans.on(known_cover.text.plan, day)
    deductible = out_of_pocket = None
    if plan is not None:
        accumulators, year = (
            PlanAccumulators(
                plan, await used_on(claims_context.session, claims_context.book, card_code, plan=plan)
            ),
            plan.year_of(day),
        )
        deductible = _limit(plan.deductible or None, accumulators.deductible[year])
        out_of_pocket = _limit(plan.patient_pays_at_most, accumulators.paid[year])
    claim_ids = [
        claim.id for claim in await claims_context.book.on_cover(card_code) if own_id == getattr(claim, side)
    ]
    view = DeskEligibility(
        member=presenter.member(known_cover, day),
        day=day,
        plan="" if plan is None else plan.name,
        currency="" if plan is None else plan.currency,
        deductible=deductible,
        out_of_pocket=out_of_pocket,
        benefits=[] if plan is None else [_benefit(plan_service) for plan_service in plan.services],
        claims=await presenter.claims(await claims_context.load_statuses(claim_ids[::-1][:ROWS_MAX])),
    )
    return presenter.response(view)


async def submit_claim(context: Context, request: Request) -> Response:
    """Submit the claim or prior authorisation that a clerk has entered, or a correction of an earlier one."""
    presenter = await Presenter.of(context)
    claims_context, form = presenter.office, request.value
    known_cover = await claims_context.billing.latest_cover(
        await _coverage(presenter, request.path["id"], "provider")
    )
    corrected_claim = None
    if form.corrects:
        corrected_claim = await claim_for(context, claims_context, form.corrects)
        if corrected_claim.id not in {
            claim_on_cover.id for claim_on_cover in await claims_context.book.on_cover(known_cover.view.look)
        }:
            raise RouteError(
                UNKNOWN_CLAIM("the claim to correct is for another coverage"), 422, field="corrects"
            )
    plan = await claims_context.billing.plans.on(known_cover.text.plan, min(line.day for line in form.lines))
    number = form.number.strip() or context.idempotency_key[:NUMBER_CHARS].upper()
    header = claim_form.Header(claims_context.session.identity, number, claims_context.today)
    bill = claim_form.bill_of(form, header, known_cover, plan, corrected_claim)
    claim = await submission.submit(claims_context, context.desk.log_read, bill, known_cover.view.look)
    if not (statuses := await claims_context.load_statuses([claim.id])):
        return presenter.response(None)  # The claim was submitted, and an erasure has deleted it since.
    # The clerk has just entered the claim, so its category does not hide it.
    return presenter.response(
        presenter.claim(statuses[0], presenter.member(known_cover, claims_context.today))
    )


async def replace_lost_card(context: Context, request: Request) -> Response:
    """Block a member's card and issue a new one. If the card was already replaced, return the current card."""
    presenter = await Presenter.of(context)
    claims_context, lost_cover = presenter.office, await _coverage(presenter, request.path["id"], "payer")
    async with (await service_of(context)).lock(lost_cover.text.cover.names):
        card = await replace_card(claims_context.session, claims_context.book, lost_cover)
    members = await presenter.members(await claims_context.book.cards_of(card.look))
    if card.look not in members:  # The patient has blocked the caller, or was erased, meanwhile.
        return presenter.response(None)
    return presenter.response(DeskCard(members[card.look], card.shown.code, card.code))


async def _coverage(presenter: Presenter, reference: str, side: Side) -> KnownCover:
    """Return the coverage with this reference, if the caller may see its patient."""
    covers = await presenter.office.book.query(lambda tables: tables.covers([reference], "reference"))
    if not covers or (side == "payer" and covers[0].card is None) or not await presenter.members(covers[:1]):
        raise RouteError(UNKNOWN_CARD(), 404)
    return covers[0]


def _limit(total: int | None, used_amount: int) -> DeskLimit | None:
    return None if total is None else DeskLimit(total, min(used_amount, total))


def _benefit(plan_service: Service) -> DeskBenefit:
    return DeskBenefit(
        title=plan_service.title,
        codes=[value_of(code) for code in plan_service.codes],
        percent=plan_service.pays_percent,
        copay=plan_service.copay_per_line + plan_service.copay_per_unit,
        price=plan_service.price_per_unit,
        needs_authorisation=plan_service.authorisation,
    )
