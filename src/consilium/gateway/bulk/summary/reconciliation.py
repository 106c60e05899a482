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
"""If the name of a coded absence has one of these words, the record also asserts something."""
_NOT_SUBSTANCE: Final = re.compile(
    r"^\d+ hr |\b(hydrochloride?|hcl|(?<=\w )(sodium|potassium|calcium|natrium)|oral|tablets?|tabletten?|capsules?)\b"
)
"""Salts, dose forms and release durations, which do not distinguish substances."""
_STRENGTH: Final = re.compile(r"(\d+(?:[.,]\d+)?) ?(?:mg|mcg|[u\u03bc]g|g)\b")
_OVER: Final = ("inactive", "resolved", "remission", "refuted")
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


def says_nothing(record: Record) -> bool:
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
    coded = (_ABSENCES[value] for value in _standard_codes(record) if value in _ABSENCES)
    written = (scope for pattern, scope in _ABSENCE_NAMES.items() if re.fullmatch(pattern, name))
    return next(coded, "") or next(written, "")


def is_in_effect(record: Record) -> bool:
    """Return whether an order or statement applies, judging by its status, intent and period."""
    return not record.ended and not record.has(*_NOT_IN_EFFECT)


def is_past_problem(record: Record) -> bool:
    """Return whether a Condition is over."""
    has_abated = any(
        name.startswith("abatement") and value is not None for name, value in record.resource.items()
    )
    return record.has(*_OVER) or (has_abated and not record.has("active", "recurrence", "relapse"))


def medications(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile orders, statements, dispenses and administrations."""
    result = Reconciled()
    prohibitions: list[tuple[Record, list[Record]]] = []
    # A record without a strength, such as "Warfarin: stopped", is about every strength.
    general: dict[str, list[Record]] = {}
    for record in records:
        if _substance(record) and not _strength(record):
            general.setdefault(_substance(record), []).append(record)
    for group in _groups(records):
        orders = [record for record in group if record.is_prohibition and is_in_effect(record)]
        candidates = [record for record in group if _is_current_medication(record, now)]
        overridden = [record for record in candidates if any(_overrides(order, record) for order in orders)]
        current = [record for record in candidates if record not in overridden]
        shown = [record for record in current if not _is_supply(record)] or current
        if orders:
            prohibitions.append((orders[0], shown))
        if overridden:
            result.contradictions.append(_prohibited(overridden[:1], orders[0]))
        if not shown:
            continue
        result.lines.append(shown)
        if len({fold(_dosage(record)) for record in shown} - {""}) > 1:
            result.contradictions.append(f"{shown[0].title} has current records with different dosages.")
        elif len(set(map(_strength, shown)) - {0}) > 1:
            result.contradictions.append(f"{_title(shown)} has current records with different strengths.")
        related = [*group, *general.get(_substance(shown[0]), ())]
        if denial := next((record for record in related if _denies(record, shown[0])), None):
            result.contradictions.append(_disputed(shown, denial, _stop_date(denial)))
    result.contradictions += _overlaps(result.lines)
    # Another strength has another code, so an order not to give a medication is also matched by its first word.
    for order, same in prohibitions:
        substance = set(_words(order.name)[:1])
        matches = (
            line for line in result.lines if line is same or substance.intersection(_words(_title(line)))
        )
        result.contradictions += [_prohibited(line, order) for line in matches]
    result.lines.sort(key=lambda line: fold(_title(line)))
    return _with_absences(result, records)


def allergies(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile allergies. The worst recorded reaction ranks a group, unless its record was refuted."""
    result = Reconciled()
    ranked = []
    for group in _groups(records):
        believed = sorted((record for record in group if not record.has("refuted")), key=_risk, reverse=True)
        if active := [record for record in believed if not record.has(*_OVER)]:
            ranked.append((_risk(believed[0]), active))
            if denial := next((record for record in group if record.has(*_OVER)), None):
                result.contradictions.append(_disputed(active, denial, denial.date))
    result.lines = [line for _, line in sorted(ranked, key=lambda pair: -pair[0])]
    return _with_absences(result, records, _is_covered)


def problems(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile conditions. An episode that ended before the current one began is no contradiction."""
    result = Reconciled()
    for group in _groups(
        records, lambda record: fold(join(map(concept_text, select(record.resource, "bodySite"))))
    ):
        if active := [record for record in group if not is_past_problem(record)]:
            result.lines.append(active)
            ends = ((record, _end_of(record)) for record in group if record.has(*_OVER))
            denials = [
                _disputed(active, record, end) for record, end in ends if not end.is_before(active[0].date)
            ]
            result.contradictions += denials[:1]
    return _with_absences(result, records)


def immunizations(records: Sequence[Record], now: ClinicalDate) -> Reconciled:
    """Reconcile immunizations."""
    result = Reconciled()
    for group in _groups(records):
        given = [record for record in group if not record.has("not-done")]
        result.lines += [given] if given else []
        days = {record.own_date.day for record in given if record.own_date}
        result.contradictions += [
            f"{record.title} is recorded as both given and not given on {record.own_date.day}."
            for record in group
            if record.has("not-done") and record.own_date and record.own_date.day in days
        ]
    return _with_absences(result, records)


def _standard_codes(record: Record) -> list[str]:
    return sorted(value for system, value in record.codes if system in _SYSTEMS)


def _groups(
    records: Sequence[Record], qualifier: Callable[[Record], str] = lambda _: ""
) -> list[list[Record]]:
    """Group the records that share a code or a name, directly or through other records. Their order is kept."""
    named = [record for record in records if not absence_scope(record)]
    parents = list(range(len(named)))

    def root(index: int) -> int:
        while parents[index] != index:
            parents[index] = parents[parents[index]]
            index = parents[index]
        return index

    first_with_key: dict[tuple[str, str], int] = {}
    for index, record in enumerate(named):
        for key in record.keys:
            parents[root(index)] = root(first_with_key.setdefault((qualifier(record), key), index))
    groups: dict[int, list[Record]] = {}
    for index, record in enumerate(named):
        groups.setdefault(root(index), []).append(record)
    return list(groups.values())


def _title(line: Iterable[Record]) -> str:
    names: dict[str, str] = {}
    for record in line:
        names.setdefault(fold(record.title), record.title)
    return join(names.values(), " / ")


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W\d_]{4,}", fold(name))


def _dosage(record: Record) -> str:
    return dosage_text(dosage_steps(record.resource))


def _substance(record: Record) -> str:
    """Return the part of a name that precedes its strength or brand, such as `warfarin`."""
    name = _NOT_SUBSTANCE.sub("", fold(record.name)) if any(map(recorded_name, record.concepts)) else ""
    return fold(re.split(r"(?:^| )[\d(]", name)[0])


def _strength(record: Record) -> float:
    match = _STRENGTH.search(fold(record.name))
    return float(match[1].replace(",", ".")) if match else 0


def _overlaps(lines: Sequence[list[Record]]) -> Iterator[str]:
    """Report medications with different codes and the same substance, and orders that a later order replaces."""
    by_substance: dict[str, list[str]] = {}
    for line in lines:
        by_substance.setdefault(_substance(line[0]), []).append(_title(line))
    for substance, titles in by_substance.items():
        if substance and len(titles) > 1:
            yield f"These current medications may contain the same substance: {join(titles, '; ')}."
    current = {id(record.resource): record for line in lines for record in line}
    for order in current.values():
        replaced = current.get(id(order.prior))
        # A renewal with the same name and dosage changes nothing.
        if replaced and (replaced.title, _dosage(replaced)) != (order.title, _dosage(order)):
            yield (
                f"{replaced.title} is recorded as current, "
                f"but an order of {order.date.day} for {order.title} replaces it."
            )


def _stop_date(record: Record) -> ClinicalDate:
    """Return when a medication was stopped. The date of a statement is when the patient began to take it."""
    values = select(record.resource, "effectivePeriod.end") + select(record.resource, "dateAsserted")
    return next(filter(None, map(clinical_date, values)), record.date)


def _is_supply(record: Record) -> bool:
    return record.entry.type == "MedicationDispense"


def _is_current_medication(record: Record, now: ClinicalDate) -> bool:
    if record.is_prohibition or record.ended:
        return False
    if record.entry.type == "MedicationAdministration":
        return record.has("in-progress", "on-hold")
    if not _is_supply(record):
        return is_in_effect(record)
    supply = mapping(record.resource.get("daysSupply"))
    length = days_of(supply) or number(supply.get("value"))
    days = SUPPLY_DEFAULT_DAYS if length is None else length
    return record.has("completed") and (now.start - record.date.start).days < days + 1


def _overrides(order: Record, record: Record) -> bool:
    """Return whether an order not to give a medication is unconditional, in force, and later than a record."""
    is_plain = (
        order.statuses == ("active",) and not order.has("plan") and not any(modifier_urls(order.resource))
    )
    is_later = (
        order.own_date is not None and record.own_date is not None and record.date.is_before(order.date)
    )
    return is_plain and is_later and not _dosage(order)


def _denies(record: Record, newest: Record) -> bool:
    # A stopped order is dated when it was written, so it also disputes a supply that was dispensed later.
    is_stop = record.entry.type in ("MedicationRequest", "MedicationStatement") and record.has(
        "stopped", "not-taken"
    )
    return (
        is_stop
        and not record.is_prohibition
        and (_is_supply(newest) or newest.date.is_before(_stop_date(record)))
    )


def _risk(record: Record) -> float:
    worst = max((rank for rank, _ in reactions(record.resource)), default=-1)
    return max(worst, SEVERE) + 0.5 if record.resource.get("criticality") == "high" else worst


def _end_of(record: Record) -> ClinicalDate:
    dates = (clinical_date(record.resource.get(name)) for name in ("abatementDateTime", "recordedDate"))
    return next(filter(None, dates), record.date)


def _prohibited(line: Sequence[Record], order: Record) -> str:
    return f"{_title(line)} is recorded as current, but an order of {order.date.day} says not to give {order.title}."


def _disputed(line: Sequence[Record], denial: Record, date: ClinicalDate) -> str:
    status = status_text("refuted" if denial.has("refuted") else next(iter(denial.statuses), ""))
    return f'{_title(line)} is recorded as current, but a record of {date.day} says "{status}".'


def _is_covered(statement: Record, line: Sequence[Record]) -> bool:
    scope = absence_scope(statement)
    categories = {category for record in line for category in map(text, select(record.resource, "category"))}
    if scope == "latex":
        return scope in fold(_title(line))
    return scope == "all" or not categories or scope in categories


def _with_absences(
    result: Reconciled,
    records: Sequence[Record],
    conflicts: Conflicts = lambda statement, line: not statement.date.is_before(line[0].date),
) -> Reconciled:
    newest: dict[str, Record] = {}
    for record in records:
        if (
            absence_scope(record)
            and not record.ended
            and not record.has("refuted", "inactive", "resolved", "stopped")
        ):
            newest.setdefault(absence_scope(record), record)
    for scope, statement in newest.items():
        if titles := join(dict.fromkeys(_title(line) for line in result.lines if conflicts(statement, line))):
            result.contradictions.append(
                f'A record of {statement.date.day} says "{statement.title}", but the chart lists: {titles}.'
            )
        elif scope != "all" or not result.lines:
            result.absences.append(statement)
    result.contradictions = list(dict.fromkeys(result.contradictions))
    return result
