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
from consilium.formats.fhir.values import Resource
from consilium.formats.terminology import Concept, Truth
from consilium.formats.terminology.statuses import is_current, occurred

_EVENTS: Final = ("Immunization", "Procedure", "Observation", "DiagnosticReport")
_TIMES: Final = (
    *("occurrenceDateTime", "performedDateTime", "performedPeriod"),
    *("effectiveDateTime", "effectiveInstant", "effectivePeriod", "issued"),
)


class _Event(NamedTuple):
    """A record that matches a row. `day` is None if it has no date."""

    record: ChartRecord
    day: date | None
    is_certain: bool


def overdue_cards(chart: Chart, gaps: list[str]) -> Iterator[Card]:
    """Yield a card for each item of the schedule that is overdue. Add what could not be evaluated to `gaps`."""
    rules, people = chart.rules, sorted(chart.of_types("Patient"), key=lambda one: not one.is_confirmed)
    if any(_is_deceased(one.resource) for one in people if one.is_confirmed):
        return
    patient = next((one for one in people if _day(one.resource.get("birthDate"))), None)
    if patient is None or (born := _day(patient.resource.get("birthDate"))) is None:
        gaps.append("Screening and vaccinations were not checked, because the chart has no date of birth.")
        return
    sex = SEXES.get(values.text(patient.resource.get("gender")), "")
    done = _events(chart, rules.done, *_EVENTS)
    required, excluded = (
        _events(chart, one, "Condition", "Procedure") for one in (rules.only_if, rules.unless)
    )
    reported = set()
    for number, row in enumerate(rules.schedule):
        wanted_sex = SEXES[row.cells["sex"].casefold()]
        is_excluded = any(one.is_certain for one in excluded.get(number, ()))
        if (
            is_excluded
            or (sex and wanted_sex not in ("", sex))
            or (row.cells["only_if"] and number not in required)
        ):
            continue
        card = _card(row, patient, born, done.get(number, []), chart.today)
        # A series has one row for each dose, and only its first missing dose is reported.
        if card is not None and row.cells["name"] not in reported:
            reported.add(row.cells["name"])
            yield card
    if reported and (count := _incomparable_vaccinations(chart)):
        gaps.append(f"The schedule has no codes to compare with {count} of the chart's vaccinations.")


def _card(row: RuleRow, patient: ChartRecord, born: date, events: list[_Event], today: date) -> Card | None:
    cells = row.cells
    first, last, every = (duration(cells[name]) for name in ("from_age", "to_age", "every"))
    due = _after(born, first or Duration())
    if today < due or (last is not None and today >= _after(born, _next_age(cells["to_age"], last))):
        return None
    # Two institutions may record the same dose, so events on one day count once.
    counted = {one.day: one for one in events if one.is_certain and (one.day is None or one.day <= today)}
    days, doses = sorted(filter(None, counted)), int(cells["doses"] or 1)
    count = len(days) or len(counted)
    if count < doses:
        finding = f"The records that you may read show {count} of {doses} doses."
        finding = finding if doses > 1 else "The records that you may read do not show it."
    elif every is None or (days and today < _after(days[-1], every)):
        return None
    elif days:
        due = max(due, _after(days[-1], every))
        finding = (
            f"The newest record that you may read is from {days[-1]}, and the interval is {cells['every']}."
        )
    else:
        finding = "Its record has no date."
    doubts = [one.record for one in events if not one.is_certain or one.day is None][-1:]
    notes = ["An unconfirmed or undated record may show that it was done."] * len(doubts)
    newest = [counted[days[-1]].record] if days else []
    return Card(
        "overdue",
        "info",
        f"{'Possibly overdue' if doubts else 'Overdue'}: {cells['name']}",
        (f"It has been due since {due}. {finding}", *notes),
        row.rule,
        (*newest, *doubts) or (patient,),
    )


def _events(chart: Chart, index: TermIndex, *types: str) -> dict[int, list[_Event]]:
    """Return the records that match each row."""
    found: dict[int, list[_Event]] = {}
    for record in chart.of_types(*types):
        resource = record.resource
        components = [one.get("code") for one in values.parts(resource.get("component"))]
        if not (
            rows := index.rows_of(Concept.of(resource.get("vaccineCode"), resource.get("code"), *components))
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
        for number in rows:
            found.setdefault(number, []).append(
                _Event(record, day, certainty is Truth.YES and record.is_confirmed)
            )
    return found


def _incomparable_vaccinations(chart: Chart) -> int:
    """Count the vaccinations that match no row, and that are not coded in a system which the schedule uses."""
    index = chart.rules.done
    records = [one for one in chart.of_types("Immunization") if occurred(one.resource) is not Truth.NO]
    concepts = [Concept.of(one.resource.get("vaccineCode")) for one in records]
    return sum(
        not index.rows_of(one) and index.systems.isdisjoint(code.system for code in one.codes)
        for one in concepts
    )


def _next_age(text: str, age: Duration) -> Duration:
    """Return the first age after `to_age`, which includes its whole last year, month, week or day."""
    step = duration("1" + text.lstrip("0123456789")) or Duration()
    return Duration(age.months + step.months, age.days + step.days)


def _after(day: date, period: Duration) -> date:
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


def _is_deceased(patient: Resource) -> bool:
    return patient.get("deceasedBoolean") is True or bool(patient.get("deceasedDateTime"))
