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

NEXT_STEP_TEXTS: Final[Mapping[NextStep, str]] = {
    "agree": "the patient says that it did not take place: nothing is owed, unless they agree after all (`confirm`)",
    "come": "both sides join, from fifteen minutes before the start (`join`)",
    "free": "it is over, and nothing is owed",
    "owed": "any fee is owed: the clinic has collected it, or can collect it (`settle`)",
    "say": "the clinician records the outcome (`end`)",
    "settle": "the clinic settles it (`settle`)",
    "wait": "the clinician says that it took place; for a day the patient can object (`object`) or agree (`confirm`)",
}


NEXT_STEP_LABELS: Final[Mapping[NextStep, str]] = {
    "agree": "the patient objects",
    "come": "both join",
    "free": "nothing is owed",
    "owed": "done",
    "say": "record the outcome",
    "settle": "settle it",
    "wait": "a day to object",
}
"""Short forms of the next-step texts for table columns."""


def _describe_next_step(
    visit_details: VisitDetails, time_ms: int, obstacle: Refused | None
) -> tuple[str, str]:
    """Return a visit's next step in a short and a long form, taking into account who has already joined."""
    if obstacle is not None:
        missing_document = "licence" if obstacle.code == contract.NOT_LICENSED.code else "permit"
        return (
            f"no {missing_document}: cancel it",
            f"it cannot take place, and nothing is owed. {obstacle.entry.cause}",
        )
    next_step, visit = visit_details.follows(time_ms), visit_details.visit
    if next_step != "come" or (visit.patient_ms, visit.clinician_ms) == (None, None):
        return NEXT_STEP_LABELS[next_step], NEXT_STEP_TEXTS[next_step]
    if visit.patient_ms is not None and visit.clinician_ms is not None:
        return NEXT_STEP_LABELS["say"], NEXT_STEP_TEXTS["say"]
    absent_side = "patient" if visit.patient_ms is None else "clinician"
    return f"the {absent_side} joins", f"the {absent_side} joins too, before {clock(visit.until_ms)} (`join`)"


def price(offer: contract.Offered, prices: Mapping[bytes, Priced]) -> str:
    """Format the fee for one slot."""
    if offer.currency is None:
        return "none"
    currency = prices.get(offer.currency)
    return (
        str(offer.fee) if currency is None else f"{money.written(offer.fee, currency.digits)} {currency.code}"
    )


def free_slots(offers: Sequence[ListedOffer], prices: Mapping[bytes, Priced], time_ms: int) -> Answer:
    """Format a clinic's free slots with one row per offer and local day, earliest first."""
    offers = sorted(offers, key=lambda listing: listing.begins_ms(min(listing.free(time_ms), default=0)))
    json_output = [
        {
            "offer": listing.id.hex(),
            "practitioner": listing.offer.practitioner.hex(),
            "minutes": listing.offer.minutes,
            "fee": price(listing.offer, prices),
            "notice_ms": listing.offer.notice_ms,
            "free_ms": [listing.begins_ms(slot) for slot in listing.free(time_ms)],
        }
        for listing in offers
    ]
    rows = [
        (
            *day_cells,
            f"{listing.offer.minutes} min",
            price(listing.offer, prices),
            listing.offer.practitioner.hex(),
            listing.id.hex(),
        )
        for listing in offers
        for day_cells in _free_by_day(listing, time_ms)
    ]
    if not offers:
        return Answer(json_output, "nothing is offered in these days")
    columns = ("day", "free", "length", "fee", "with", "offer")
    zones = _zones(
        boundary_ms
        for listing in offers
        for boundary_ms in (listing.offer.from_ms, listing.offer.until_ms - 1)
    )
    return Answer(json_output, table(f"free times in {zones}", columns, rows))


def _free_by_day(listing: ListedOffer, time_ms: int) -> list[tuple[str, str]]:
    """Group an offer's free slots by the reader's local day, because an offer may span their midnight."""
    slots_by_day = groupby(map(listing.begins_ms, listing.free(time_ms)), key=day)
    rows = [(day_label, ", ".join(map(clock, times))) for day_label, times in slots_by_day]
    return rows or [(day(listing.offer.from_ms), "all taken")]


def _zones(times_ms: Iterable[int]) -> str:
    """Return the name of the reader's time zone, or both names if daylight saving time changes in between."""
    return " and then ".join(dict.fromkeys(map(zone_of, sorted(times_ms))))


def visits(
    clinic_visits: Sequence[VisitDetails],
    time_ms: int,
    obstacles: Mapping[bytes, Refused],
    notes_by_visit: Mapping[bytes, Letter] | None = None,
) -> Answer:
    """Format a clinic's visits, with the patients' details if `notes_by_visit` is given."""
    if not clinic_visits:
        return Answer([], "no visits in these days")
    json_rows: list[dict[str, Any]] = []
    rows: list[tuple[str, ...]] = []
    for visit_details in clinic_visits:
        time_cells = (day(visit_details.visit.from_ms, has_year=False), clock(visit_details.visit.from_ms))
        obstacle = obstacles.get(visit_details.id)
        row = (
            visit_details.id.hex(),
            visit_details.visit.state,
            _joined(visit_details.visit, "both"),
            _describe_next_step(visit_details, time_ms, obstacle)[0],
        )
        if notes_by_visit is None:
            rows.append((*time_cells, *row))
            json_rows.append(visit_json(visit_details, time_ms, obstacle))
            continue
        booking_note = notes_by_visit.get(visit_details.id)
        rows.append(
            (
                *time_cells,
                *(("", "") if booking_note is None else (booking_note.name, booking_note.contact)),
                *row,
            )
        )
        json_rows.append({**visit_json(visit_details, time_ms, obstacle), "letter": plain(booking_note)})
    title = (
        f"{plural(len(clinic_visits), 'visit')}, "
        f"times in {_zones(visit_details.visit.from_ms for visit_details in clinic_visits)}"
    )
    if notes_by_visit is None:
        return Answer(json_rows, table(title, ("day", "time", "visit", "state", "joined", "next"), rows))
    columns = ("day", "time", "name", "phone", "visit", "state", "joined", "next")
    return Answer(json_rows, table(title, columns, rows))


def visit_json(visit_details: VisitDetails, time_ms: int, obstacle: Refused | None) -> dict[str, Any]:
    """Return a visit as a JSON object."""
    obstacle_code = None if obstacle is None else obstacle.code
    return {
        "visit": visit_details.id.hex(),
        "follows": visit_details.follows(time_ms),
        "obstacle": obstacle_code,
        **plain(visit_details.visit),
    }


def details(
    visit_details: VisitDetails,
    booking_note: Letter | None,
    prices: Mapping[bytes, Priced],
    time_ms: int,
    obstacle: Refused | None,
) -> Answer:
    """Format the full details of one visit."""
    visit, offer = visit_details.visit, visit_details.offer
    rows = [
        ("visit", visit_details.id.hex()),
        ("begins", written(visit.from_ms)),
        ("ends", written(visit.until_ms)),
        ("clinic", visit.clinic.hex()),
        ("state", visit.state),
        ("joined", _joined(visit)),
        ("next step", _describe_next_step(visit_details, time_ms, obstacle)[1]),
        ("form", visit.form.hex()),
    ]
    if visit_details.fee and visit.state == "booked" and time_ms < visit.from_ms and obstacle is None:
        rows.insert(3, ("cancel before", f"{written(visit_details.notice_ms)}: later the fee is owed"))
    if offer is not None:
        rows[3:3] = [("with", offer.practitioner.hex()), ("fee", price(offer, prices))]
    json_output = visit_json(visit_details, time_ms, obstacle)
    if booking_note is not None:
        rows += [(name, str(text)) for name, text in plain(booking_note).items() if text]
        json_output["letter"] = plain(booking_note)
    return Answer(json_output, sheet("", rows))


def _joined(visit: contract.Visit, both_label: str = "clinician and patient") -> str:
    if visit.clinician_ms is not None:
        return "clinician" if visit.patient_ms is None else both_label
    return "nobody" if visit.patient_ms is None else "patient"
