"""Connect medication orders with their dispenses and refills, as `web/clinical/order-links.ts` does."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

from consilium.formats.clinical.reconcile import DisjointSets
from consilium.formats.clinical.records import AnyRecord, Finder, Record, RecordedResource, fold, resolve
from consilium.formats.clinical.substance_names import medication_keys
from consilium.formats.fhir.display import ClinicalDate, clinical_date, date_at, recorded_name, select
from consilium.formats.fhir.values import parts, text

_NOT_SUBSTANCE: Final = re.compile(
    r"^\d+ hr |\b(hydrochloride?|hcl|(?<=\w )(sodium|potassium|calcium|natrium)|oral|tablets?|tabletten?|capsules?)\b"
)
"""Salts, dose forms and release durations, which do not distinguish substances."""
NEVER_IN_EFFECT: Final = ("cancelled", "draft", "proposal", "option")
STATUS_CHANGED: Final = (
    "http://hl7.org/fhir/5.0/StructureDefinition/extension-MedicationRequest.statusChanged"
)
"""The extension with which an R4 order says when its status changed."""
ORDER_DEFAULT_DAYS: Final = 366
"""How long a stopped order is assumed to have been in force if it states neither an end nor the date of its stop."""
_STRENGTH: Final = re.compile(r"(\d+(?:[.,]\d+)?) ?(?:mg|mcg|[u\u03bc]g|g)\b")


class OrderLinks[EntryT: RecordedResource]:
    """The references between a chart's medication records, which are given newest first.

    Orders for one medication that share an identifier are copies, and the first of them stands for all.

    Attributes:
        pairs: The pairs of records that are about one medication because of a reference.
        switches: Each order whose `priorPrescription` is for another medication, with that earlier order.
    """

    def __init__(self, records: Sequence[Record[EntryT]], find: Finder) -> None:
        self.pairs: list[tuple[Record[EntryT], Record[EntryT]]] = []
        self.switches: list[tuple[Record[EntryT], Record[EntryT]]] = []
        self._find = find
        self._by_resource: dict[int, Record[EntryT]] = {}
        self._by_identifier: dict[tuple[str, str], list[Record[EntryT]]] = {}
        self._order_of: dict[AnyRecord, Record[EntryT]] = {}
        self._refill_of: dict[AnyRecord, Record[EntryT]] = {}
        orders = [
            record for record in records if record.type == "MedicationRequest" and not record.is_prohibition
        ]
        for order in orders:
            self._add_order(order)
        self._orders_by_key: dict[str, list[Record[EntryT]]] = {}
        if any(order.has("stopped") for order in orders):
            for order in orders:
                for key in _matching_keys(order):
                    self._orders_by_key.setdefault(key, []).append(order)
        self._positions = {order: position for position, order in enumerate(orders)}
        chains = DisjointSets()
        for order in orders:
            self._link_prior(order, chains)
        for dispense in (record for record in records if record.type == "MedicationDispense"):
            named_order = self._target(dispense, "authorizingPrescription")
            if authorizing_order := named_order or self._stopped_order_behind(dispense):
                self._order_of[dispense] = authorizing_order
                self.pairs.append((dispense, authorizing_order))

    def order_of(self, record: Record[EntryT]) -> Record[EntryT]:
        """Return the order that a record dispenses or copies, or else the record itself."""
        return self._order_of.get(record, record)

    def is_refilled(self, record: Record[EntryT]) -> bool:
        """Return whether a refill has replaced a record's order."""
        return self.order_of(record) in self._refill_of

    def orders_since(self, record: Record[EntryT]) -> Iterator[Record[EntryT]]:
        """Yield a record's order, and the refills that followed it."""
        order: Record[EntryT] | None = self.order_of(record)
        while order is not None:
            yield order
            order = self._refill_of.get(order)

    def _add_order(self, order: Record[EntryT]) -> None:
        identifiers = identifiers_of(order.resource)
        candidates = (other for key in identifiers for other in self._by_identifier.get(key, ()))
        original = next((other for other in candidates if _is_same_medication(order, other)), order)
        self._order_of[order] = self._by_resource[id(order.resource)] = original
        if original is not order:
            self.pairs.append((order, original))
        for key in identifiers:
            if original not in (orders := self._by_identifier.setdefault(key, [])):
                orders.append(original)

    def _link_prior(self, order: Record[EntryT], chains: DisjointSets) -> None:
        prior = self._target(order, "priorPrescription")
        if prior is None or order.has(*NEVER_IN_EFFECT):
            return
        if not _is_same_medication(order, prior):
            self.switches.append((order, prior))
            return
        self.pairs.append((order, prior))
        # Orders that name each other must not remove each other from the list.
        if not order.starts_on and chains.join(self.order_of(order), prior):
            self._refill_of.setdefault(prior, self.order_of(order))

    def _stopped_order_behind(self, dispense: Record[EntryT]) -> Record[EntryT] | None:
        """Return the order that was in force for a dispense that names none, if its author has stopped it since."""
        references = parts(dispense.resource.get("authorizingPrescription"))
        if not self._orders_by_key or any("reference" in link or "identifier" in link for link in references):
            return None
        strength = strength_of(dispense)
        same_medicine = {
            order for key in _matching_keys(dispense) for order in self._orders_by_key.get(key, ())
        }
        earlier_orders = [
            order
            for order in sorted(same_medicine, key=self._positions.__getitem__)
            if self.order_of(order) is order
            and not (order.entry.is_patient_supplied or order.has(*NEVER_IN_EFFECT))
            and not dispense.date.is_before(order.date)
            and (not strength or strength_of(order) in (0, strength))
        ]
        if not earlier_orders or any(
            order.has("active", "on-hold") and not (order.ended_on or self.is_refilled(order))
            for order in earlier_orders
        ):
            return None
        *_, last_order = self.orders_since(earlier_orders[0])
        is_stopped = last_order.has("stopped") and not has_expired(last_order)
        return earlier_orders[0] if is_stopped and _was_in_force(last_order, dispense) else None

    def _target(self, record: Record[EntryT], element: str) -> Record[EntryT] | None:
        """Return the order that an element names. Of several, one for the same medication is preferred."""
        targets = []
        for reference in select(record.resource, element):
            if target := self._by_resource.get(id(resolve(record.resource, reference, self._find))):
                targets.append(target)
            targets += [
                order for key in identifiers_of(reference) for order in self._by_identifier.get(key, ())
            ]
        targets = [target for target in targets if target is not self.order_of(record)]
        return min(targets, key=lambda target: not _is_same_medication(record, target), default=None)


def identifiers_of(element: Any) -> list[tuple[str, str]]:
    """Return the system and value of each complete identifier of a resource or a Reference."""
    identifiers = parts(select(element, "identifier"))
    pairs = ((text(identifier.get("system")), text(identifier.get("value"))) for identifier in identifiers)
    return [pair for pair in pairs if all(pair)]


def substances_of(record: AnyRecord) -> list[str]:
    """Return the part of a name that precedes its strength or brand, such as `warfarin`, and the known ingredients."""
    return list(dict.fromkeys(filter(None, (_leading_name(record), *record.ingredients))))


def strength_of(record: AnyRecord) -> float:
    """Return the first strength in a record's name, without its unit, or 0."""
    match = _STRENGTH.search(fold(record.name))
    return float(match[1].replace(",", ".")) if match else 0


def has_expired(order: AnyRecord) -> bool:
    """Return whether a prescription has only expired. FHIR has no other status for that than `stopped`."""
    return "expired" in select(order.resource, "statusReason.text")


def stop_date_of(order: AnyRecord) -> ClinicalDate:
    """Return when an order was stopped. The default is when this version was recorded."""
    return _status_date(order) or date_at(order.entry.recorded_ms)


def _status_date(order: AnyRecord) -> ClinicalDate | None:
    extensions = (
        part for part in parts(order.resource.get("extension")) if part.get("url") == STATUS_CHANGED
    )
    return clinical_date(next(extensions, {}).get("valueDateTime"))


def _was_in_force(order: AnyRecord, dispense: AnyRecord) -> bool:
    """Return whether a dispense preceded an order's stop and its end. On the stop's day, the ledger's order decides."""
    stop_date = stop_date_of(order)
    is_recorded_earlier = dispense.entry.recorded_ms <= order.entry.recorded_ms
    if stop_date.is_before(dispense.date) or not (dispense.date.is_before(stop_date) or is_recorded_earlier):
        return False
    end_values = select(order.resource, "dispenseRequest.validityPeriod.end")
    end_values += select(order.resource, "dosageInstruction.timing.repeat.boundsPeriod.end")[-1:]
    if end_dates := list(filter(None, map(clinical_date, end_values))):
        return not any(end_date.is_before(dispense.date) for end_date in end_dates)
    return bool(_status_date(order)) or (dispense.date.start - order.date.start).days < ORDER_DEFAULT_DAYS


def _matching_keys(record: AnyRecord) -> set[str]:
    """Return the keys of which two records share one if `_is_same_medication` holds."""
    return {*medication_keys(record), _leading_name(record)} - {""}


def _leading_name(record: AnyRecord) -> str:
    name = _NOT_SUBSTANCE.sub("", fold(record.name)) if any(map(recorded_name, record.concepts)) else ""
    return fold(re.split(r"(?:^| )[\d(]", name)[0])


def _is_same_medication(first: AnyRecord, second: AnyRecord) -> bool:
    # Drug tables are not consulted, because a patient's device has none and must show the same list.
    return (
        not medication_keys(first).isdisjoint(medication_keys(second))
        or _leading_name(first) == _leading_name(second) != ""
    )
