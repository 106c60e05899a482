"""Reconcile orders, statements, dispenses and administrations into one medication list.

For example, an order for ramipril, its refill and three dispenses are one medication, which the refill represents.
`web/clinical/medication-groups.ts` follows the same rules, and both sides read `tests/vectors/clinical/lists.json`.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.formats.clinical.courses import days_of
from consilium.formats.clinical.decisions import Decisions
from consilium.formats.clinical.order_links import NEVER_IN_EFFECT, OrderLinks, has_expired, stop_date_of
from consilium.formats.clinical.reconcile import (
    group_records,
    has_no_information,
    is_in_effect,
)
from consilium.formats.clinical.records import (
    AnyRecord,
    Finder,
    Record,
    RecordedResource,
    dosage_steps,
    modifier_urls,
    newest_first,
    read_record,
)
from consilium.formats.fhir.display import ClinicalDate, mapping, number, select
from consilium.formats.fhir.dosage import dosage_text
from consilium.formats.terminology import MEDICATIONS

SUPPLY_DEFAULT_DAYS: Final = 90
"""How long a dispensed medication counts as current if the record does not say how long the supply lasts."""


@dataclass(frozen=True, slots=True)
class MedicationGroup[EntryT: RecordedResource]:
    """The records about one medication, newest first.

    Attributes:
        current: The records that show that the patient takes it.
        shown: The current records that represent it in a list. It is empty for a past medication.
        prohibitions: The orders not to give it that are in effect.
        overridden: The records that would be current without those orders.
        basis: The records that a new decision cites: the current ones, and those that a pause has set aside.
        stop: The prescriber's stop that ended it, if one did.
        late_supplies: The supplies that were dispensed on an order after a decision or its own stop, and still last.
    """

    records: list[Record[EntryT]]
    current: list[Record[EntryT]]
    shown: list[Record[EntryT]]
    prohibitions: list[Record[EntryT]]
    overridden: list[Record[EntryT]]
    basis: list[Record[EntryT]]
    stop: Record[EntryT] | None
    late_supplies: list[Record[EntryT]]

    @property
    def is_paused(self) -> bool:
        """Whether the medication is listed, but on hold."""
        return bool(self.shown) and self.shown[0].has("on-hold")


@dataclass(frozen=True, slots=True)
class MedicationList[EntryT: RecordedResource]:
    """A chart's medications, with the references and decisions from which they follow."""

    groups: list[MedicationGroup[EntryT]]
    links: OrderLinks[EntryT]
    decisions: Decisions[EntryT]


def read_medications[EntryT: RecordedResource](
    entries: Iterable[EntryT], find: Finder, now: ClinicalDate
) -> list[Record[EntryT]]:
    """Return the valid medication records among a chart's entries, newest first."""
    records = (
        read_record(entry, find, now)
        for entry in entries
        if entry.resource.get("resourceType") in MEDICATIONS
    )
    return newest_first(
        record for record in records if not record.has("entered-in-error") and not has_no_information(record)
    )


def medication_list[EntryT: RecordedResource](
    records: Sequence[Record[EntryT]], find: Finder, now: ClinicalDate, *, is_confirmed: bool = True
) -> MedicationList[EntryT]:
    """Group valid records by medication, and decide which are current.

    The records are given newest first. They are either all confirmed, or all unconfirmed and then decide nothing.
    """
    links = OrderLinks(records, find)
    decisions = Decisions(records if is_confirmed else (), links, find)
    groups = group_records(records, links=links.pairs, keys_of=decisions.keys)
    return MedicationList([_medication(group, links, decisions, now) for group in groups], links, decisions)


def _medication[EntryT: RecordedResource](
    records: list[Record[EntryT]], links: OrderLinks[EntryT], decisions: Decisions[EntryT], now: ClinicalDate
) -> MedicationGroup[EntryT]:
    prohibitions = [record for record in records if record.is_prohibition and is_in_effect(record)]
    in_effect = [
        record
        for record in records
        if is_current_medication(record, now) and (is_supply(record) or not links.is_refilled(record))
    ]
    standing = [record for record in in_effect if not decisions.superseding(record)]
    late_supplies = [
        record
        for record in standing
        if is_supply(record)
        and (decisions.superseding(links.order_of(record)) or _follows_stop(record, links))
    ]
    candidates = [
        record
        for record in standing
        if record not in late_supplies
        and not (is_supply(record) and stopped_order_of(record, links))
        and (not decisions.kind(record) or _represents(record, records, standing, decisions))
    ]
    overridden = [
        record for record in candidates if any(_overrides(order, record, links) for order in prohibitions)
    ]
    current = [record for record in candidates if record not in overridden]
    paused = [
        record
        for record in in_effect
        if (decision := decisions.superseding(record)) in current and decisions.kind(decision) == "pause"
    ]
    last_decision = next(filter(decisions.kind, records), None)
    is_stopped = (
        last_decision is not None
        and decisions.kind(last_decision) == "stop"
        and not (current or _is_followed(last_decision, records, standing, decisions))
    )
    stop = last_decision if is_stopped else None
    shown = _shown(current, links)
    return MedicationGroup(
        records, current, shown, prohibitions, overridden, current + paused, stop, late_supplies
    )


def _is_followed[EntryT: RecordedResource](
    decision: Record[EntryT],
    records: list[Record[EntryT]],
    standing: list[Record[EntryT]],
    decisions: Decisions[EntryT],
) -> bool:
    """Return whether a later order has taken over from a decision. A single dose in a hospital does not."""
    return any(
        order.type == "MedicationRequest"
        and not (order.is_prohibition or order.starts_on or order.has(*NEVER_IN_EFFECT))
        and (order in standing or "dispenseRequest" in order.resource)
        and decision not in decisions.after(order)
        for order in records
    )


def _represents[EntryT: RecordedResource](
    decision: Record[EntryT],
    records: list[Record[EntryT]],
    standing: list[Record[EntryT]],
    decisions: Decisions[EntryT],
) -> bool:
    """Return whether a decision itself shows that the patient takes a medication.

    Confirming or resuming an order does not, so a course of five days still ends with its order.
    """
    if _is_followed(decision, records, standing, decisions):
        return False
    if decisions.kind(decision) in ("pause", "change"):
        return True
    references = map(str, select(decision.resource, "derivedFrom.reference"))
    if decisions.kind(decision) == "confirm" and any(
        url.startswith("MedicationRequest/") for url in references
    ):
        return False
    return not any(
        not (is_supply(record) or decisions.superseding(record))
        and (
            decisions.cites(decision, record) or (record in standing and decision in decisions.after(record))
        )
        for record in records
    )


def _shown[EntryT: RecordedResource](
    current: list[Record[EntryT]], links: OrderLinks[EntryT]
) -> list[Record[EntryT]]:
    """Prefer orders and statements to supplies, and a refill's supplies to earlier ones. Each order counts once.

    The patient's own reports come last.
    """
    preferred_records = (
        [record for record in current if not is_supply(record)]
        or [record for record in current if not links.is_refilled(record)]
        or current
    )
    newest_by_order: dict[AnyRecord, Record[EntryT]] = {}
    for record in preferred_records:
        newest_by_order.setdefault(links.order_of(record), record)
    return sorted(newest_by_order.values(), key=lambda record: record.entry.is_patient_supplied)


def dosage_of(record: AnyRecord) -> str:
    """Return the dosage of a record as text."""
    return dosage_text(dosage_steps(record.resource))


def is_supply(record: AnyRecord) -> bool:
    """Return whether a record only says that a pharmacy handed the medication over."""
    return record.type == "MedicationDispense"


def stopped_order_of[EntryT: RecordedResource](
    record: Record[EntryT], links: OrderLinks[EntryT]
) -> Record[EntryT] | None:
    """Return a record's order, or the last refill of that order, if its author has stopped it."""
    *_, order = links.orders_since(record)
    is_stopped = order.type == "MedicationRequest" and order.has("stopped", "cancelled")
    return order if is_stopped and not has_expired(order) else None


def _follows_stop[EntryT: RecordedResource](supply: Record[EntryT], links: OrderLinks[EntryT]) -> bool:
    order = stopped_order_of(supply, links)
    return order is not None and supply.own_date is not None and stop_date_of(order).is_before(supply.date)


def is_current_medication(record: AnyRecord, now: ClinicalDate) -> bool:
    """Return whether a record on its own shows that the patient takes a medication."""
    if record.is_prohibition or record.ended_on:
        return False
    if record.type == "MedicationAdministration":
        return record.has("in-progress", "on-hold")
    if not is_supply(record):
        return is_in_effect(record)
    supply = mapping(record.resource.get("daysSupply"))
    supply_days = days_of(supply) or number(supply.get("value"))
    days = SUPPLY_DEFAULT_DAYS if supply_days is None else supply_days
    return record.has("completed") and (now.start - record.date.start).days < days + 1


def _overrides[EntryT: RecordedResource](
    order: AnyRecord, record: Record[EntryT], links: OrderLinks[EntryT]
) -> bool:
    """Return whether an order not to give a medication is unconditional, in force, and later than a record."""
    is_unconditional = (
        order.statuses == ("active",) and not order.has("plan") and not any(modifier_urls(order.resource))
    )
    is_later = (
        order.own_date is not None and record.own_date is not None and record.date.is_before(order.date)
    )
    is_same_product = any(order.keys & other.keys for other in (record, *links.orders_since(record)))
    return is_unconditional and is_later and is_same_product and not dosage_of(order)
