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
"""Maps each GLN to the id of the institution that owns it, or to None if no member owns it."""


def is_inbound(event: Event | ErrorDeclaration, members: Members, own_id: bytes) -> bool:
    """Return whether an event is a shipment from a non-member to this institution."""
    return (
        isinstance(event, Shipping)
        and members.get(event.receiver) == own_id
        and members.get(event.sender) is None
        and members.get(event.place) is None
    )


def _may_be_supplier_event(event: Event | ErrorDeclaration, members: Members) -> bool:
    """Return whether an event may come from a supplier, in which case it may describe a shipment in another file."""
    event = event.event if isinstance(event, ErrorDeclaration) else event
    if not event.place:
        return isinstance(event, Commissioning)
    return members.get(event.place) is None


def combined_files(
    files: Sequence[Sequence[Event | ErrorDeclaration]], members: Members, own_id: bytes
) -> list[Sequence[Event | ErrorDeclaration]]:
    """Treat the events in all supplier files as one sequence, so that a shipment can be described across files. Return
    the converted events of each file.
    """
    supplier_flags = [
        any(is_inbound(event, members, own_id) for event in file_events)
        or all(_may_be_supplier_event(event, members) for event in file_events)
        for file_events in files
    ]
    events = iter(
        combined(
            [event for file_events in compress(files, supplier_flags) for event in file_events],
            members,
            own_id,
        )
    )
    return [
        list(islice(events, len(file_events))) if is_supplier_file else file_events
        for file_events, is_supplier_file in zip(files, supplier_flags, strict=True)
    ]


def combined(
    events: Sequence[Event | ErrorDeclaration], members: Members, own_id: bytes
) -> list[Event | ErrorDeclaration]:
    """Replace each inbound shipment with a `SupplierShipment`, and the events behind it with `SupplierHistory`.

    Other events stay unchanged.
    """
    inbound_shipments = [
        event for event in events if isinstance(event, Shipping) and is_inbound(event, members, own_id)
    ]
    if not inbound_shipments:
        return list(events)
    last_ms = max(shipment.time_ms for shipment in inbound_shipments)
    supplier_glns = {
        gln for shipment in inbound_shipments for gln in (shipment.place, shipment.sender) if gln
    }
    retracted_ids = {
        declaration.event.id for declaration in events if isinstance(declaration, ErrorDeclaration)
    }

    def is_earlier(event: Event) -> bool:
        history_types = Commissioning | Transformation | Packing | Unpacking | Shipping | Receiving
        return (
            isinstance(event, history_types) and event.time_ms <= last_ms and members.get(event.place) is None
        )

    history, shipments = _History(), {}
    earlier_events = [
        event for event in events if not isinstance(event, ErrorDeclaration) and is_earlier(event)
    ]
    earlier_events = list(
        {event.id: event for event in earlier_events}.values()
    )  # A supplier's files can repeat events.
    for event in sorted(earlier_events, key=lambda event: (event.time_ms, isinstance(event, Shipping))):
        if isinstance(event, Shipping) and is_inbound(event, members, own_id):
            shipments[event.id] = history.shipment(event, event.sender or event.place)
        elif event.id not in retracted_ids:
            history.apply(event)
    shipped_keys = {_key(packed.goods) for shipment in shipments.values() for packed in shipment.packed}

    def convert(event: Event) -> Event:
        if event.id in shipments and is_inbound(event, members, own_id):
            return SupplierShipment(
                **_common_fields(event),
                supplier=shipments[event.id].supplier,
                packed=shipments[event.id].packed,
            )
        if is_earlier(event) and (
            event.place in supplier_glns or not shipped_keys.isdisjoint(_subject_keys(event))
        ):
            return SupplierHistory(**_common_fields(event))
        return event

    return [
        msgspec.structs.replace(event, event=convert(event.event))
        if isinstance(event, ErrorDeclaration)
        else convert(event)
        for event in events
    ]


def shipment_of(event: Receiving) -> SupplierShipment:
    """Return the shipment that a receiving event describes, including the contents that it observed."""
    return _History().shipment(event, event.sender)


class _History:
    """Tracks the labels of goods and the contents of cases while a supplier's events are replayed."""

    def __init__(self) -> None:
        self._labels: dict[Key, Label] = {}
        self._contents: dict[Key, list[Key | Amount]] = {}

    def apply(self, event: Event) -> None:
        """Apply the next event."""
        for label in event.labels_of(_subject_keys(event)):
            if not isinstance(label.of, Product):  # The next quantity of a product can be of another lot.
                self._labels[label.of] = self._merge_label(label)
        if isinstance(event, Packing):
            self._contents.setdefault(event.case, []).extend((*event.items, *event.amounts))
        elif isinstance(event, Unpacking):
            contents = self._contents.pop(event.case, [])
            if event.items or event.amounts:
                self._contents[event.case] = list(_without(contents, set(event.items), event.amounts))
        elif event.contents:
            self._contents[event.items[0]] = list(event.contents)

    def shipment(self, event: Shipping | Receiving, supplier: str) -> SupplierShipment:
        """Return a shipment with the nested contents of its cases."""
        self.apply(event)
        event_labels = {label.of: label for label in event.labels_of(_subject_keys(event))}
        nested_keys = self._nested_keys(event.items)
        top_level_keys = [key for key in event.items if key not in nested_keys] or event.items
        queue: list[tuple[Key | Amount, str]] = [(goods, "") for goods in (*top_level_keys, *event.amounts)]
        packed, seen_keys = [], set()
        for goods, case_name in queue:
            key = _key(goods)
            if not isinstance(goods, Amount):
                if key in seen_keys:
                    continue
                seen_keys.add(key)
            label = self._merge_label(
                event_labels.get(key) or Label(key, key.lot if isinstance(key, Lot) else "")
            )
            if isinstance(goods, Amount) or (isinstance(key, Pack) and key not in self._contents):
                packed.append(Packed(goods, case_name, label))
                continue
            packed.append(Packed(key, case_name))
            if isinstance(key, Pack):  # A case with a serial number of its own is also a pack.
                packed.append(Packed(key, str(key), label))
            queue += [(content, str(key)) for content in self._contents.get(key, ())]
        return SupplierShipment(**_common_fields(event), supplier=supplier, packed=tuple(packed))

    def _nested_keys(self, cases: Iterable[Key]) -> set[Key]:
        """Return the items that are inside these cases, at any depth."""
        queue, nested_keys = list(cases), set[Key]()
        for case in queue:
            new_keys = {
                content for content in self._contents.get(case, ()) if not isinstance(content, Amount)
            } - nested_keys
            nested_keys |= new_keys
            queue += new_keys
        return nested_keys

    def _merge_label(self, label: Label) -> Label:
        earlier_label = self._labels.get(label.of, label)
        return Label(label.of, earlier_label.lot or label.lot, earlier_label.last_day or label.last_day)


def _without(
    contents: Iterable[Key | Amount], items: Collection[Key], amounts: Iterable[Amount]
) -> Iterator[Key | Amount]:
    counts_to_remove = {(amount.of, amount.unit): amount.count for amount in amounts}
    for goods in contents:
        if not isinstance(goods, Amount):
            if goods not in items:
                yield goods
        elif (count_to_remove := counts_to_remove.get((goods.of, goods.unit), 0)) is not None:
            removed_count = min(count_to_remove, goods.count or 0)
            counts_to_remove[goods.of, goods.unit] = count_to_remove - removed_count
            if goods.count != removed_count:
                yield msgspec.structs.replace(goods, count=goods.count and goods.count - removed_count)


def _subject_keys(event: Event) -> list[Key]:
    if isinstance(event, Transformation):
        return [*event.made, *(amount.of for amount in event.made_amounts)]
    keys = [*event.items, *(amount.of for amount in event.amounts), *map(_key, event.contents)]
    return [*keys, event.case] if isinstance(event, Packing | Unpacking) else keys


def _key(goods: Key | Amount) -> Key:
    return goods.of if isinstance(goods, Amount) else goods


def _common_fields(event: Event) -> dict[str, Any]:
    return {name: getattr(event, name) for name in Common.__struct_fields__}
