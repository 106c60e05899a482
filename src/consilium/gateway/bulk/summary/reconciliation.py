"""Decide which medications, allergies, problems and immunizations are current, and find contradictions.

`web/clinical/reconcile.ts`, `medications.ts` and `lists.ts` follow the same rules, and both sides read
`tests/vectors/clinical/lists.json`. Every function takes confirmed records, newest first.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.formats.fhir.display import (
    ClinicalDate,
    clinical_date,
    concept_text,
    join,
    mapping,
    number,
    recorded_name,
    select,
)
from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.fhir.values import text
from consilium.gateway.bulk.summary.courses import days_of
from consilium.gateway.bulk.summary.records import Record, dosage_steps, fold, modifier_urls, status_text
from consilium.gateway.bulk.summary.results import SEVERE, reactions

SUPPLY_DEFAULT_DAYS: Final = 90
"""How long a dispensed medication counts as current if the record does not say how long the supply lasts."""

_SYSTEMS: Final = ("http://snomed.info/sct", "http://hl7.org/fhir/uv/ips/CodeSystem/absent-unknown-uv-ips")
_ABSENCES: Final = {
    **dict.fromkeys(("716186003", "160244002", "787481004", "160245001", "787482006"), "all"),
    **{
        f"no-known-{name}": "all"
        for name in ("allergies", "medications", "problems", "immunizations", "devices")
    },
    **dict.fromkeys(("409137002", "no-known-medication-allergies"), "medication"),
    **dict.fromkeys(("429625007", "no-known-food-allergies"), "food"),
    **dict.fromkeys(("428607008", "no-known-environmental-allergies"), "environment"),
    **dict.fromkeys(("716184000", "1003774007"), "latex"),
}
"""Codes that assert an absence, with the allergy category that they cover. `all` covers the whole list."""
_ABSENCE_NAMES: Final = {
    r"no (known )?(current |active |chronic )?(allerg(y|ies)|(home )?medications?|medicines|problems)": "all",
    r"nka|none known|keine (bekannten? )?(allergien?|medikation|medikamente|vorerkrankungen)( bekannt)?": "all",
    r"nkda|nkma|no (known )?(drug|medication|medicine) allerg(y|ies)": "medication",
    r"keine (bekannten? )?(arzneimittel|medikamenten)allergien?( bekannt)?": "medication",
    r"nkfa|no (known )?food allerg(y|ies)": "food",
    r"keine (bekannten? )?(nahrungs|lebens)mittelallergien?( bekannt)?": "food",
    r"no (known )?environmental allerg(y|ies)": "environment",
    r"no (known )?latex allerg(y|ies)": "latex",
}
_EXCEPTION: Final = re.compile(r"\b(except|but|apart from|other than|außer|ausser)\b")
"""Matches words such as "except". A statement of absence that contains one also asserts that something is present."""
_NOT_SUBSTANCE: Final = re.compile(
    r"^\d+ hr |\b(hydrochloride?|hcl|(?<=\w )(sodium|potassium|calcium|natrium)|oral|tablets?|tabletten?|capsules?)\b"
)
"""Salts, dose forms and release durations, which do not distinguish substances."""
_STRENGTH: Final = re.compile(r"(\d+(?:[.,]\d+)?) ?(?:mg|mcg|[u\u03bc]g|g)\b")
_ENDED_STATUSES: Final = ("inactive", "resolved", "remission", "refuted")
_NOT_IN_EFFECT: Final = (
    *(
        "completed",
        "stopped",
        "cancelled",
        "draft",
        "not-taken",
        "not-done",
        "declined",
        "proposal",
        "option",
    ),
)

Conflicts = Callable[[Record, Sequence[Record]], bool]


@dataclass(slots=True)
class Reconciled:
    """A reconciled list.

    Attributes:
        lines: The current records, grouped by what they are about. The most important group comes first.
        absences: Statements such as "no known allergy" that no current record contradicts or supersedes.
        contradictions: One sentence for each contradiction.
    """

    lines: list[list[Record]] = field(default_factory=list)
    absences: list[Record] = field(default_factory=list)
    contradictions: list[str] = field(default_factory=list)


def has_no_information(record: Record) -> bool:
    """Return whether a record only says that no information is available."""
    is_coded = any(
        re.fullmatch(r"1287211007|1631000175102|no-\w+-info", code) for code in _standard_codes(record)
    )
    return is_coded or fold(record.name) in ("not on file", "not asked", "patient not asked")


def absence_scope(record: Record) -> str:
    """Return what a statement such as "no known allergy" covers, or an empty string for any other record."""
    name = fold(recorded_name(next(iter(record.concepts), None))).removesuffix(".")
    if _EXCEPTION.search(name) or select(record.resource, "reaction.substance"):
        return ""
    coded_scopes = (
        _ABSENCES[absence_code] for absence_code in _standard_codes(record) if absence_code in _ABSENCES
    )
    text_scopes = (scope for pattern, scope in _ABSENCE_NAMES.items() if re.fullmatch(pattern, name))
    return next(coded_scopes, "") or next(text_scopes, "")


def is_in_effect(record: Record) -> bool:
    """Return whether an order or statement applies, judging by its status, intent and period."""
    return not record.ended_on and not record.has(*_NOT_IN_EFFECT)


def is_past_problem(record: Record) -> bool:
    """Return whether a Condition is a past problem rather than a current one."""
    has_abated = any(
        name.startswith("abatement") and value is not None for name, value in record.resource.items()
    )
    return record.has(*_ENDED_STATUSES) or (has_abated and not record.has("active", "recurrence", "relapse"))


def medications(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile orders, statements, dispenses and administrations."""
    reconciled = Reconciled()
    prohibitions: list[tuple[Record, list[Record]]] = []
    # A record without a strength, such as "Warfarin: stopped", is about every strength.
    generic_by_substance: dict[str, list[Record]] = {}
    for record in records:
        for name in () if _strength(record) else _substances(record):
            generic_by_substance.setdefault(name, []).append(record)
    for group in _group_records(records):
        prohibiting_orders = [record for record in group if record.is_prohibition and is_in_effect(record)]
        active_records = [record for record in group if _is_current_medication(record, now)]
        overridden_records = [
            record
            for record in active_records
            if any(_overrides(order, record) for order in prohibiting_orders)
        ]
        current_records = [record for record in active_records if record not in overridden_records]
        shown_records = [record for record in current_records if not _is_supply(record)] or current_records
        if prohibiting_orders:
            prohibitions.append((prohibiting_orders[0], shown_records))
        if overridden_records:
            reconciled.contradictions.append(_prohibition_text(overridden_records[:1], prohibiting_orders[0]))
        if not shown_records:
            continue
        reconciled.lines.append(shown_records)
        if len({fold(_dosage(record)) for record in shown_records} - {""}) > 1:
            reconciled.contradictions.append(
                f"{shown_records[0].title} has current records with different dosages."
            )
        elif len(set(map(_strength, shown_records)) - {0}) > 1:
            reconciled.contradictions.append(
                f"{_title(shown_records)} has current records with different strengths."
            )
        related_records = [
            *group,
            *(
                record
                for name in _substances(shown_records[0])
                for record in generic_by_substance.get(name, ())
            ),
        ]
        if denial := next((record for record in related_records if _denies(record, shown_records[0])), None):
            reconciled.contradictions.append(_dispute_text(shown_records, denial, _stop_date(denial)))
    reconciled.contradictions += _overlaps(reconciled.lines)
    # Another strength has another code, so an order not to give a medication is also matched by its substances.
    for order, own_group in prohibitions:
        substances = {*_words(order.name)[:1], *order.ingredients}
        matching_groups = (
            group
            for group in reconciled.lines
            if group is own_group or substances.intersection((*_words(_title(group)), *group[0].ingredients))
        )
        reconciled.contradictions += [_prohibition_text(group, order) for group in matching_groups]
    reconciled.lines.sort(key=lambda group: fold(_title(group)))
    return _with_absences(reconciled, records)


def allergies(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile allergies. Each group is ranked by its worst recorded reaction, ignoring refuted records."""
    reconciled = Reconciled()
    ranked_groups = []
    for group in _group_records(records):
        unrefuted_records = sorted(
            (record for record in group if not record.has("refuted")), key=_risk, reverse=True
        )
        if active_records := [record for record in unrefuted_records if not record.has(*_ENDED_STATUSES)]:
            ranked_groups.append((_risk(unrefuted_records[0]), active_records))
            if denial := next((record for record in group if record.has(*_ENDED_STATUSES)), None):
                reconciled.contradictions.append(_dispute_text(active_records, denial, denial.date))
    reconciled.lines = [
        current_group for _, current_group in sorted(ranked_groups, key=lambda ranked_group: -ranked_group[0])
    ]
    return _with_absences(reconciled, records, _is_covered)


def problems(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile conditions. An episode that ended before the current one began is no contradiction."""
    reconciled = Reconciled()
    for group in _group_records(
        records, lambda record: fold(join(map(concept_text, select(record.resource, "bodySite"))))
    ):
        if active_records := [record for record in group if not is_past_problem(record)]:
            reconciled.lines.append(active_records)
            ends = ((record, _end_of(record)) for record in group if record.has(*_ENDED_STATUSES))
            denials = [
                _dispute_text(active_records, record, end)
                for record, end in ends
                if not end.is_before(active_records[0].date)
            ]
            reconciled.contradictions += denials[:1]
    return _with_absences(reconciled, records)


def immunizations(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile immunizations."""
    reconciled = Reconciled()
    for group in _group_records(records):
        administered_records = [record for record in group if not record.has("not-done")]
        reconciled.lines += [administered_records] if administered_records else []
        days = {record.own_date.day for record in administered_records if record.own_date}
        reconciled.contradictions += [
            f"{record.title} is recorded as both given and not given on {record.own_date.day}."
            for record in group
            if record.has("not-done") and record.own_date and record.own_date.day in days
        ]
    return _with_absences(reconciled, records)


def _standard_codes(record: Record) -> list[str]:
    return sorted(value for system, value in record.codes if system in _SYSTEMS)


def _group_records(
    records: Sequence[Record], qualifier: Callable[[Record], str] = lambda _: ""
) -> list[list[Record]]:
    """Group the records that share a code or a name, directly or through other records. Their order is kept."""
    positive_records = [record for record in records if not absence_scope(record)]
    parents = list(range(len(positive_records)))

    def root(index: int) -> int:
        while parents[index] != index:
            parents[index] = parents[parents[index]]
            index = parents[index]
        return index

    first_with_key: dict[tuple[str, str], int] = {}
    for index, record in enumerate(positive_records):
        for key in record.keys:
            parents[root(index)] = root(first_with_key.setdefault((qualifier(record), key), index))
    groups: dict[int, list[Record]] = {}
    for index, record in enumerate(positive_records):
        groups.setdefault(root(index), []).append(record)
    return list(groups.values())


def _title(group: Iterable[Record]) -> str:
    titles_by_folded: dict[str, str] = {}
    for record in group:
        titles_by_folded.setdefault(fold(record.title), record.title)
    return join(titles_by_folded.values(), " / ")


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W\d_]{4,}", fold(name))


def _dosage(record: Record) -> str:
    return dosage_text(dosage_steps(record.resource))


def _substances(record: Record) -> list[str]:
    """Return the part of a name that precedes its strength or brand, such as `warfarin`, and the known ingredients."""
    name = _NOT_SUBSTANCE.sub("", fold(record.name)) if any(map(recorded_name, record.concepts)) else ""
    leading_name = fold(re.split(r"(?:^| )[\d(]", name)[0])
    return list(dict.fromkeys(filter(None, (leading_name, *record.ingredients))))


def _strength(record: Record) -> float:
    match = _STRENGTH.search(fold(record.name))
    return float(match[1].replace(",", ".")) if match else 0


def _overlaps(groups: Sequence[list[Record]]) -> Iterator[str]:
    """Report medications with different codes and the same substance, and orders that a later order replaces."""
    titles_by_substance: dict[str, list[str]] = {}
    for group in groups:
        for substance in _substances(group[0]):
            titles_by_substance.setdefault(substance, []).append(_title(group))
    for titles in titles_by_substance.values():
        if len(titles) > 1:
            yield f"These current medications may contain the same substance: {join(titles, '; ')}."
    current_by_resource = {id(record.resource): record for group in groups for record in group}
    for order in current_by_resource.values():
        replaced_order = current_by_resource.get(id(order.prior))
        # A renewal with the same name and dosage changes nothing.
        if replaced_order and (replaced_order.title, _dosage(replaced_order)) != (
            order.title,
            _dosage(order),
        ):
            yield (
                f"{replaced_order.title} is recorded as current, "
                f"but an order of {order.date.day} for {order.title} replaces it."
            )


def _stop_date(record: Record) -> ClinicalDate:
    """Return when a medication was stopped.

    The record's own date is only a fallback, because a statement's date is when the patient began to take the
    medication.
    """
    date_values = select(record.resource, "effectivePeriod.end") + select(record.resource, "dateAsserted")
    return next(filter(None, map(clinical_date, date_values)), record.date)


def _is_supply(record: Record) -> bool:
    return record.entry.type == "MedicationDispense"


def _is_current_medication(record: Record, now: ClinicalDate) -> bool:
    if record.is_prohibition or record.ended_on:
        return False
    if record.entry.type == "MedicationAdministration":
        return record.has("in-progress", "on-hold")
    if not _is_supply(record):
        return is_in_effect(record)
    supply = mapping(record.resource.get("daysSupply"))
    supply_days = days_of(supply) or number(supply.get("value"))
    days = SUPPLY_DEFAULT_DAYS if supply_days is None else supply_days
    return record.has("completed") and (now.start - record.date.start).days < days + 1


def _overrides(order: Record, record: Record) -> bool:
    """Return whether an order not to give a medication is unconditional, in force, and later than a record."""
    is_unconditional = (
        order.statuses == ("active",) and not order.has("plan") and not any(modifier_urls(order.resource))
    )
    is_later = (
        order.own_date is not None and record.own_date is not None and record.date.is_before(order.date)
    )
    return is_unconditional and is_later and not _dosage(order)


def _denies(record: Record, newest_record: Record) -> bool:
    # A stopped order is dated when it was written, so it also disputes a supply that was dispensed later.
    is_stop = record.entry.type in ("MedicationRequest", "MedicationStatement") and record.has(
        "stopped", "not-taken"
    )
    return (
        is_stop
        and not record.is_prohibition
        and (_is_supply(newest_record) or newest_record.date.is_before(_stop_date(record)))
    )


def _risk(record: Record) -> float:
    worst_rank = max((rank for rank, _ in reactions(record.resource)), default=-1)
    return max(worst_rank, SEVERE) + 0.5 if record.resource.get("criticality") == "high" else worst_rank


def _end_of(record: Record) -> ClinicalDate:
    dates = (clinical_date(record.resource.get(name)) for name in ("abatementDateTime", "recordedDate"))
    return next(filter(None, dates), record.date)


def _prohibition_text(group: Sequence[Record], order: Record) -> str:
    return f"{_title(group)} is recorded as current, but an order of {order.date.day} says not to give {order.title}."


def _dispute_text(group: Sequence[Record], denial: Record, date: ClinicalDate) -> str:
    status = status_text("refuted" if denial.has("refuted") else next(iter(denial.statuses), ""))
    return f'{_title(group)} is recorded as current, but a record of {date.day} says "{status}".'


def _is_covered(absence_statement: Record, group: Sequence[Record]) -> bool:
    scope = absence_scope(absence_statement)
    categories = {category for record in group for category in map(text, select(record.resource, "category"))}
    if scope == "latex":
        return scope in fold(_title(group))
    return scope == "all" or not categories or scope in categories


def _with_absences(
    reconciled: Reconciled,
    records: Sequence[Record],
    conflicts: Conflicts = lambda statement, group: not statement.date.is_before(group[0].date),
) -> Reconciled:
    newest_by_scope: dict[str, Record] = {}
    for record in records:
        if (
            absence_scope(record)
            and not record.ended_on
            and not record.has("refuted", "inactive", "resolved", "stopped")
        ):
            newest_by_scope.setdefault(absence_scope(record), record)
    for scope, statement in newest_by_scope.items():
        if titles := join(
            dict.fromkeys(_title(group) for group in reconciled.lines if conflicts(statement, group))
        ):
            reconciled.contradictions.append(
                f'A record of {statement.date.day} says "{statement.title}", but the chart lists: {titles}.'
            )
        elif scope != "all" or not reconciled.lines:
            reconciled.absences.append(statement)
    reconciled.contradictions = list(dict.fromkeys(reconciled.contradictions))
    return reconciled
