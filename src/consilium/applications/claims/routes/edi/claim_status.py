"""Answer a claim status request (276) with a 277."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from consilium.applications.claims.cli.tables import ClaimStatus
from consilium.applications.claims.database.store import KnownClaim, KnownCover, QueuedClaim
from consilium.applications.claims.formats import x12
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.formats.x12_names import control_number
from consilium.applications.claims.model import totals
from consilium.applications.claims.model.documents import Bill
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
    members = {path: member for path in paths if (member := _member(path))}
    cards = await exchange.cards(list(members.values()))
    answers: dict[Path, list[x12.Tracking]] = {}
    for path in paths:
        found = cards[members[path]] if path in members else None
        answers[path] = [
            one for asked in path[-1].tracking for one in await _answer(exchange, asked, found, now)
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
    born = (dependent or subscriber).birth_date
    return member._replace(birth_date="" if born is None else born.isoformat())


async def _answer(
    exchange: Exchange, asked: x12.Tracking, cards: Sequence[KnownCover] | Refused | None, now: datetime
) -> list[x12.Tracking]:
    echo = replace(asked, type="2", amounts=(), lines=())
    if cards is None:
        return [replace(echo, statuses=(_status(_UNSUPPORTED, now),))]
    if isinstance(cards, Refused):
        return [
            replace(
                echo, statuses=(_status(statuses.status_of_error(cards)[0]._replace(category="E0"), now),)
            )
        ]
    office, looks = exchange.office, [one.view.look for one in cards]

    def stored(tables: ClaimsTables) -> tuple[list[KnownClaim], list[tuple[QueuedClaim, Bill]]]:
        every = list(dict.fromkeys(one for look in looks for one in tables.looks_of(look)))
        queued = [one for look in every for one in tables.queue.on_cover(look)]
        with strict.collect():
            return tables.on_cover(*every), [(one, read_bills(one.document)[0]) for one in queued]

    claims, queued = await office.book.query(stored)
    ids = [
        one.id
        for one in claims
        if one.provider == office.session.identity
        and _matches(asked, one.text.bill, called(one), _payer_numbers(one))
    ]
    found = [_of_claim(echo, one, now) for one in await office.seen(ids[-MATCHES_MAX:])]
    known = {control_number(one.text.bill, one.id) for one in claims}
    found += [
        _of_queued(echo, one, bill, now)
        for one, bill in queued
        if one.control not in known and _matches(asked, bill, one.number, (one.control,))
    ]
    if not found:
        return [replace(echo, statuses=(_status(statuses.NOT_FOUND, now),))]
    exchange.disclosed.add(cards[0].text.person)
    return found[-MATCHES_MAX:]


def _payer_numbers(claim: KnownClaim) -> tuple[str, ...]:
    own = () if claim.reply is None else values.bare(claim.reply.reply.names)
    return control_number(claim.text.bill, claim.id), claim.id.hex(), *own


def _matches(asked: x12.Tracking, bill: Bill, number: str, payer_numbers: Sequence[str]) -> bool:
    if bill.use != "claim":
        return False
    if control := x12.reference(asked.references, "1K"):
        return control.upper() in (one.upper() for one in payer_numbers)
    if own := x12.reference(asked.references, "EJ"):
        return own == number
    if asked.number == number:
        return True
    periods = [*asked.dates, *(day for line in asked.lines for day in line.dates)]
    days = [day for line in bill.lines for day in (line.first_day, line.last_day) if day is not None]
    charge = x12.find(asked.amounts, "T3")
    return (charge is None or charge.value == values.major(bill.total, bill.currency)) and any(
        one.start <= day <= one.end for one in periods if one.start and one.end for day in days
    )


def _of_claim(echo: x12.Tracking, seen: ClaimStatus, now: datetime) -> x12.Tracking:
    claim, state = seen
    bill, reply = claim.text.bill, None if claim.reply is None else claim.reply.reply
    name = "over" if state is None else "appealed" if state.appealed is not None else state.state
    status = replace(_status(statuses.STATES[name], now), charge=values.major(bill.total, bill.currency))
    if reply is not None and name in ("denied", "granted", "paid"):
        paid = 0 if name == "denied" else totals.payable(reply)
        status = replace(status, paid=values.major(paid, bill.currency), adjudicated_on=reply.written)
    return _tracking(echo, status, control_number(bill, claim.id), called(claim))


def _of_queued(echo: x12.Tracking, queued: QueuedClaim, bill: Bill, now: datetime) -> x12.Tracking:
    code = statuses.RECEIVED
    if queued.error is not None:
        code = statuses.status_of_error(refused_by_others(*queued.error))[0]
    status = replace(_status(code, now), charge=values.major(bill.total, bill.currency))
    return _tracking(echo, status, queued.control, queued.number)


def _tracking(echo: x12.Tracking, status: x12.Status, control: str, number: str) -> x12.Tracking:
    others = (one for one in echo.references if one.qualifier not in ("1K", "EJ"))
    references = (x12.Reference("1K", control), x12.Reference("EJ", values.plain_text(number, 50)), *others)
    return replace(echo, statuses=(status,), references=references)


def _status(code: StatusCode, now: datetime) -> x12.Status:
    return x12.Status(category=code.category, code=code.code, entity=code.entity, day=now.date())
