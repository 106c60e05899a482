"""Answer a claim status request (276) with a 277."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from consilium.appkit import sensitivity
from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim, KnownCover, QueuedClaim
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.formats.x12_names import control_number
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.documents import ClaimDocument
from consilium.applications.claims.routes.claim_views import categories_of
from consilium.applications.claims.routes.edi import statuses, values
from consilium.applications.claims.routes.edi.exchange import Exchange
from consilium.applications.claims.routes.edi.statuses import StatusCode
from consilium.applications.claims.workflows.billing import called
from consilium.applications.claims.workflows.members import Member
from consilium.formats import strict
from consilium.ledger.api import Refused, refused_by_others

if TYPE_CHECKING:
    from consilium.applications.claims.database.tables import ClaimsTables

Path = tuple[x12.StatusLevel, ...]

MATCHES_MAX: Final = 20
"""The maximum number of claims that are reported for one request. The newest ones count."""
_UNSUPPORTED: Final = StatusCode("E0", "21")


async def answer_status(exchange: Exchange, request: x12.ClaimStatus, now: datetime) -> x12.ClaimStatus:
    """Report the claims that match each request: by control number, by the provider's number, or by dates."""
    paths = [path for path in x12.walk(request.levels) if path[-1].tracking]
    members_by_path = {path: member for path in paths if (member := _member(path))}
    covers_by_member = await exchange.cards(list(members_by_path.values()))
    answers: dict[Path, list[x12.Tracking]] = {}
    for path in paths:
        member_covers = covers_by_member[members_by_path[path]] if path in members_by_path else None
        answers[path] = [
            tracking
            for inquiry in path[-1].tracking
            for tracking in await _answer(exchange, inquiry, member_covers, now)
        ]
    levels = x12.rewrite(
        request.levels,
        lambda path: replace(path[-1], birth_date=None, gender="", tracking=tuple(answers.get(path, ()))),
    )
    return x12.ClaimStatus(header=x12.Header.of("277", request.header.reference, now), levels=levels)


def _member(path: Path) -> Member | None:
    subscriber, dependent = x12.level_in(path, "22"), x12.level_in(path, "23")
    if subscriber is None:
        return None
    member = values.member_of(subscriber.party, dependent.party if dependent else None, path[0].party)
    birth_date = (dependent or subscriber).birth_date
    return member._replace(birth_date="" if birth_date is None else birth_date.isoformat())


async def _answer(
    exchange: Exchange, inquiry: x12.Tracking, covers: Sequence[KnownCover] | Refused | None, now: datetime
) -> list[x12.Tracking]:
    echo = replace(inquiry, type="2", amounts=(), lines=())
    if covers is None:
        return [replace(echo, statuses=(_status(_UNSUPPORTED, now),))]
    if isinstance(covers, Refused):
        return [
            replace(
                echo, statuses=(_status(statuses.status_of_error(covers)[0]._replace(category="E0"), now),)
            )
        ]
    claims_context, card_codes = exchange.office, [known_cover.view.look for known_cover in covers]

    def load_claims(tables: ClaimsTables) -> tuple[list[KnownClaim], list[tuple[QueuedClaim, ClaimDocument]]]:
        all_card_codes = list(
            dict.fromkeys(
                related_code for card_code in card_codes for related_code in tables.card_codes_of(card_code)
            )
        )
        queued = [
            queued_claim for card_code in all_card_codes for queued_claim in tables.queue.on_cover(card_code)
        ]
        with strict.collect():
            return tables.on_cover(*all_card_codes), [
                (queued_claim, read_bills(queued_claim.document)[0]) for queued_claim in queued
            ]

    all_claims, all_queued = await claims_context.book.query(load_claims)
    patient = covers[0].text.person
    claims = await exchange.readable(patient, all_claims, categories_of)
    queued = await exchange.readable(
        patient, all_queued, lambda pair: sensitivity.categories_of(pair[1].document)
    )
    matching_ids = [
        claim.id
        for claim in claims
        if claim.provider == claims_context.session.identity
        and _matches(inquiry, claim.text.bill, called(claim), _payer_numbers(claim))
    ]
    trackings = [
        _of_claim(echo, status, now)
        for status in await claims_context.load_statuses(matching_ids[-MATCHES_MAX:])
    ]
    submitted_controls = {control_number(claim.text.bill, claim.id) for claim in claims}
    trackings += [
        _of_queued(echo, queued_claim, bill, now)
        for queued_claim, bill in queued
        if queued_claim.control not in submitted_controls
        and _matches(inquiry, bill, queued_claim.number, (queued_claim.control,))
    ]
    if not trackings:
        return [replace(echo, statuses=(_status(statuses.NOT_FOUND, now),))]
    exchange.disclosed.add(covers[0].text.person)
    return trackings[-MATCHES_MAX:]


def _payer_numbers(claim: KnownClaim) -> tuple[str, ...]:
    response_numbers = () if claim.reply is None else values.bare(claim.reply.reply.names)
    return control_number(claim.text.bill, claim.id), claim.id.hex(), *response_numbers


def _matches(
    inquiry: x12.Tracking, bill: ClaimDocument, claim_number: str, payer_numbers: Sequence[str]
) -> bool:
    if bill.use != "claim":
        return False
    if requested_payer_number := x12.reference(inquiry.references, "1K"):
        return requested_payer_number.upper() in (payer_number.upper() for payer_number in payer_numbers)
    if provider_number := x12.reference(inquiry.references, "EJ"):
        return provider_number == claim_number
    if inquiry.number == claim_number:
        return True
    periods = [*inquiry.dates, *(day for line in inquiry.lines for day in line.dates)]
    days = [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
    charge = x12.find(inquiry.amounts, "T3")
    return (charge is None or charge.value == values.major(bill.total, bill.currency)) and any(
        period.start <= day <= period.end for period in periods if period.start and period.end for day in days
    )


def _of_claim(echo: x12.Tracking, claim_status: ClaimStatus, now: datetime) -> x12.Tracking:
    claim, state = claim_status
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    state_name = "over" if state is None else "appealed" if state.appealed is not None else state.state
    status = replace(
        _status(statuses.STATES[state_name], now), charge=values.major(bill.total, bill.currency)
    )
    if reply is not None and state_name in ("denied", "granted", "paid"):
        paid = 0 if state_name == "denied" else totals.payable(reply)
        status = replace(status, paid=values.major(paid, bill.currency), adjudicated_on=reply.written)
    return _tracking(echo, status, control_number(bill, claim.id), called(claim))


def _of_queued(echo: x12.Tracking, queued: QueuedClaim, bill: ClaimDocument, now: datetime) -> x12.Tracking:
    code = statuses.RECEIVED
    if queued.error is not None:
        code = statuses.status_of_error(refused_by_others(*queued.error))[0]
    status = replace(_status(code, now), charge=values.major(bill.total, bill.currency))
    return _tracking(echo, status, queued.control, queued.number)


def _tracking(
    echo: x12.Tracking, status: x12.Status, payer_claim_number: str, provider_claim_number: str
) -> x12.Tracking:
    other_references = (reference for reference in echo.references if reference.qualifier not in ("1K", "EJ"))
    references = (
        x12.Reference("1K", payer_claim_number),
        x12.Reference("EJ", values.plain_text(provider_claim_number, 50)),
        *other_references,
    )
    return replace(echo, statuses=(status,), references=references)


def _status(code: StatusCode, now: datetime) -> x12.Status:
    return x12.Status(category=code.category, code=code.code, entity=code.entity, day=now.date())
