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
"""The length of the list of coverages. A search by member number finds the others."""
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
    book = presenter.office.book
    found = await (cards_numbered(book, query.number) if query.number else book.all_covers(MEMBERS_MAX + 1))
    current = [
        one
        for one in found[:MEMBERS_MAX]
        if not is_replaced(one.text.cover) and (query.side == "provider" or one.card is not None)
    ]
    members = await presenter.members(current)
    return presenter.response(DeskMembers(list(members.values()), len(found) > MEMBERS_MAX))


async def eligibility(context: Context, request: Request) -> Response:
    """Return a coverage's latest terms, the plan's benefits, and what the known claims have used."""
    presenter, side = await Presenter.of(context), request.parameters.side
    office = presenter.office
    day = request.parameters.day or office.today
    known = await office.billing.current(await _coverage(presenter, request.path["id"], side))
    look, own = known.view.look, office.session.identity
    plan = await office.billing.plans.on(known.text.plan, day)
    deductible = out_of_pocket = None
    if plan is not None:
        used, year = (
            PlanAccumulators(plan, await used_on(office.session, office.book, look)),
            plan.year_of(day),
        )
        deductible = _limit(plan.deductible or None, used.deductible[year])
        out_of_pocket = _limit(plan.patient_pays_at_most, used.paid[year])
    claims = [one.id for one in await office.book.on_cover(look) if own == getattr(one, side)]
    view = DeskEligibility(
        member=(await presenter.members([known], day))[look],
        day=day,
        plan="" if plan is None else plan.name,
        currency="" if plan is None else plan.currency,
        deductible=deductible,
        out_of_pocket=out_of_pocket,
        benefits=[] if plan is None else [_benefit(one) for one in plan.services],
        claims=await presenter.claims(await office.seen(claims[::-1][:ROWS_MAX])),
    )
    return presenter.response(view)


async def submit_claim(context: Context, request: Request) -> Response:
    """Submit the claim or prior authorisation that a clerk has entered, or a correction of an earlier one."""
    presenter = await Presenter.of(context)
    office, form = presenter.office, request.value
    known = await office.billing.current(await _coverage(presenter, request.path["id"], "provider"))
    corrected = None
    if form.corrects:
        corrected = await office.claim(form.corrects)
        if corrected.id not in {one.id for one in await office.book.on_cover(known.view.look)}:
            raise RouteError(
                UNKNOWN_CLAIM("the claim to correct is for another coverage"), 422, field="corrects"
            )
    plan = await office.billing.plans.on(known.text.plan, min(line.day for line in form.lines))
    number = form.number.strip() or context.idempotency_key[:NUMBER_CHARS].upper()
    header = claim_form.Header(office.session.identity, number, office.today)
    claim = await office.billing.submit(claim_form.bill_of(form, header, known, plan, corrected))
    (row,) = await presenter.claims(await office.seen([claim.id]))
    return presenter.response(row)


async def replace_lost_card(context: Context, request: Request) -> Response:
    """Block a member's card and issue a new one. If the card was already replaced, return the current card."""
    presenter = await Presenter.of(context)
    office, lost = presenter.office, await _coverage(presenter, request.path["id"], "payer")
    async with (await service_of(context)).lock(lost.text.cover.names):
        card = await replace_card(office.session, office.book, lost)
    members = await presenter.members(await office.book.cards_of(card.look))
    return presenter.response(DeskCard(members[card.look], card.shown.code, card.code))


async def _coverage(presenter: Presenter, reference: str, side: Side) -> KnownCover:
    """Return the coverage with this reference, if the caller may see its patient."""
    found = await presenter.office.book.query(lambda tables: tables.covers([reference], "reference"))
    if not found or (side == "payer" and found[0].card is None) or not await presenter.members(found[:1]):
        raise RouteError(UNKNOWN_CARD(), 404)
    return found[0]


def _limit(total: int | None, used: int) -> DeskLimit | None:
    return None if total is None else DeskLimit(total, min(used, total))


def _benefit(entry: Service) -> DeskBenefit:
    return DeskBenefit(
        title=entry.title,
        codes=[value_of(one) for one in entry.codes],
        percent=entry.pays_percent,
        copay=entry.copay_per_line + entry.copay_per_unit,
        price=entry.price_per_unit,
        needs_authorisation=entry.authorisation,
    )
