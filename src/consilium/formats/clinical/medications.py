"""Reconcile orders, statements, dispenses and administrations into one medication list.

For example, an order for ramipril, its refill and three dispenses are one medication, which the refill represents.
`web/clinical/medications.ts` follows the same rules, and both sides read `tests/vectors/clinical/lists.json`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final, Generic

from consilium.formats.clinical.courses import days_of
from consilium.formats.clinical.order_links import OrderLinks, substances_of
from consilium.formats.clinical.reconcile import (
    Reconciled,
    dispute_text,
    group_records,
    group_title,
    has_no_information,
    is_in_effect,
    with_absences,
)
from consilium.formats.clinical.records import (
    AnyRecord,
    EntryT,
    Finder,
    Record,
    dosage_steps,
    fold,
    modifier_urls,
    newest_first,
    read_record,
)
from consilium.formats.fhir.display import ClinicalDate, clinical_date, join, mapping, number, select
from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.terminology import MEDICATIONS

SUPPLY_DEFAULT_DAYS: Final = 90
"""How long a dispensed medication counts as current if the record does not say how long the supply lasts."""

_STRENGTH: Final = re.compile(r"(\d+(?:[.,]\d+)?) ?(?:mg|mcg|[u\u03bc]g|g)\b")


@dataclass(frozen=True, slots=True)
class MedicationGroup(Generic[EntryT]):
    """The records about one medication, newest first.

    Attributes:
        current: The records that show that the patient takes it.
        shown: The current records that represent it in a list. It is empty for a past medication.
        prohibitions: The orders not to give it that are in effect.
        overridden: The records that would be current without those orders.
    """

    records: list[Record[EntryT]]
    current: list[Record[EntryT]]
    shown: list[Record[EntryT]]
    prohibitions: list[Record[EntryT]]
    overridden: list[Record[EntryT]]


def read_medications(entries: Iterable[EntryT], find: Finder, now: ClinicalDate) -> list[Record[EntryT]]:
    """Return the valid medication records among a chart's entries, newest first."""
    records = (
        read_record(entry, find, now)
        for entry in entries
        if entry.resource.get("resourceType") in MEDICATIONS
    )
    return newest_first(
        record for record in records if not record.has("entered-in-error") and not has_no_information(record)
    )


def group_medications(
    records: Sequence[Record[EntryT]], links: OrderLinks[EntryT], now: ClinicalDate
) -> list[MedicationGroup[EntryT]]:
    """Group valid records by medication, and decide which are current. The records are given newest first."""
    groups = []
    for group in group_records(records, links=links.pairs):
        prohibitions = [record for record in group if record.is_prohibition and is_in_effect(record)]
        candidates = [
            record
            for record in group
            if _is_current_medication(record, now) and (_is_supply(record) or not links.is_refilled(record))
        ]
        overridden = [
            record for record in candidates if any(_overrides(order, record) for order in prohibitions)
        ]
        current = [record for record in candidates if record not in overridden]
        groups.append(MedicationGroup(group, current, _shown(current, links), prohibitions, overridden))
    return groups


def reconcile_medications(
    records: Sequence[Record[EntryT]], now: ClinicalDate, find: Finder
) -> Reconciled[EntryT]:
    """Return the medication list with its contradictions. The records are confirmed, valid and newest first."""
    links = OrderLinks(records, find)
    groups = group_medications(records, links, now)
    reconciled = Reconciled([group.shown for group in groups if group.shown])
    # A record without a strength, such as "Warfarin: stopped", is about every strength.
    generic_by_substance: dict[str, list[Record[EntryT]]] = {}
    for record in records:
        for name in () if _strength(record) else substances_of(record):
            generic_by_substance.setdefault(name, []).append(record)
    for group in groups:
        if group.overridden:
            reconciled.contradictions.append(_prohibition_text(group.overridden[:1], group.prohibitions[0]))
        if not group.shown:
            continue
        reconciled.contradictions += _dosage_conflicts(group.shown)
        generic_records = (
            record for name in substances_of(group.shown[0]) for record in generic_by_substance.get(name, ())
        )
        denials = (record for record in (*group.records, *generic_records) if _denies(record, group.shown[0]))
        if denial := next((record for record in denials if not links.is_refilled(record)), None):
            reconciled.contradictions.append(dispute_text(group.shown, denial, _stop_date(denial)))
    reconciled.contradictions += _overlaps(reconciled.lines, links)
    reconciled.contradictions += _prohibition_conflicts(groups)
    reconciled.lines.sort(key=lambda line: fold(group_title(line)))
    return with_absences(reconciled, records)


def _shown(current: list[Record[EntryT]], links: OrderLinks[EntryT]) -> list[Record[EntryT]]:
    """Prefer orders and statements to supplies, and a refill's supplies to earlier ones. Each order counts once."""
    preferred_records = (
        [record for record in current if not _is_supply(record)]
        or [record for record in current if not links.is_refilled(record)]
        or current
    )
    newest_by_order: dict[AnyRecord, Record[EntryT]] = {}
    for record in preferred_records:
        newest_by_order.setdefault(links.order_of(record), record)
    return list(newest_by_order.values())


def _dosage_conflicts(line: Sequence[AnyRecord]) -> Iterator[str]:
    if len({fold(_dosage(record)) for record in line} - {""}) > 1:
        yield f"{line[0].title} has current records with different dosages."
    elif len(set(map(_strength, line)) - {0}) > 1:
        yield f"{group_title(line)} has current records with different strengths."


def _overlaps(lines: Sequence[list[Record[EntryT]]], links: OrderLinks[EntryT]) -> Iterator[str]:
    """Report medications with the same substance, and those that an order for another medication replaces."""
    titles_by_substance: dict[str, list[str]] = {}
    for line in lines:
        for substance in substances_of(line[0]):
            titles_by_substance.setdefault(substance, []).append(group_title(line))
    for titles in titles_by_substance.values():
        if len(titles) > 1:
            yield f"These current medications may contain the same substance: {join(titles, '; ')}."
    shown_orders = {links.order_of(record) for line in lines for record in line}
    for order, prior in links.switches:
        if order in shown_orders and prior in shown_orders:
            yield (
                f"{prior.title} is recorded as current, but an order of {order.date.day} for {order.title} replaces it."
            )


def _prohibition_conflicts(groups: Sequence[MedicationGroup[EntryT]]) -> Iterator[str]:
    """Report current medications that an order prohibits. Another strength has another code, so substances count."""
    for prohibited_group in (group for group in groups if group.prohibitions):
        order = prohibited_group.prohibitions[0]
        substances = {*_words(order.name)[:1], *order.ingredients}
        for group in (group for group in groups if group.shown):
            names = (*_words(group_title(group.shown)), *group.shown[0].ingredients)
            if group is prohibited_group or substances.intersection(names):
                yield _prohibition_text(group.shown, order)


def _words(name: str) -> list[str]:
    return re.findall(r"[^\W\d_]{4,}", fold(name))


def _dosage(record: AnyRecord) -> str:
    return dosage_text(dosage_steps(record.resource))


def _strength(record: AnyRecord) -> float:
    match = _STRENGTH.search(fold(record.name))
    return float(match[1].replace(",", ".")) if match else 0


def _stop_date(record: AnyRecord) -> ClinicalDate:
    """Return when a medication was stopped.

    The record's own date is only a fallback, because a statement's date is when the patient began to take the
    medication.
    """
    date_values = select(record.resource, "effectivePeriod.end") + select(record.resource, "dateAsserted")
    return next(filter(None, map(clinical_date, date_values)), record.date)


def _is_supply(record: AnyRecord) -> bool:
    return record.type == "MedicationDispense"


def _is_current_medication(record: AnyRecord, now: ClinicalDate) -> bool:
    if record.is_prohibition or record.ended_on:
        return False
    if record.type == "MedicationAdministration":
        return record.has("in-progress", "on-hold")
    if not _is_supply(record):
        return is_in_effect(record)
    supply = mapping(record.resource.get("daysSupply"))
    supply_days = days_of(supply) or number(supply.get("value"))
    days = SUPPLY_DEFAULT_DAYS if supply_days is None else supply_days
    return record.has("completed") and (now.start - record.date.start).days < days + 1


def _overrides(order: AnyRecord, record: AnyRecord) -> bool:
    """Return whether an order not to give a medication is unconditional, in force, and later than a record."""
    is_unconditional = (
        order.statuses == ("active",) and not order.has("plan") and not any(modifier_urls(order.resource))
    )
    is_later = (
        order.own_date is not None and record.own_date is not None and record.date.is_before(order.date)
    )
    return is_unconditional and is_later and not _dosage(order)


def _denies(record: AnyRecord, newest_record: AnyRecord) -> bool:
    # A stopped order is dated when it was written, so it also disputes a supply that was dispensed later.
    is_stop = record.type in ("MedicationRequest", "MedicationStatement") and record.has(
        "stopped", "not-taken"
    )
    return (
        is_stop
        and not record.is_prohibition
        and (_is_supply(newest_record) or newest_record.date.is_before(_stop_date(record)))
    )


def _prohibition_text(group: Sequence[AnyRecord], order: AnyRecord) -> str:
    title = group_title(group)
    return f"{title} is recorded as current, but an order of {order.date.day} says not to give {order.title}."
