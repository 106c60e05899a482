"""Text and JSON output of the `consilium visit` commands, in the reader's time zone."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any, Final

from consilium.appkit import (
    Answer,
    Priced,
    format_local_time as written,
    local_clock as clock,
    local_day as day,
    plain_value as plain,
    plural,
    sheet,
    table,
    zone_of,
)
from consilium.applications.visit import contract
from consilium.applications.visit.client.queries import ListedOffer, NextStep, VisitDetails
from consilium.applications.visit.model.booking_note import Letter
from consilium.formats import money
from consilium.ledger.api import Refused

FOLLOWS: Final[Mapping[NextStep, str]] = {
    "agree": "the patient says that it did not take place: nothing is owed, unless they agree after all (`confirm`)",
    "come": "both sides join, from fifteen minutes before the start (`join`)",
    "free": "it is over, and nothing is owed",
    "owed": "any fee is owed: the clinic has collected it, or can collect it (`settle`)",
    "say": "the clinician records the outcome (`end`)",
    "settle": "the clinic settles it (`settle`)",
    "wait": "the clinician says that it took place; for a day the patient can object (`object`) or agree (`confirm`)",
}


NEXT: Final[Mapping[NextStep, str]] = {
    "agree": "the patient objects",
    "come": "both join",
    "free": "nothing is owed",
    "owed": "done",
    "say": "record the outcome",
    "settle": "settle it",
    "wait": "a day to object",
}
"""Short forms of FOLLOWS for table columns."""


def _waits_for(found: VisitDetails, time_ms: int, obstacle: Refused | None) -> tuple[str, str]:
    """Return a visit's next step in a short and a long form, taking into account who has already joined."""
    if obstacle is not None:
        lacks = "licence" if obstacle.code == contract.NOT_LICENSED.code else "permit"
        return f"no {lacks}: cancel it", f"it cannot take place, and nothing is owed. {obstacle.entry.cause}"
    follows, visit = found.follows(time_ms), found.visit
    if follows != "come" or (visit.patient_ms, visit.clinician_ms) == (None, None):
        return NEXT[follows], FOLLOWS[follows]
    if visit.patient_ms is not None and visit.clinician_ms is not None:
        return NEXT["say"], FOLLOWS["say"]
    who = "patient" if visit.patient_ms is None else "clinician"
    return f"the {who} joins", f"the {who} joins too, before {clock(visit.until_ms)} (`join`)"


def price(offer: contract.Offered, prices: Mapping[bytes, Priced]) -> str:
    """Format the fee for one slot."""
    if offer.currency is None:
        return "none"
    known = prices.get(offer.currency)
    return str(offer.fee) if known is None else f"{money.written(offer.fee, known.digits)} {known.code}"


def places(found: Sequence[ListedOffer], prices: Mapping[bytes, Priced], time_ms: int) -> Answer:
    """Format a clinic's free slots with one row per offer and local day, earliest first."""
    found = sorted(found, key=lambda one: one.begins_ms(min(one.free(time_ms), default=0)))
    value = [
        {
            "offer": one.id.hex(),
            "practitioner": one.offer.practitioner.hex(),
            "minutes": one.offer.minutes,
            "fee": price(one.offer, prices),
            "notice_ms": one.offer.notice_ms,
            "free_ms": [one.begins_ms(place) for place in one.free(time_ms)],
        }
        for one in found
    ]
    rows = [
        (
            *free,
            f"{one.offer.minutes} min",
            price(one.offer, prices),
            one.offer.practitioner.hex(),
            one.id.hex(),
        )
        for one in found
        for free in _free_by_day(one, time_ms)
    ]
    if not found:
        return Answer(value, "nothing is offered in these days")
    columns = ("day", "free", "length", "fee", "with", "offer")
    zones = _zones(ms for one in found for ms in (one.offer.from_ms, one.offer.until_ms - 1))
    return Answer(value, table(f"free times in {zones}", columns, rows))


def _free_by_day(hours: ListedOffer, time_ms: int) -> list[tuple[str, str]]:
    """Group an offer's free slots by the reader's local day, because an offer may span their midnight."""
    days = groupby(map(hours.begins_ms, hours.free(time_ms)), key=day)
    found = [(called, ", ".join(map(clock, times))) for called, times in days]
    return found or [(day(hours.offer.from_ms), "all taken")]


def _zones(times_ms: Iterable[int]) -> str:
    """Return the name of the reader's time zone, or both names if daylight saving time changes in between."""
    return " and then ".join(dict.fromkeys(map(zone_of, sorted(times_ms))))


def visits(
    found: Sequence[VisitDetails],
    time_ms: int,
    obstacles: Mapping[bytes, Refused],
    letters: Mapping[bytes, Letter] | None = None,
) -> Answer:
    """Format a clinic's visits, with the patients' details if `letters` is given."""
    if not found:
        return Answer([], "no visits in these days")
    values: list[dict[str, Any]] = []
    rows: list[tuple[str, ...]] = []
    for one in found:
        when = (day(one.visit.from_ms, has_year=False), clock(one.visit.from_ms))
        why = obstacles.get(one.id)
        row = (one.id.hex(), one.visit.state, _joined(one.visit, "both"), _waits_for(one, time_ms, why)[0])
        if letters is None:
            rows.append((*when, *row))
            values.append(value(one, time_ms, why))
            continue
        wrote = letters.get(one.id)
        rows.append((*when, *(("", "") if wrote is None else (wrote.name, wrote.contact)), *row))
        values.append({**value(one, time_ms, why), "letter": plain(wrote)})
    head = f"{plural(len(found), 'visit')}, times in {_zones(one.visit.from_ms for one in found)}"
    if letters is None:
        return Answer(values, table(head, ("day", "time", "visit", "state", "joined", "next"), rows))
    columns = ("day", "time", "name", "phone", "visit", "state", "joined", "next")
    return Answer(values, table(head, columns, rows))


def value(found: VisitDetails, time_ms: int, obstacle: Refused | None) -> dict[str, Any]:
    """Return a visit as a JSON object."""
    why = None if obstacle is None else obstacle.code
    return {"visit": found.id.hex(), "follows": found.follows(time_ms), "obstacle": why, **plain(found.visit)}


def details(
    found: VisitDetails,
    letter: Letter | None,
    prices: Mapping[bytes, Priced],
    time_ms: int,
    obstacle: Refused | None,
) -> Answer:
    """Format the full details of one visit."""
    visit, offer = found.visit, found.offer
    rows = [
        ("visit", found.id.hex()),
        ("begins", written(visit.from_ms)),
        ("ends", written(visit.until_ms)),
        ("clinic", visit.clinic.hex()),
        ("state", visit.state),
        ("joined", _joined(visit)),
        ("next step", _waits_for(found, time_ms, obstacle)[1]),
        ("form", visit.form.hex()),
    ]
    if found.fee and visit.state == "booked" and time_ms < visit.from_ms and obstacle is None:
        rows.insert(3, ("cancel before", f"{written(found.notice_ms)}: later the fee is owed"))
    if offer is not None:
        rows[3:3] = [("with", offer.practitioner.hex()), ("fee", price(offer, prices))]
    given = value(found, time_ms, obstacle)
    if letter is not None:
        rows += [(name, str(text)) for name, text in plain(letter).items() if text]
        given["letter"] = plain(letter)
    return Answer(given, sheet("", rows))


def _joined(visit: contract.Visit, both: str = "clinician and patient") -> str:
    if visit.clinician_ms is not None:
        return "clinician" if visit.patient_ms is None else both
    return "nobody" if visit.patient_ms is None else "patient"
