"""Decide which allergies, problems and immunizations are current, and find contradictions.

`web/clinical/lists.ts` follows the same rules, and both sides read `tests/vectors/clinical/lists.json`. Every function
takes confirmed records, newest first.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.formats.clinical.reconcile import (
    Reconciled,
    absence_scope,
    dispute_text,
    group_records,
    group_title,
    with_absences,
)
from consilium.formats.clinical.records import Finder, fold
from consilium.formats.fhir.display import ClinicalDate, clinical_date, concept_text, join, select
from consilium.formats.fhir.values import text
from consilium.gateway.protocols.bulk.summary.records import Record
from consilium.gateway.protocols.bulk.summary.results import SEVERE, reactions
from consilium.gateway.shared.charts.chart import Entry

_ENDED_STATUSES: Final = ("inactive", "resolved", "remission", "refuted")


def is_past_problem(record: Record) -> bool:
    """Return whether a Condition is a past problem rather than a current one."""
    has_abated = any(
        name.startswith("abatement") and value is not None for name, value in record.resource.items()
    )
    return record.has(*_ENDED_STATUSES) or (has_abated and not record.has("active", "recurrence", "relapse"))


def allergies(records: Sequence[Record], now: ClinicalDate, find: Finder) -> Reconciled[Entry]:
    """Reconcile allergies. Each group is ranked by its worst recorded reaction, ignoring refuted records."""
    reconciled = Reconciled[Entry]()
    ranked_groups = []
    for group in group_records(records):
        unrefuted_records = sorted(
            (record for record in group if not record.has("refuted")), key=_risk, reverse=True
        )
        if active_records := [record for record in unrefuted_records if not record.has(*_ENDED_STATUSES)]:
            ranked_groups.append((_risk(unrefuted_records[0]), active_records))
            if denial := next((record for record in group if record.has(*_ENDED_STATUSES)), None):
                reconciled.contradictions.append(dispute_text(active_records, denial, denial.date))
    reconciled.lines = [
        current_group for _, current_group in sorted(ranked_groups, key=lambda ranked_group: -ranked_group[0])
    ]
    return with_absences(reconciled, records, _is_covered)


def problems(records: Sequence[Record], now: ClinicalDate, find: Finder) -> Reconciled[Entry]:
    """Reconcile conditions. An episode that ended before the current one began is no contradiction."""
    reconciled = Reconciled[Entry]()
    for group in group_records(
        records, lambda record: fold(join(map(concept_text, select(record.resource, "bodySite"))))
    ):
        if active_records := [record for record in group if not is_past_problem(record)]:
            reconciled.lines.append(active_records)
            ends = ((record, _end_of(record)) for record in group if record.has(*_ENDED_STATUSES))
            denials = [
                dispute_text(active_records, record, end)
                for record, end in ends
                if not end.is_before(active_records[0].date)
            ]
            reconciled.contradictions += denials[:1]
    return with_absences(reconciled, records)


def immunizations(records: Sequence[Record], now: ClinicalDate, find: Finder) -> Reconciled[Entry]:
    """Reconcile immunizations."""
    reconciled = Reconciled[Entry]()
    for group in group_records(records):
        administered_records = [record for record in group if not record.has("not-done")]
        reconciled.lines += [administered_records] if administered_records else []
        days = {record.own_date.day for record in administered_records if record.own_date}
        reconciled.contradictions += [
            f"{record.title} is recorded as both given and not given on {record.own_date.day}."
            for record in group
            if record.has("not-done") and record.own_date and record.own_date.day in days
        ]
    return with_absences(reconciled, records)


def _risk(record: Record) -> float:
    worst_rank = max((rank for rank, _ in reactions(record.resource)), default=-1)
    return max(worst_rank, SEVERE) + 0.5 if record.resource.get("criticality") == "high" else worst_rank


def _end_of(record: Record) -> ClinicalDate:
    dates = (clinical_date(record.resource.get(name)) for name in ("abatementDateTime", "recordedDate"))
    return next(filter(None, dates), record.date)


def _is_covered(absence_statement: Record, group: Sequence[Record]) -> bool:
    scope = absence_scope(absence_statement)
    categories = {category for record in group for category in map(text, select(record.resource, "category"))}
    if scope == "latex":
        return scope in fold(group_title(group))
    return scope == "all" or not categories or scope in categories
