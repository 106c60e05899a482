"""Apply an event to the inventory database, and return the ledger operations for it, which are dry-run next.

The database checks what the ledger cannot see: cases, serial numbers and who recorded an event. If an event refers
to a pack that is not here, the ledger supplies the error, because it knows where the pack is.

An EPCIS error declaration retracts a mistaken event, except a shipment that has been received. If it retracts a
report that packs were destroyed, they can be traded again, although a European national verification system may
still reject them.

These functions run within `InventoryDatabase.try_change`. If they need outside information, they raise
MissingInformation, and the caller looks it up and tries the event again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.database import excursions, lost_lots, stock, tally, trades
from consilium.applications.supply.database.records import (
    Case,
    Note,
    Pack,
    PackQuantity,
    RecordedEvent,
    State,
)
from consilium.applications.supply.database.stock import lots_of, pack_of
from consilium.applications.supply.errors import (
    ALREADY_PACKED,
    ID_CONFLICT,
    NOT_IN_CASE,
    NOT_TAKEN_BACK,
    NOT_THE_AUTHOR,
    REPEATED_EVENT,
    SERIAL_TAKEN,
)
from consilium.applications.supply.formats import supplier_files
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import (
    Amount,
    Commissioning,
    Correction,
    Decommissioning,
    Destroying,
    Dispensing,
    ErrorDeclaration,
    Event,
    Hold,
    Label,
    Observation,
    Packing,
    Recall,
    Receiving,
    Shipping,
    SupplierHistory,
    SupplierShipment,
    Transformation,
    Unpacking,
    VoidShipping,
)
from consilium.applications.supply.model.measures import format_quantity
from consilium.applications.supply.model.packing_lists import LISTED_MAX, LOTS_MAX
from consilium.applications.supply.model.transfers import (
    Move,
    PackSelection,
    PendingOperation,
)
from consilium.applications.supply.workflows import event_logging, lot_transfers, new_lots, supplier_shipments
from consilium.applications.supply.workflows.event_inputs import Facts, ReportedEvent
from consilium.contracts.api import DAY_MS

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

IN_STOCK: Final[tuple[State, ...]] = ("held",)
IN_STOCK_OR_ASIDE: Final[tuple[State, ...]] = ("held", "aside")
OPENED: Final[tuple[State, ...]] = ("opened",)
SET_ASIDE_DISPOSITIONS: Final = frozenset(("damaged", "disposed", "expired", "non_sellable_other"))
"""The dispositions that block dispensing without making goods suspect, so that they can still be returned."""
_EMPTIED: Final = "emptied "
_CALLED_OFF: Final = "called off "


class UnpackedContents(NamedTuple):
    """The former contents of a case that was unpacked completely. Quantities are keyed by ledger lot id."""

    packs: list[gs1_keys.Pack]
    cases: list[str]
    amounts: list[tuple[bytes, int]]


class EventEffects(NamedTuple):
    """The ledger operations for an event.

    `checks` are dry-run but never submitted, to verify who holds the packs. `is_known` marks a duplicate event, which
    has no effect.
    """

    operations: Sequence[PendingOperation] = ()
    checks: Sequence[PendingOperation] = ()
    is_known: bool = False


def decide(store: Inventory, reported: ReportedEvent, facts: Facts) -> EventEffects:
    """Apply an event to the inventory and return its ledger operations.

    Raises Refused `supply.*`, MissingInformation or `stock.LookupNeeded`.
    """
    effects = _apply(store, reported, facts)
    if not effects.is_known:
        excursions.follow_event(store, reported.event)
    return effects


def _apply(store: Inventory, reported: ReportedEvent, facts: Facts) -> EventEffects:
    event = reported.event
    if isinstance(event, ErrorDeclaration):
        effects = _record_transfers(store, _undo_event(store, _with_cases(store, event.event), facts), facts)
        _log(store, reported, _find_record(store, event.event), facts)
        return effects
    if (earlier_record := _duplicate_of(store, event, reported.document)) is not None:
        _log(
            store, reported, earlier_record, facts
        )  # An earlier release recorded events without their bodies.
        return EventEffects(is_known=True)
    if event.place and facts.at(event.place) not in (None, facts.me):
        _log(
            store, reported, None, facts
        )  # The institution at that location has recorded this event on the ledger.
        return EventEffects(is_known=True)
    effects = _record_transfers(store, _decide(store, _with_cases(store, event), facts), facts)
    event_type = type(event).__name__
    record = RecordedEvent(
        event.id, event.hash, reported.document, event.number, event_type, event.time_ms, False
    )
    store.events.put(record)
    _log(store, reported, record, facts)
    return effects


def _log(store: Inventory, reported: ReportedEvent, record: RecordedEvent | None, facts: Facts) -> None:
    event_logging.append(store, reported.event, reported.body, record, facts.me, facts.time_ms)


def _with_cases(store: Inventory, event: Event) -> Event:
    """Return the event with each serialised item treated as a case if goods were packed into it, so that the event
    applies to its contents.
    """
    if isinstance(event, Commissioning | Recall | Observation):
        return event
    names = [(str(key),) for key in event.items if isinstance(key, gs1_keys.Pack)]
    case_names = {case.name for case in store.cases.get_many(names)}
    if not case_names:
        return event
    items = tuple(gs1_keys.Other(str(key)) if str(key) in case_names else key for key in event.items)
    return msgspec.structs.replace(event, items=items)


def _record_transfers(store: Inventory, effects: EventEffects, facts: Facts) -> EventEffects:
    """Adapt the operations to their lots' tracking modes, and record their transfers in the database."""
    operations, checks = (
        [_adapt_to_tracking_mode(store, operation) for operation in operation_list]
        for operation_list in (effects.operations, effects.checks)
    )
    for operation in operations:
        if isinstance(operation, Move):
            trades.write(store, operation, facts.time_ms)
    return effects._replace(operations=operations, checks=checks)


def _adapt_to_tracking_mode(store: Inventory, operation: PendingOperation) -> PendingOperation:
    """Replace pack numbers with quantities for lots in the `sales` tracking mode, which are tracked by quantity until a
    pack is sold.
    """
    if not isinstance(operation, Move) or operation.kind in ("sell", "reverse"):
        return operation
    numbers_by_lot, counts_by_lot = (
        dict(operation.selection.numbers_by_lot),
        dict(operation.selection.counts_by_lot),
    )
    for lot_id in operation.selection.numbers_by_lot:
        if tally.is_counted_until_sold(store, lot_id):
            counts_by_lot[lot_id] = counts_by_lot.get(lot_id, 0) + len(numbers_by_lot.pop(lot_id))
    return operation._replace(selection=PackSelection(numbers_by_lot, counts_by_lot))


def _find_record(store: Inventory, event: Event) -> RecordedEvent | None:
    """Return the previously recorded event with the same id, or None. Raises Refused `supply.id_conflict` if its
    content differs.
    """
    for event_id in _hashes(event) if event.id == event.hash else [event.id]:
        if (record := store.events.get(event_id)) is not None:
            if record.hash not in _hashes(event) and not event_logging.is_exported(store, record, event):
                raise ID_CONFLICT(event.id)
            return record
    return None


def _hashes(event: Event) -> list[str]:
    return [digest for digest in (event.hash, event.legacy_hash) if digest]


def _duplicate_of(store: Inventory, event: Event, document_digest: bytes) -> RecordedEvent | None:
    """Return an event's earlier record, or None. Raises Refused `supply.id_conflict`, `supply.repeated_event`."""
    earlier_record = _find_record(store, event)
    if earlier_record is None and event.id == event.hash:
        earlier_record = next(
            (record for digest in _hashes(event) for record in store.events.where(hash=digest)), None
        )
    if (
        earlier_record is not None
        and earlier_record.document == document_digest
        and earlier_record.number != event.number
    ):
        raise REPEATED_EVENT(f"this event repeats event {earlier_record.number}")
    return earlier_record


def _decide(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    match event:
        case Commissioning():
            return EventEffects(_commission(store, event, event.items, event.amounts, facts, ()))
        case Packing():
            return _pack(store, event, facts)
        case Unpacking():
            return _unpack(store, event, facts)
        case Shipping():
            return _ship(store, event, facts)
        case VoidShipping():
            return _cancel_shipment(store, event, facts)
        case Receiving():
            return _receive(store, event, facts)
        case Dispensing():
            return _sell(store, event, facts)
        case Decommissioning():
            return _remove(store, event, "used", facts)
        case Destroying():
            return _remove(store, event, "destroyed", facts)
        case Transformation():
            inputs = stock.pick(store, event.items, event.amounts, IN_STOCK, facts.listed)
            stock.put(store, inputs, "used")
            selection = selection_of(inputs)
            input_lots = tuple(dict.fromkeys((*selection.numbers_by_lot, *selection.counts_by_lot)))
            make_operations = _commission(store, event, event.made, event.made_amounts, facts, input_lots)
            return EventEffects([*_moves("remove", selection, "used"), *make_operations])
        case Recall():
            return EventEffects(_recall(store, event, facts))
        case Hold():
            return _hold(store, event, facts)
        case Correction():
            return (
                _reverse(store, event, facts)
                if event.of == "selling"
                else _remove(store, event, "void", facts)
            )
        case SupplierShipment():
            _require_outside(supplier_shipments.packs_of(event), facts)
            supplier_shipments.require_contents(event)
            supplier_shipments.mark_incoming(store, event, facts.time_ms)
            return EventEffects()
        case Observation():
            return EventEffects()


# --- commissioning ----------------------------------------------------------------------------------------------------


def _commission(
    store: Inventory,
    event: Commissioning | Transformation,
    items: Iterable[gs1_keys.Key],
    amounts: Sequence[Amount],
    facts: Facts,
    ingredient_lot_ids: tuple[bytes, ...],
) -> list[PendingOperation]:
    """Create new packs, cases and quantities."""
    packs_by_label: dict[Label, list[gs1_keys.Pack]] = defaultdict(list)
    for label in event.labels_of(items):
        key = label.of
        if isinstance(key, gs1_keys.Pack):
            packs_by_label[Label(gs1_keys.Product(key.gtin), label.lot, label.last_day)].append(key)
        elif stock.case_state(store, str(key)) not in (None, "sent", "void"):
            raise SERIAL_TAKEN(str(key))
        else:
            stock.begin_case(store, str(key))
    operations: list[PendingOperation] = []
    for label, new_packs in packs_by_label.items():
        gtin = new_packs[0].gtin
        for existing_pack in stock.known_packs(store, new_packs):
            if existing_pack.state != "void":
                raise SERIAL_TAKEN(f"{existing_pack.gtin} {existing_pack.serial}: {existing_pack.state}")
        _require_unlisted(store, new_packs, facts)
        counted_lots = lots_of(store, gtin, label.lot, told="sales", origin="made")
        by_count = isinstance(event, Commissioning) and event.by_count
        is_counted = by_count or any(lot.until_ms > facts.time_ms for lot in counted_lots)
        prefix, amount = _own_prefix(gtin, facts), Amount(label.of, len(new_packs))
        lot, _ = new_lots.lot_for(
            store, label, amount, "sales" if is_counted else "packs", "made", facts.time_ms
        )
        operations.append(new_lots.grow(store, lot, len(new_packs), prefix, ingredient_lot_ids))
        state: State = "loose" if is_counted else "held"
        store.packs.put_many(
            Pack(gtin, pack.serial, lot.id, pack_number, state, tally.NOWHERE, tally.NO_SHIPMENT, 0)
            for pack_number, pack in enumerate(new_packs, lot.made)
        )
        if is_counted:
            tally.add(store, PackQuantity(lot.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, len(new_packs)))
    for amount, label in zip(amounts, event.labels_of(amount.of for amount in amounts), strict=True):
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product) and amount.count:
            prefix = _own_prefix(amount.of.gtin, facts)
            lot, steps = new_lots.lot_for(store, label, amount, "never", "made", facts.time_ms)
            operations.append(new_lots.grow(store, lot, steps, prefix, ingredient_lot_ids))
            tally.add(store, PackQuantity(lot.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, steps))
    return operations


def _require_unlisted(store: Inventory, new_packs: Sequence[gs1_keys.Pack], facts: Facts) -> None:
    """Reject the serial numbers of shipped packs that a restore has lost. Only the published list still has them."""
    if not lost_lots.page_ids(store):
        return
    unknown_packs = [pack for pack in new_packs if store.packs.get(pack.gtin, pack.serial) is None]
    for pack in unknown_packs:
        if facts.listed.get(pack) is not None:
            raise SERIAL_TAKEN(f"{pack.gtin} {pack.serial}: sent")
    if unchecked_packs := [pack for pack in unknown_packs if pack not in facts.listed]:
        raise stock.LookupNeeded(*unchecked_packs)


def _convert_lots(store: Inventory, amounts: Iterable[Amount], facts: Facts) -> list[PendingOperation]:
    """Return the operations that switch serialised lots to tracking by quantity (`sales` mode) before an event moves
    their packs by quantity.
    """
    operations: list[PendingOperation] = []
    for lot in lot_transfers.lots_to_convert(store, amounts):
        lot_operations, changed_pages = lot_transfers.convert_to_counted(
            store, lot, _own_prefix(lot.gtin, facts)
        )
        operations += lot_operations
        facts.pages |= changed_pages
    return operations


def _own_prefix(gtin: str, facts: Facts) -> str:
    manufacturer = facts.firm(gtin)
    if manufacturer is None or manufacturer.who != facts.me:
        raise contract.NOT_ACCREDITED(f"{gtin} belongs to another company")
    return manufacturer.prefix


# --- cases ----------------------------------------------------------------------------------------------------------


def _pack(store: Inventory, event: Packing, facts: Facts) -> EventEffects:
    case_name = str(event.case)
    state = stock.case_state(store, case_name)
    is_reused = not isinstance(event.case, gs1_keys.Case) and state in ("sent", "sold")
    if state is None or state == "void" or is_reused:
        stock.begin_case(store, case_name)
    elif state != "held":
        raise contract.NOT_THE_HOLDER(f"{case_name}: {state}")
    for key in event.items:
        if isinstance(key, gs1_keys.Pack):
            continue
        if not isinstance(key, gs1_keys.Case) and stock.case_state(store, str(key)) is None:
            stock.begin_case(store, str(key))
        stock.require_no_cycle(store, str(key), case_name)
        outer_case = stock.inside_of(store, str(key))
        if outer_case and stock.case_state(store, str(key)) == "held":
            raise ALREADY_PACKED(f"{key} is in {outer_case}")
    conversions = _convert_lots(store, event.amounts, facts)
    goods = stock.pick(store, event.items, event.amounts, IN_STOCK, facts.listed, may_unpack=True)
    for pack in goods.packs.values():
        if pack.state == "held" and pack.inside and pack.inside not in goods.cases:
            raise ALREADY_PACKED(f"{pack.serial} is in {pack.inside}")
    stock.put_into(store, goods, event.items, case_name)
    case_pack = pack_of(store, event.case) if isinstance(event.case, gs1_keys.Pack) else None
    if case_pack is not None and case_pack.state == "held" and case_pack.inside != case_name:
        # A case with a serial number of its own is also a pack, which must move with it.
        stock.update_case(store, case_name, inside=case_pack.inside)
        store.packs.put(case_pack._replace(inside=case_name))
    return EventEffects(conversions, checks=_holder_checks(goods))


def _unpack(store: Inventory, event: Unpacking, facts: Facts) -> EventEffects:
    case_name = str(event.case)
    contents = stock.contents(store, case_name)
    if contents.cases[case_name] not in IN_STOCK_OR_ASIDE:
        stock.require_registered(store, contents)
        return EventEffects(checks=_holder_checks(contents))
    if contents.cases[case_name] == "aside":
        released = stock.released_contents(store, case_name)
        contents = stock.Goods(
            contents.packs | released.packs,
            contents.cases | released.cases,
            contents.amounts + released.amounts,
        )
    amounts = [quantity for quantity in contents.amounts if quantity.inside == case_name]
    if not event.items and not event.amounts:
        packs = [
            gs1_keys.Pack(*pack_key) for pack_key, pack in contents.packs.items() if pack.inside == case_name
        ]
        packs = [pack for pack in packs if pack != event.case]
        cases = [
            inner_case_name
            for inner_case_name in contents.cases
            if stock.inside_of(store, inner_case_name) == case_name
        ]
        former_contents = UnpackedContents(
            packs, cases, [(quantity.lot, quantity.packs) for quantity in amounts]
        )
        _save_note(store, _EMPTIED + event.id, former_contents)
    else:
        packs = [key for key in event.items if isinstance(key, gs1_keys.Pack)]
        cases = [str(key) for key in event.items if not isinstance(key, gs1_keys.Pack)]
        counted_packs = _counted_packs(store, packs, amounts, facts)
        packs = [pack for pack in packs if pack not in counted_packs]
        for pack in packs:
            stored_pack = contents.packs.get((pack.gtin, pack.serial))
            if stored_pack is None or stored_pack.inside != case_name:
                raise NOT_IN_CASE(f"{pack}: {case_name}")
        for inner_case_name in cases:
            if stock.inside_of(store, inner_case_name) != case_name:
                raise NOT_IN_CASE(f"{inner_case_name}: {case_name}")
        amounts = [
            quantity for amount in event.amounts for quantity in _select_from_case(store, amount, amounts)
        ]
        amounts += counted_packs.values()
    stock.set_case(store, packs, tally.NOWHERE)
    for inner_case_name in cases:
        stock.update_case(store, inner_case_name, inside=tally.NOWHERE)
    for quantity in amounts:
        tally.take(store, quantity)
        tally.add(store, quantity._replace(inside=tally.NOWHERE))
    return EventEffects()


def _counted_packs(
    store: Inventory,
    packs: Sequence[gs1_keys.Pack],
    case_quantities: Sequence[PackQuantity],
    facts: Facts,
) -> dict[gs1_keys.Pack, PackQuantity]:
    """Map each given pack whose lot is tracked by quantity to a quantity of one from the case's contents. Raises
    NOT_IN_CASE if the case holds too few.
    """
    quantities_by_lot = {
        quantity.lot: quantity
        for quantity in case_quantities
        if tally.is_counted_until_sold(store, quantity.lot)
    }
    if not quantities_by_lot:
        return {}
    quantities_by_pack: dict[gs1_keys.Pack, PackQuantity] = {}
    for pack in dict.fromkeys(packs):
        lot_id = stock.require_pack(store, pack, facts.listed).lot
        if lot_id in quantities_by_lot:
            quantities_by_pack[pack] = quantities_by_lot[lot_id]._replace(packs=1)
            if (
                sum(quantity.lot == lot_id for quantity in quantities_by_pack.values())
                > quantities_by_lot[lot_id].packs
            ):
                raise NOT_IN_CASE(f"{pack}: the case has {quantities_by_lot[lot_id].packs} of its lot")
    return quantities_by_pack


def _save_note(store: Inventory, name: str, details: object) -> None:
    """Save details that an event does not state, in case an error declaration later undoes it."""
    store.notes.put(Note(name, msgspec.json.encode(details).decode()))


def _load_note[T](store: Inventory, name: str, details_type: type[T]) -> T | None:
    note = store.notes.get(name)
    return None if note is None else msgspec.json.decode(note.text, type=details_type)


def _refill(store: Inventory, event: Unpacking, facts: Facts) -> EventEffects:
    """Undo an unpacking by putting the items back into the case."""
    event_fields = _fields_without_case(event)
    if not event.items and not event.amounts:
        former_contents = _load_note(store, _EMPTIED + event.id, UnpackedContents)
        if former_contents is None:
            raise NOT_TAKEN_BACK("the former contents of the case were not recorded")
        lot_counts = [(store.lots.require(lot_id), count) for lot_id, count in former_contents.amounts]
        event_fields["items"] = (
            *former_contents.packs,
            *(gs1_keys.Other(name) for name in former_contents.cases),
        )
        event_fields["amounts"] = tuple(
            Amount(gs1_keys.Lot(lot.gtin, lot.lot), lot.step.quantity(count), lot.unit)
            for lot, count in lot_counts
        )
    return _pack(store, Packing(**event_fields, case=event.case), facts)


def _select_from_case(
    store: Inventory, amount: Amount, case_quantities: Sequence[PackQuantity]
) -> list[PackQuantity]:
    """Select `amount` of a lot or product from the quantities in a case. Raises NOT_IN_CASE if the case holds too
    little.
    """
    if not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
        return []
    lot_number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
    lot_ids = {lot.id for lot in lots_of(store, amount.of.gtin, lot_number)}
    selected, shortfall = stock.portion(
        store, amount, [quantity for quantity in case_quantities if quantity.lot in lot_ids]
    )
    if shortfall:
        raise NOT_IN_CASE(f"{format_quantity(shortfall, amount.unit)} of {amount.of}")
    return selected


# --- shipping and receiving -------------------------------------------------------------------------------------------


def _ship(store: Inventory, event: Shipping, facts: Facts) -> EventEffects:
    receiver_id = facts.at(event.receiver) if event.receiver else None
    if receiver_id is None:
        raise contract.NOT_AN_INSTITUTION(event.receiver or "the event names no receiver")
    conversions = _convert_lots(store, event.amounts, facts)
    goods = stock.pick(
        store, event.items, event.amounts, IN_STOCK_OR_ASIDE if event.is_return else IN_STOCK, facts.listed
    )
    _require_not_aside(goods, event.is_return)
    return EventEffects([*conversions, *_send_goods(store, goods, receiver_id, event.is_return, facts)])


def _send_goods(
    store: Inventory,
    goods: stock.Goods,
    receiver_id: bytes,
    is_return: bool,
    facts: Facts,
    state: State = "sent",
) -> Iterable[PendingOperation]:
    for part in _split_goods(goods):
        shipment_id = facts.ready(receiver_id, is_return, part)
        stock.put(store, part, state, shipment_id, moving_cases=goods.cases)
        selection = selection_of(part)
        if selection:
            yield Move("send", (shipment_id,), selection)


def _split_goods(goods: stock.Goods) -> Iterable[stock.Goods]:
    """Split goods into parts that each fit in one shipment. The cases go with the first part."""
    part, lot_ids, count = stock.Goods(cases=goods.cases), set[bytes](), 0
    all_goods: list[Pack | PackQuantity] = [*goods.packs.values(), *goods.amounts]
    for pack_or_quantity in all_goods:
        size = 1 if isinstance(pack_or_quantity, Pack) else pack_or_quantity.packs
        is_full = len(part.packs) == LISTED_MAX or count + size > PACKS_MAX
        if is_full or (len(lot_ids) == LOTS_MAX and pack_or_quantity.lot not in lot_ids):
            yield part
            part, lot_ids, count = stock.Goods(), set(), 0
        count += size
        lot_ids.add(pack_or_quantity.lot)
        if isinstance(pack_or_quantity, Pack):
            part.packs[pack_or_quantity.gtin, pack_or_quantity.serial] = pack_or_quantity
        else:
            part.amounts.append(pack_or_quantity)
    yield part


def _cancel_shipment(store: Inventory, event: VoidShipping | Shipping, facts: Facts) -> EventEffects:
    if _is_from_supplier(store, event):
        return _withdraw(store, event, facts)
    goods = stock.pick(store, event.items, event.amounts, ("sent",), facts.listed, may_unpack=True)
    if goods.states != {"sent"}:
        raise contract.NOT_IN_SHIPMENT("this institution did not ship these goods")
    moves = list(_moves_by_shipment("call_off", goods))
    if isinstance(event, VoidShipping):
        _save_note(store, _CALLED_OFF + event.id, [move.of[0] for move in moves])
    stock.put(store, goods, "held")
    return EventEffects(moves)


def _is_from_supplier(store: Inventory, event: Event) -> bool:
    """Return whether an event refers to no shipment other than those of suppliers outside the network."""
    packs = [key for key in event.items if isinstance(key, gs1_keys.Pack)]
    stored_goods: list[Pack | Case | PackQuantity] = [*stock.known_packs(store, packs)]
    stored_goods += store.cases.get_many(
        (str(key),) for key in event.items if not isinstance(key, gs1_keys.Pack)
    )
    for class_key in (
        amount.of for amount in event.amounts if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product)
    ):
        for lot in lots_of(
            store, class_key.gtin, class_key.lot if isinstance(class_key, gs1_keys.Lot) else None
        ):
            stored_goods += tally.quantities(store, lot.id, ("coming", "sent"))
    return bool(stored_goods) and all(stock.is_from_supplier(store, row.shipment) for row in stored_goods)


def _withdraw(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, ("coming",), facts.listed, may_unpack=True)
    supplier_shipments.withdraw(store, goods)
    return EventEffects()


def _send_again(store: Inventory, event: VoidShipping, facts: Facts) -> EventEffects:
    """Undo the cancellation of a shipment by shipping the goods to the same receiver again."""
    shipment_ids = _load_note(store, _CALLED_OFF + event.id, list[bytes]) or []
    destinations = {
        (shipment.partner, shipment.is_return) for shipment in map(store.shipments.require, shipment_ids)
    }
    if len(destinations) != 1:
        raise NOT_TAKEN_BACK("the goods had been sent to several receivers")
    ((receiver_id, is_return),) = destinations
    goods = stock.pick(
        store, event.items, event.amounts, IN_STOCK_OR_ASIDE if is_return else IN_STOCK, facts.listed
    )
    _require_not_aside(goods, is_return)
    return EventEffects(list(_send_goods(store, goods, receiver_id, is_return, facts)))


def _receive(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Receive goods that a member shipped, or register goods from a non-member as new."""
    stock.known_packs(
        store, [key for key in event.items if isinstance(key, gs1_keys.Pack)]
    )  # This loads all of the packs in one query.
    if event.amounts or not all(_state(store, key) == "coming" for key in event.items):
        facts.look()
    unknown_flags = [_state(store, key) is None and not _comes_by_count(store, key) for key in event.items]
    sender = facts.at(event.sender) if event.sender else None
    if sender is None and all(unknown_flags) and not _is_coming(store, event.amounts):
        return _receive_from_outside(store, event, facts)
    for key, is_unknown in zip(event.items, unknown_flags, strict=True):
        if is_unknown:
            raise contract.NOT_IN_SHIPMENT(str(key))
    for amount in event.amounts:
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product) and not _is_coming(store, [amount]):
            raise contract.NOT_IN_SHIPMENT(str(amount.of))
    goods = stock.pick(store, event.items, event.amounts, ("coming",), facts.listed, may_unpack=True)
    if any(state != "coming" for state in goods.states):
        raise contract.NOT_IN_SHIPMENT("some of the goods are not in an incoming shipment")
    return _add_to_stock(store, goods, facts)


def _add_to_stock(store: Inventory, goods: stock.Goods, facts: Facts) -> EventEffects:
    """Add incoming goods to the stock. Those from outside the network are new to the ledger."""
    operations: list[PendingOperation] = [*supplier_shipments.register(store, goods)]
    for move in _moves_by_shipment("receive", goods):
        if isinstance(move.of[0], bytes) and stock.is_from_supplier(store, move.of[0]):
            trades.write(store, move, facts.time_ms)
        else:
            operations.append(move._replace(kind="call_off") if _is_own_shipment(store, move.of[0]) else move)
    stock.put(store, goods, "held")
    return EventEffects(operations)


def _undo_receiving(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Undo a receiving event by starting a return to the sender.

    The ledger never assigns goods without the receiver's consent, so they stay in transit until the sender accepts
    them. A corrected receiving event cancels the return.
    """
    goods = stock.pick(store, event.items, event.amounts, IN_STOCK_OR_ASIDE, facts.listed)
    pack_numbers_by_lot = {pack.lot: pack.place for pack in goods.packs.values()} | {
        quantity.lot: trades.COUNTED for quantity in goods.amounts
    }
    pack_numbers_by_lot |= {
        lot_id: trades.COUNTED for lot_id in pack_numbers_by_lot if tally.is_counted_until_sold(store, lot_id)
    }
    origins = {lot_id.origin for lot_id in store.lots.get_many((lot_id,) for lot_id in pack_numbers_by_lot)}
    if origins == {"outside"}:
        return _remove(store, event, "void", facts)
    incoming_transfers = [
        [transfer for transfer in trades.of_lot(store, *lot_and_number) if not transfer.is_mine]
        for lot_and_number in pack_numbers_by_lot.items()
    ]
    senders = {transfers[-1].partner for transfers in incoming_transfers if transfers}
    if len(senders) != 1 or b"" in senders:
        raise NOT_TAKEN_BACK("the goods came from several senders")
    return EventEffects(list(_send_goods(store, goods, senders.pop(), True, facts, "coming")))


def _is_own_shipment(store: Inventory, shipment_id: Hashable) -> bool:
    """Return whether this institution sent the shipment."""
    shipment_row = store.shipments.get(shipment_id)
    return shipment_row is not None and shipment_row.is_mine


def _state(store: Inventory, key: gs1_keys.Key) -> State | None:
    if isinstance(key, gs1_keys.Pack):
        pack = pack_of(store, key)
        return None if pack is None else pack.state
    return stock.case_state(store, str(key))


def _is_coming(store: Inventory, amounts: Iterable[Amount]) -> bool:
    return any(
        _incoming_modes(store, amount.of.gtin)
        for amount in amounts
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product)
    )


def _comes_by_count(store: Inventory, key: gs1_keys.Key) -> bool:
    """Return whether a key identifies a serialised pack of a product that has an incoming shipment tracked by quantity.
    The manufacturer's serial number list can then confirm the pack.
    """
    return isinstance(key, gs1_keys.Pack) and "sales" in _incoming_modes(store, key.gtin)


def _incoming_modes(store: Inventory, gtin: str) -> set[str]:
    """Return the tracking modes of a product's incoming quantities."""
    incoming_lot_ids = {quantity.lot for quantity in store.amounts.where(state="coming")}
    return {lot.told for lot in lots_of(store, gtin) if lot.id in incoming_lot_ids}


def _receive_from_outside(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Receive goods from outside the network that no shipment has announced."""
    shipment = supplier_files.shipment_of(event)
    _require_outside(supplier_shipments.packs_of(shipment), facts)
    supplier_shipments.mark_incoming(store, shipment, facts.time_ms)
    items = _with_cases(store, event).items
    return _add_to_stock(
        store, stock.pick(store, items, event.amounts, ("coming",), facts.listed, may_unpack=True), facts
    )


def _require_outside(packs: Iterable[gs1_keys.Pack], facts: Facts) -> None:
    """Reject packs that a member made, because they can come only from a member."""
    for pack in packs:
        if facts.firm(pack.gtin) is not None:
            if pack not in facts.listed:
                raise stock.LookupNeeded(pack)
            if facts.listed[pack] is None:
                raise contract.UNKNOWN(f"the manufacturer's serial number list does not contain {pack}")
            raise contract.NOT_IN_SHIPMENT(f"{pack} is held by another institution")


# --- selling, decommissioning and blocking ----------------------------------------------------------------------------


def _sell(store: Inventory, event: Dispensing, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, IN_STOCK, facts.listed, extra_states=OPENED)
    excursions.require_unexposed(
        store, [pack for pack in goods.packs.values() if pack.state in (*IN_STOCK, *OPENED, "aside")]
    )
    _require_not_aside(goods, False)
    opened_packs = {pack_key: pack for pack_key, pack in goods.packs.items() if pack.state == "opened"}
    unopened_goods = stock.Goods(
        {pack_key: pack for pack_key, pack in goods.packs.items() if pack_key not in opened_packs},
        goods.cases,
        goods.amounts,
    )
    state: State = "opened" if event.is_part else "sold"
    stock.put(store, stock.Goods(opened_packs), state, at_ms=facts.time_ms)
    stock.put(store, unopened_goods, state, at_ms=facts.time_ms)
    return EventEffects(_moves("sell", selection_of(unopened_goods)))


def _remove(store: Inventory, event: Event, reason: contract.Lost, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, IN_STOCK_OR_ASIDE, facts.listed)
    stock.put(store, goods, reason)
    return EventEffects(_moves("remove", selection_of(goods), reason))


def _hold(store: Inventory, event: Hold, facts: Facts) -> EventEffects:
    reason: contract.Stopped = "stolen" if event.reason == "stolen" else "suspect"
    state: State = "aside" if event.reason in SET_ASIDE_DISPOSITIONS else reason
    required_states: tuple[State, ...] = (state,) if event.is_lifted else IN_STOCK_OR_ASIDE
    goods = stock.pick(store, event.items, event.amounts, required_states, facts.listed, may_unpack=True)
    selection = selection_of(goods)
    stock.put(store, goods, "held" if event.is_lifted else state)
    if state == "aside":
        return EventEffects(checks=_moves("stop", selection, reason))
    return EventEffects(_moves("resume" if event.is_lifted else "stop", selection, reason))


def _recall(store: Inventory, event: Recall, facts: Facts) -> list[PendingOperation]:
    lot_ids: dict[bytes, None] = {}
    for key in (*event.items, *(amount.of for amount in event.amounts)):
        if isinstance(key, gs1_keys.Pack):
            pack = pack_of(store, key)
            matching_lots = [] if pack is None else lot_transfers.whole_lot(store, pack.lot)
        elif isinstance(key, gs1_keys.Lot):
            matching_lots = lots_of(store, key.gtin, key.lot)
        elif isinstance(key, gs1_keys.Product):
            matching_lots = lots_of(store, key.gtin)
        else:
            continue
        matching_lots = [lot for lot in matching_lots if lot.is_on_ledger]
        if not matching_lots:
            manufacturer = facts.firm(getattr(key, "gtin", ""))
            is_mine = manufacturer is not None and manufacturer.who == facts.me
            raise (contract.UNKNOWN if is_mine else contract.NOT_THE_MAKER)(str(key))
        own_lots = [lot for lot in matching_lots if lot.origin != "received"]
        lot_ids |= dict.fromkeys(lot.id for lot in own_lots or matching_lots)
    if event.is_lifted:
        return [contract.Lift(lot_id) for lot_id in lot_ids]
    return [contract.Recall(lot_id, "patients", None) for lot_id in lot_ids]


# --- error declarations -----------------------------------------------------------------------------------------------


def _undo_event(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    """Undo an event, provided that no later event depends on it."""
    record = _find_record(store, event)
    if record is None:
        raise NOT_THE_AUTHOR(event.id)
    event = msgspec.structs.replace(
        event, id=record.id
    )  # The event's notes are stored under the recorded id.
    if record.is_void:
        return EventEffects(is_known=True)
    store.events.put(record._replace(is_void=True))
    if record.kind == SupplierHistory.__name__ and not isinstance(event, SupplierHistory):
        raise NOT_TAKEN_BACK(
            "it describes a supplier's shipment: cancel that, and capture the corrected file"
        )
    if record.kind == SupplierShipment.__name__:
        return _withdraw(store, event, facts)
    match event:
        case Commissioning():
            return _remove(store, event, "void", facts)
        case Packing():
            return _unpack(store, Unpacking(**_fields_without_case(event), case=event.case), facts)
        case Unpacking():
            return _refill(store, event, facts)
        case Destroying():
            return EventEffects(_restore(store, event, "destroyed", facts))
        case Decommissioning():
            return EventEffects(_restore(store, event, "used", facts))
        case Transformation():
            outputs_event = msgspec.structs.replace(event, items=event.made, amounts=event.made_amounts)
            removal = _remove(store, outputs_event, "void", facts)
            return EventEffects([*removal.operations, *_restore(store, event, "used", facts)])
        case Shipping():
            return _cancel_shipment(store, event, facts)
        case Receiving():
            return _undo_receiving(store, event, facts)
        case Dispensing():
            return _reverse(store, event, facts)
        case Hold():
            return _hold(store, _inverted(event), facts)
        case Recall():
            return EventEffects(_recall(store, _inverted(event), facts))
        case VoidShipping():
            return _send_again(store, event, facts)
        case Observation():
            return EventEffects()
        case _:
            raise NOT_TAKEN_BACK(type(event).__name__)


def _restore(
    store: Inventory, event: Event, reason: contract.Mistaken, facts: Facts
) -> list[PendingOperation]:
    """Return wrongly decommissioned packs to stock."""
    goods = stock.pick(store, event.items, event.amounts, (reason,), facts.listed, may_unpack=True)
    stock.put(store, goods, "held")
    return _moves("resume", selection_of(goods), reason)


def _reverse(store: Inventory, event: Correction | Dispensing, facts: Facts) -> EventEffects:
    """Reverse a sale, checking each pack's own date of sale. The ledger knows only the latest date for a group."""
    goods = stock.pick(store, event.items, event.amounts, ("sold", "opened"), facts.listed, may_unpack=True)
    for pack in goods.packs.values():
        if pack.state in ("sold", "opened"):
            days = facts.time_ms // DAY_MS - pack.at_ms // DAY_MS
            if days > contract.REVERSED_WITHIN_DAYS:
                raise contract.REVERSED_TOO_LATE(f"{pack.serial} was sold {days} days ago")
    stock.put(store, goods, "held")
    return EventEffects(_moves("reverse", selection_of(goods)))


def _inverted[Lifted: (Hold, Recall)](event: Lifted) -> Lifted:
    return msgspec.structs.replace(event, is_lifted=not event.is_lifted)


def _fields_without_case(event: Packing | Unpacking) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__ if name != "case"}


# --- internals --------------------------------------------------------------------------------------------------------


def selection_of(goods: stock.Goods) -> PackSelection:
    """Convert goods to the ledger's pack numbers and quantities."""
    numbers_by_lot: dict[bytes, list[int]] = defaultdict(list)
    counts_by_lot: dict[bytes, int] = defaultdict(int)
    for pack in goods.packs.values():
        numbers_by_lot[pack.lot].append(pack.place)
    for quantity in goods.amounts:
        counts_by_lot[quantity.lot] += quantity.packs
    return PackSelection(dict(numbers_by_lot), dict(counts_by_lot))


def _moves(operation_name: str, selection: PackSelection, *details: str) -> list[PendingOperation]:
    return [Move(operation_name, details, selection)] if selection else []


def _moves_by_shipment(operation_name: str, goods: stock.Goods) -> Iterable[Move]:
    goods_by_shipment: dict[bytes, stock.Goods] = defaultdict(stock.Goods)
    for pack_key, pack in goods.packs.items():
        goods_by_shipment[pack.shipment].packs[pack_key] = pack
    for quantity in goods.amounts:
        goods_by_shipment[quantity.shipment].amounts.append(quantity)
    for shipment_id, part in goods_by_shipment.items():
        yield Move(operation_name, (shipment_id,), selection_of(part))


def _holder_checks(goods: stock.Goods) -> list[PendingOperation]:
    """Return operations to dry-run for goods that are not in stock, so that the ledger's error explains why. Return an
    empty list if all the goods are in stock.
    """
    if goods.states <= {"held"}:
        return []
    selection = selection_of(goods)
    if not selection:
        raise contract.NOT_THE_HOLDER("the goods are not in this institution's stock")
    return _moves("stop", selection, "suspect")


def _require_not_aside(goods: stock.Goods, is_return: bool) -> None:
    if not is_return and "aside" in goods.states:
        raise contract.SUSPECT("the goods are in quarantine")
