"""Answer an eligibility inquiry (270) with a 271, from the registered card and the published plan."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Final

from msgspec.structs import replace

from consilium.applications.claims.database.store import KnownCover
from consilium.applications.claims.formats import x12
from consilium.applications.claims.model.adjudication import Plan
from consilium.applications.claims.model.documents import ClaimDocument, Line
from consilium.applications.claims.routes.edi import values
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.workflows import eligibility
from consilium.applications.claims.workflows.billing import used_on
from consilium.applications.claims.workflows.members import Member, OtherPerson, card_on
from consilium.ledger.api import Refused

Path = tuple[x12.EligibilityLevel, ...]

WHOLE_PLAN: Final = ("30",)
_ESTIMATE: Final = x12.Message("The remaining amount counts only the claims of this provider.")
_BY_PROCEDURE: Final = x12.Message("The plan lists its benefits by procedure code. Ask with EQ02.")


async def answer_eligibility(exchange: Exchange, request: x12.Eligibility, now: datetime) -> x12.Eligibility:
    """Build the 271 response for each subscriber or dependent in a 270 inquiry.

    A member whose card is not registered is rejected with an AAA segment.
    """
    members = {path: member for path in x12.walk(request.levels) if (member := _patient(path))}
    cards = await exchange.cards(list(members.values()))
    answers: dict[Path, x12.EligibilityLevel] = {}
    for path, member in members.items():
        member_cards, level = cards[member], _echo(path[-1])
        if isinstance(member_cards, Refused):
            rejections = (member_rejection(member_cards, is_dependent=member.is_dependent),)
            answers[path] = replace(level, party=replace(level.party, rejections=rejections))
        else:
            exchange.disclosed.add(member_cards[0].text.person)
            answers[path] = replace(level, benefits=await _benefits(exchange, path[-1], member_cards))
    levels = x12.rewrite(request.levels, lambda path: answers.get(path) or _echo(path[-1]))
    return x12.Eligibility(header=x12.Header.of("271", request.header.reference, now), levels=levels)


def member_rejection(error: Refused, *, is_dependent: bool) -> x12.Rejection:
    """Return the AAA segment with which a 271 or a 278 rejects a member whose card cannot be used.

    75 is an unknown subscriber, 73 a wrong subscriber name, and 67 an unknown patient.
    """
    return x12.Rejection("N", "67" if is_dependent else "73" if isinstance(error, OtherPerson) else "75", "C")


def _patient(path: Path) -> Member | None:
    """Return the patient that a hierarchical level (HL) of a 270 asks about, or None if the level has no inquiry of its
    own and only contains other levels, such as a dependent's.
    """
    level, subscriber = path[-1], x12.level_in(path, "22")
    if subscriber is None or (level.children and not level.inquiries):
        return None
    return values.member_of(subscriber.party, None if level is subscriber else level.party, path[0].party)


def _echo(level: x12.EligibilityLevel) -> x12.EligibilityLevel:
    return replace(level, inquiries=(), traces=tuple(replace(trace, type="2") for trace in level.traces))


async def _benefits(
    exchange: Exchange, level: x12.EligibilityLevel, cards: Sequence[KnownCover]
) -> tuple[x12.Benefit, ...]:
    office = exchange.office
    period = x12.find(
        (*level.party.dates, *(day for inquiry in level.inquiries for day in inquiry.dates)), "291", "472"
    )
    day = (period and period.start) or office.today
    card = card_on(cards, day)
    procedures = [inquiry.procedure for inquiry in level.inquiries if len(inquiry.procedure) > 1]
    plan = await office.billing.plans.on(card.text.plan, day)
    usage = await used_on(office.session, office.book, card.view.look, plan=plan)
    eligibility_query = eligibility.Question(
        asked=_inquiry_bill(procedures, day), first_day=day, last_day=period.end if period else None
    )
    eligibility_result = eligibility.judge(
        eligibility_query, card.text.cover, plan, usage, time_ms=office.session.clock_ms, zone=UTC
    )
    cover = card.text.cover
    dates = [
        x12.Period.of(code, boundary_day)
        for code, boundary_day in (("346", cover.first_day), ("347", cover.last_day))
        if boundary_day
    ]
    plan_name = "" if plan is None else values.plain_text(plan.name, 50)
    status = x12.Benefit(
        code="1" if eligibility_result.in_force else "6",
        services=WHOLE_PLAN,
        plan=plan_name,
        dates=tuple(dates),
    )
    if not eligibility_result.in_force or plan is None:
        return (status,)
    benefits = [
        status,
        *_limit_benefits("C", eligibility_result.deductible, plan),
        *_limit_benefits("G", eligibility_result.most, plan),
    ]
    for procedure, service_estimate in zip(procedures, eligibility_result.services, strict=True):
        benefits += _procedure_benefits(procedure, service_estimate, plan)
    service_types = {
        service_type: None
        for inquiry in level.inquiries
        for service_type in inquiry.services
        if service_type not in WHOLE_PLAN
    }
    if service_types:
        benefits.append(x12.Benefit(code="U", services=tuple(service_types), messages=(_BY_PROCEDURE,)))
    return tuple(benefits)


def _inquiry_bill(procedures: Sequence[tuple[str, ...]], day: date) -> ClaimDocument:
    lines = tuple(
        Line(number=number, service=(f"{values.code_system(*procedure[:2])}|{procedure[1]}",), net=0)
        for number, procedure in enumerate(procedures, 1)
    )
    return ClaimDocument(
        document=b"",
        names=(),
        numbers=(),
        use="standard",
        patient=(),
        provider=(),
        payer=(),
        written=day,
        currency="",
        lines=lines,
        total=0,
        insurance=(),
    )


def _limit_benefits(code: str, limit: eligibility.Limit | None, plan: Plan) -> Iterator[x12.Benefit]:
    """Yield two benefit segments for a yearly limit: its full amount and its remaining amount."""
    if limit is not None:
        period_qualifier = "23" if plan.year_begins == "01-01" else "22"
        benefit = x12.Benefit(code=code, coverage_level="IND", services=WHOLE_PLAN, period=period_qualifier)
        remaining_amount = values.major(limit.whole - limit.used, plan.currency)
        yield replace(benefit, amount=values.major(limit.whole, plan.currency))
        yield replace(benefit, period="29", amount=remaining_amount, messages=(_ESTIMATE,))


def _procedure_benefits(
    procedure: tuple[str, ...], service_estimate: eligibility.Offer, plan: Plan
) -> Iterator[x12.Benefit]:
    """Yield whether a procedure is covered, its coinsurance and its copayment."""
    service_index = plan.entry_for(service_estimate.service)
    if not service_estimate.covered or service_index is None:
        yield x12.Benefit(code="I", procedure=procedure)
        return
    plan_service = plan.services[service_index]
    yield x12.Benefit(
        code="1", procedure=procedure, needs_authorisation="Y" if service_estimate.authorisation else "N"
    )
    yield x12.Benefit(code="A", procedure=procedure, share=(100 - Decimal(plan_service.pays_percent)) / 100)
    if copay := plan_service.copay_per_unit + plan_service.copay_per_line:
        yield x12.Benefit(code="B", procedure=procedure, amount=values.major(copay, plan.currency))
