"""Read the file that a supplier outside the network sends with its goods, as under the US DSCSA.

The file has the supplier's own commissioning, packing and shipping events. The buyer cannot record them as its own,
so they are combined into the contents of each shipment.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import compress, islice
from typing import Any

import msgspec

from consilium.applications.supply.model.events import (
    Amount,
    Commissioning,
    Common,
    ErrorDeclaration,
    Event,
    Label,
    Packed,
    Packing,
    Receiving,
    Shipping,
    SupplierHistory,
    SupplierShipment,
    Transformation,
    Unpacking,
)
from consilium.applications.supply.model.gs1_keys import Key, Lot, Pack, Product

Members = Mapping[str, bytes | None]
"""The institution at each GLN, or None if it is not a member's."""


def is_inbound(event: Event | ErrorDeclaration, members: Members, me: bytes) -> bool:
    """Return whether an event is a shipment from a non-member to this institution."""
    return (
        isinstance(event, Shipping)
        and members.get(event.receiver) == me
        and members.get(event.sender) is None
        and members.get(event.place) is None
    )


def _is_history(event: Event | ErrorDeclaration, members: Members) -> bool:
    """Return whether an event can be a supplier's, and so describe a shipment in another file."""
    event = event.event if isinstance(event, ErrorDeclaration) else event
    if not event.place:
        return isinstance(event, Commissioning)
    return members.get(event.place) is None


def combined_files(
    files: Sequence[Sequence[Event | ErrorDeclaration]], members: Members, me: bytes
) -> list[Sequence[Event | ErrorDeclaration]]:
    """Combine the files that come from suppliers as if they were one, and return the events of each file."""
    is_foreign = [
        any(is_inbound(one, members, me) for one in file) or all(_is_history(one, members) for one in file)
        for file in files
    ]
    events = iter(combined([one for file in compress(files, is_foreign) for one in file], members, me))
    return [
        list(islice(events, len(file))) if foreign else file
        for file, foreign in zip(files, is_foreign, strict=True)
    ]


def combined(
    events: Sequence[Event | ErrorDeclaration], members: Members, me: bytes
) -> list[Event | ErrorDeclaration]:
    """Replace inbound shipments and the supplier's events that led to them. Other events stay unchanged."""
    inbound = [one for one in events if isinstance(one, Shipping) and is_inbound(one, members, me)]
    if not inbound:
        return list(events)
    last_ms = max(one.time_ms for one in inbound)
    places = {gln for one in inbound for gln in (one.place, one.sender) if gln}
    retracted = {one.event.id for one in events if isinstance(one, ErrorDeclaration)}

    def is_earlier(event: Event) -> bool:
        kinds = Commissioning | Transformation | Packing | Unpacking | Shipping | Receiving
        return isinstance(event, kinds) and event.time_ms <= last_ms and members.get(event.place) is None

    history, shipments = _History(), {}
    earlier = [one for one in events if not isinstance(one, ErrorDeclaration) and is_earlier(one)]
    earlier = list({one.id: one for one in earlier}.values())  # A supplier's files can repeat events.
    for one in sorted(earlier, key=lambda one: (one.time_ms, isinstance(one, Shipping))):
        if isinstance(one, Shipping) and is_inbound(one, members, me):
            shipments[one.id] = history.shipment(one, one.sender or one.place)
        elif one.id not in retracted:
            history.apply(one)
    shipped = {_key(one.goods) for each in shipments.values() for one in each.packed}

    def replaced(event: Event) -> Event:
        if event.id in shipments and is_inbound(event, members, me):
            return SupplierShipment(
                **_common(event), supplier=shipments[event.id].supplier, packed=shipments[event.id].packed
            )
        if is_earlier(event) and (event.place in places or not shipped.isdisjoint(_subjects(event))):
            return SupplierHistory(**_common(event))
        return event

    return [
        msgspec.structs.replace(one, event=replaced(one.event))
        if isinstance(one, ErrorDeclaration)
        else replaced(one)
        for one in events
    ]


def shipment_of(event: Receiving) -> SupplierShipment:
    """Return the shipment that a receiving event describes, including the contents that it observed."""
    return _History().shipment(event, event.sender)


class _History:
    """The labels and the contents of cases after the events so far."""

    def __init__(self) -> None:
        self._labels: dict[Key, Label] = {}
        self._contents: dict[Key, list[Key | Amount]] = {}

    def apply(self, event: Event) -> None:
        """Apply the next event."""
        for label in event.labels_of(_subjects(event)):
            if not isinstance(label.of, Product):  # The next quantity of a product can be of another lot.
                self._labels[label.of] = self._merged(label)
        if isinstance(event, Packing):
            self._contents.setdefault(event.case, []).extend((*event.items, *event.amounts))
        elif isinstance(event, Unpacking):
            inside = self._contents.pop(event.case, [])
            if event.items or event.amounts:
                self._contents[event.case] = list(_without(inside, set(event.items), event.amounts))
        elif event.contents:
            self._contents[event.items[0]] = list(event.contents)

    def shipment(self, event: Shipping | Receiving, supplier: str) -> SupplierShipment:
        """Return a shipment with the nested contents of its cases."""
        self.apply(event)
        own = {one.of: one for one in event.labels_of(_subjects(event))}
        nested = self._nested(event.items)
        tops = [one for one in event.items if one not in nested] or event.items
        waiting: list[tuple[Key | Amount, str]] = [(one, "") for one in (*tops, *event.amounts)]
        packed, seen = [], set()
        for goods, inside in waiting:
            key = _key(goods)
            if not isinstance(goods, Amount):
                if key in seen:
                    continue
                seen.add(key)
            label = self._merged(own.get(key) or Label(key, key.lot if isinstance(key, Lot) else ""))
            if isinstance(goods, Amount) or (isinstance(key, Pack) and key not in self._contents):
                packed.append(Packed(goods, inside, label))
                continue
            packed.append(Packed(key, inside))
            if isinstance(key, Pack):  # A case with a serial number of its own is also a pack.
                packed.append(Packed(key, str(key), label))
            waiting += [(one, str(key)) for one in self._contents.get(key, ())]
        return SupplierShipment(**_common(event), supplier=supplier, packed=tuple(packed))

    def _nested(self, cases: Iterable[Key]) -> set[Key]:
        """Return the items that are inside these cases, at any depth."""
        waiting, found = list(cases), set[Key]()
        for case in waiting:
            inside = {one for one in self._contents.get(case, ()) if not isinstance(one, Amount)} - found
            found |= inside
            waiting += inside
        return found

    def _merged(self, label: Label) -> Label:
        known = self._labels.get(label.of, label)
        return Label(label.of, known.lot or label.lot, known.last_day or label.last_day)


def _without(
    inside: Iterable[Key | Amount], items: Collection[Key], amounts: Iterable[Amount]
) -> Iterator[Key | Amount]:
    left = {(one.of, one.unit): one.count for one in amounts}
    for one in inside:
        if not isinstance(one, Amount):
            if one not in items:
                yield one
        elif (wanted := left.get((one.of, one.unit), 0)) is not None:
            taken = min(wanted, one.count or 0)
            left[one.of, one.unit] = wanted - taken
            if one.count != taken:
                yield msgspec.structs.replace(one, count=one.count and one.count - taken)


def _subjects(event: Event) -> list[Key]:
    if isinstance(event, Transformation):
        return [*event.made, *(one.of for one in event.made_amounts)]
    keys = [*event.items, *(one.of for one in event.amounts), *map(_key, event.contents)]
    return [*keys, event.case] if isinstance(event, Packing | Unpacking) else keys


def _key(goods: Key | Amount) -> Key:
    return goods.of if isinstance(goods, Amount) else goods


def _common(event: Event) -> dict[str, Any]:
    return {name: getattr(event, name) for name in Common.__struct_fields__}
