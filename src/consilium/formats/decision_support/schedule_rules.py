"""The rule for overdue screening and vaccinations."""

from __future__ import annotations

import calendar
from collections.abc import Iterator
from datetime import date, timedelta
from typing import Any, Final, NamedTuple

from consilium.formats import dates
from consilium.formats.decision_support.cards import Card, ChartRecord
from consilium.formats.decision_support.chart import Chart
from consilium.formats.decision_support.rule_files import SEXES, Duration, duration
from consilium.formats.decision_support.rules import RuleRow, TermIndex
from consilium.formats.fhir import values
from consilium.formats.fhir.patient_details import is_deceased
from consilium.formats.terminology import Concept, Truth
from consilium.formats.terminology.statuses import is_current, occurred

_EVENTS: Final = ("Immunization", "Procedure", "Observation", "DiagnosticReport")
_TIMES: Final = (
    *("occurrenceDateTime", "performedDateTime", "performedPeriod"),
    *("effectiveDateTime", "effectiveInstant", "effectivePeriod", "issued"),
)


class _Event(NamedTuple):
    """A chart record that matches a row of the screening and vaccination schedule. `day` is None if the record has no
    date.
    """

    record: ChartRecord
    day: date | None
    is_certain: bool


def overdue_cards(chart: Chart, gap_notes: list[str]) -> Iterator[Card]:
    """Yield a card for each item of the schedule that is overdue. Append a sentence to `gap_notes` for each check that
    was not possible.
    """
    rules, patient_records = (
        chart.rules,
        sorted(chart.of_types("Patient"), key=lambda record: not record.is_confirmed),
    )
    if any(is_deceased(record.resource) for record in patient_records if record.is_confirmed):
        return
    patient = next((record for record in patient_records if _day(record.resource.get("birthDate"))), None)
    if patient is None or (birth_date := _day(patient.resource.get("birthDate"))) is None:
        gap_notes.append(
            "Screening and vaccinations were not checked, because the chart has no date of birth."
        )
        return
    sex = SEXES.get(values.text(patient.resource.get("gender")), "")
    events_by_row = _events_by_row(chart, rules.done, *_EVENTS)
    prerequisites_by_row, exclusions_by_row = (
        _events_by_row(chart, term_index, "Condition", "Procedure")
        for term_index in (rules.only_if, rules.unless)
    )
    reported_names = set()
    for row_index, row in enumerate(rules.schedule):
        required_sex = SEXES[row.cells["sex"].casefold()]
        is_excluded = any(event.is_certain for event in exclusions_by_row.get(row_index, ()))
        if (
            is_excluded
            or (sex and required_sex not in ("", sex))
            or (row.cells["only_if"] and row_index not in prerequisites_by_row)
        ):
            continue
        card = _card(row, patient, birth_date, events_by_row.get(row_index, []), chart.today)
        # A series has one row for each dose, and only its first missing dose is reported.
        if card is not None and row.cells["name"] not in reported_names:
            reported_names.add(row.cells["name"])
            yield card
    if reported_names and (count := _incomparable_vaccinations(chart)):
        gap_notes.append(f"The schedule has no codes to compare with {count} of the chart's vaccinations.")


def _card(
    row: RuleRow, patient: ChartRecord, birth_date: date, events: list[_Event], today: date
) -> Card | None:
    cells = row.cells
    from_age, to_age, interval = (duration(cells[name]) for name in ("from_age", "to_age", "every"))
    due_date = _add_period(birth_date, from_age or Duration())
    if today < due_date or (
        to_age is not None and today >= _add_period(birth_date, _next_age(cells["to_age"], to_age))
    ):
        return None
    # Two institutions may record the same dose, so events on one day count once.
    events_by_day = {
        event.day: event for event in events if event.is_certain and (event.day is None or event.day <= today)
    }
    days, required_doses = sorted(filter(None, events_by_day)), int(cells["doses"] or 1)
    dose_count = len(days) or len(events_by_day)
    if dose_count < required_doses:
        finding = f"The records that you may read show {dose_count} of {required_doses} doses."
        finding = finding if required_doses > 1 else "The records that you may read do not show it."
    elif interval is None or (days and today < _add_period(days[-1], interval)):
        return None
    elif days:
        due_date = max(due_date, _add_period(days[-1], interval))
        finding = (
            f"The newest record that you may read is from {days[-1]}, and the interval is {cells['every']}."
        )
    else:
        finding = "Its record has no date."
    doubtful_records = [event.record for event in events if not event.is_certain or event.day is None][-1:]
    notes = ["An unconfirmed or undated record may show that it was done."] * len(doubtful_records)
    newest_records = [events_by_day[days[-1]].record] if days else []
    return Card(
        "overdue",
        "info",
        f"{'Possibly overdue' if doubtful_records else 'Overdue'}: {cells['name']}",
        (f"It has been due since {due_date}. {finding}", *notes),
        row.rule,
        (*newest_records, *doubtful_records) or (patient,),
    )


def _events_by_row(chart: Chart, term_index: TermIndex, *types: str) -> dict[int, list[_Event]]:
    """Return the chart records of these resource types that match each row of the schedule, by row number."""
    events_by_row: dict[int, list[_Event]] = {}
    for record in chart.of_types(*types):
        resource = record.resource
        component_codes = [component.get("code") for component in values.parts(resource.get("component"))]
        if not (
            rows := term_index.rows_of(
                Concept.of(resource.get("vaccineCode"), resource.get("code"), *component_codes)
            )
        ):
            continue
        is_diagnosis = resource.get("resourceType") == "Condition"
        certainty = is_current(resource, chart.today) if is_diagnosis else occurred(resource)
        if (
            certainty is Truth.NO
            or resource.get("isSubpotent") is True
            or resource.get("status") == "stopped"
        ):
            continue
        day = next(filter(None, (_day(resource.get(name)) for name in _TIMES)), None)
        for row_index in rows:
            events_by_row.setdefault(row_index, []).append(
                _Event(record, day, certainty is Truth.YES and record.is_confirmed)
            )
    return events_by_row


def _incomparable_vaccinations(chart: Chart) -> int:
    """Count the vaccinations that match no row, and that are not coded in a system which the schedule uses."""
    term_index = chart.rules.done
    records = [
        record for record in chart.of_types("Immunization") if occurred(record.resource) is not Truth.NO
    ]
    concepts = [Concept.of(record.resource.get("vaccineCode")) for record in records]
    return sum(
        not term_index.rows_of(concept)
        and term_index.systems.isdisjoint(code.system for code in concept.codes)
        for concept in concepts
    )


def _next_age(to_age_text: str, age: Duration) -> Duration:
    """Return the youngest age that is above a schedule row's `to_age`. For example, `75y` includes all of the age 75,
    so the result is 76 years.
    """
    step = duration("1" + to_age_text.lstrip("0123456789")) or Duration()
    return Duration(age.months + step.months, age.days + step.days)


def _add_period(day: date, period: Duration) -> date:
    year, month = divmod(day.year * 12 + day.month - 1 + period.months, 12)
    if year >= date.max.year - 20:
        return date.max
    last_day = calendar.monthrange(year, month + 1)[1]
    return date(year, month + 1, min(day.day, last_day)) + timedelta(days=period.days)


def _day(time: Any) -> date | None:
    if isinstance(time, dict):
        time = time.get("end") or time.get("start")
    try:
        return dates.parse(values.text(time)).start.date()
    except ValueError:
        return None
