"""Find the contradictions in a medication list, as `web/clinical/medications.ts` does."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from consilium.formats.clinical.decisions import asserted_date
from consilium.formats.clinical.medications import (
    MedicationGroup,
    MedicationList,
    dosage_of,
    is_supply,
    medication_list,
    stopped_order_of,
)
from consilium.formats.clinical.order_links import OrderLinks, has_expired, strength_of, substances_of
from consilium.formats.clinical.reconcile import Reconciled, dispute_text, group_title, with_absences
from consilium.formats.clinical.records import AnyRecord, Finder, Record, RecordedResource, fold
from consilium.formats.fhir.display import ClinicalDate, clinical_date, join, select


def reconcile_medications[EntryT: RecordedResource](
    records: Sequence[Record[EntryT]], now: ClinicalDate, find: Finder
) -> Reconciled[EntryT]:
    """Return the medication list with its contradictions. The records are confirmed, valid and newest first."""
    medications = medication_list(records, find, now)
    groups, links = medications.groups, medications.links
    reconciled = Reconciled([group.shown for group in groups if group.shown])
    # A record without a strength, such as "Warfarin: stopped", is about every strength.
    generic_by_substance: dict[str, list[Record[EntryT]]] = {}
    for record in records:
        for name in (
            () if strength_of(record) or medications.decisions.kind(record) else substances_of(record)
        ):
            generic_by_substance.setdefault(name, []).append(record)
    for group in groups:
        if group.overridden:
            reconciled.contradictions.append(_prohibition_text(group.overridden[:1], group.prohibitions[0]))
        is_past = not (group.shown or group.prohibitions)
        late_supplies = (
            supply
            for supply in group.late_supplies
            if group.stop or (is_past and stopped_order_of(supply, links))
        )
        if supply := next(late_supplies, None):
            reconciled.contradictions.append(
                f"{supply.title} was dispensed on {supply.date.day}, after a prescriber had stopped it."
            )
        if not group.shown:
            continue
        reconciled.contradictions += _dosage_conflicts(group.shown)
        generic_records = (
            record for name in substances_of(group.shown[0]) for record in generic_by_substance.get(name, ())
        )
        for record in (*group.records, *generic_records):
            if _denies(record, group.shown, medications):
                reconciled.contradictions.append(_denial_text(group.shown, record))
                break
    reconciled.contradictions += _overlaps(reconciled.lines, links)
    reconciled.contradictions += _prohibition_conflicts(groups)
    reconciled.lines.sort(key=lambda line: fold(group_title(line)))
    return with_absences(reconciled, records)


def _dosage_conflicts(line: Sequence[AnyRecord]) -> Iterator[str]:
    if len({fold(dosage_of(record)) for record in line} - {""}) > 1:
        yield f"{line[0].title} has current records with different dosages."
    elif len(set(map(strength_of, line)) - {0}) > 1:
        yield f"{group_title(line)} has current records with different strengths."


def _overlaps[EntryT: RecordedResource](
    lines: Sequence[list[Record[EntryT]]], links: OrderLinks[EntryT]
) -> Iterator[str]:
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


def _prohibition_conflicts[EntryT: RecordedResource](
    groups: Sequence[MedicationGroup[EntryT]],
) -> Iterator[str]:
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


def _stop_date(record: AnyRecord) -> ClinicalDate:
    """Return when a medication was stopped.

    The record's own date is only a fallback, because a statement's date is when the patient began to take the
    medication.
    """
    date_values = select(record.resource, "effectivePeriod.end") + select(record.resource, "dateAsserted")
    return next(filter(None, map(clinical_date, date_values)), record.date)


def _denies[EntryT: RecordedResource](
    record: Record[EntryT], shown: Sequence[Record[EntryT]], medications: MedicationList[EntryT]
) -> bool:
    """Return whether a record says that a listed medication has ended, and no later decision has settled that."""
    is_stop = record.type in ("MedicationRequest", "MedicationStatement") and record.has(
        "stopped", "not-taken"
    )
    decisions, newest_record = medications.decisions, shown[0]
    if (
        not is_stop
        or record.is_prohibition
        or has_expired(record)
        or medications.links.is_refilled(record)
        or decisions.after(record)
    ):
        return False
    if decisions.kind(record):
        return all(medications.links.order_of(other).type != "MedicationRequest" for other in shown)
    if record.entry.is_patient_supplied:
        return not asserted_date(record).is_before(asserted_date(newest_record))
    strengths = set(map(strength_of, shown))
    if strength_of(record) and strengths.isdisjoint((0, strength_of(record))):
        return False
    # A stopped order is dated when it was written, so it also disputes a supply that was dispensed later.
    return is_supply(newest_record) or newest_record.date.is_before(_stop_date(record))


def _denial_text(shown: Sequence[AnyRecord], denial: AnyRecord) -> str:
    if not denial.entry.is_patient_supplied:
        return dispute_text(shown, denial, _stop_date(denial))
    return f"On {asserted_date(denial).day}, the patient reported no longer taking {group_title(shown)}."


def _prohibition_text(group: Sequence[AnyRecord], order: AnyRecord) -> str:
    title = group_title(group)
    return f"{title} is recorded as current, but an order of {order.date.day} says not to give {order.title}."
