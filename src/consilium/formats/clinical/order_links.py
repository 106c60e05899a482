"""Connect medication orders with their dispenses and refills, as `web/clinical/order-links.ts` does."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, Generic

from consilium.formats.clinical.reconcile import DisjointSets
from consilium.formats.clinical.records import AnyRecord, EntryT, Finder, Record, fold, resolve
from consilium.formats.clinical.substance_names import medication_keys
from consilium.formats.fhir.display import recorded_name, select
from consilium.formats.fhir.values import parts, text

_NOT_SUBSTANCE: Final = re.compile(
    r"^\d+ hr |\b(hydrochloride?|hcl|(?<=\w )(sodium|potassium|calcium|natrium)|oral|tablets?|tabletten?|capsules?)\b"
)
"""Salts, dose forms and release durations, which do not distinguish substances."""
NEVER_IN_EFFECT: Final = ("cancelled", "draft", "proposal", "option")


class OrderLinks(Generic[EntryT]):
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
        chains = DisjointSets()
        for order in orders:
            self._link_prior(order, chains)
        for dispense in (record for record in records if record.type == "MedicationDispense"):
            if authorizing_order := self._target(dispense, "authorizingPrescription"):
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


def _leading_name(record: AnyRecord) -> str:
    name = _NOT_SUBSTANCE.sub("", fold(record.name)) if any(map(recorded_name, record.concepts)) else ""
    return fold(re.split(r"(?:^| )[\d(]", name)[0])


def _is_same_medication(first: AnyRecord, second: AnyRecord) -> bool:
    # Drug tables are not consulted, because a patient's device has none and must show the same list.
    return (
        not medication_keys(first).isdisjoint(medication_keys(second))
        or _leading_name(first) == _leading_name(second) != ""
    )
