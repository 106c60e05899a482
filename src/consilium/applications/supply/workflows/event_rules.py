"""Apply an event to the inventory database, and return the ledger operations for it, which are dry-run next.

The database checks what the ledger cannot see: cases, serial numbers and who recorded an event. If an event refers
to a pack that is not here, the ledger supplies the error, because it knows where the pack is.

These functions run within `InventoryDatabase.trying`. If they need outside information, they raise
MissingInformation, and the caller looks it up and tries the event again.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

import msgspec

from consilium.applications.supply import contract
from consilium.applications.supply.client import new_id
from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.database import stock, tally, trades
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
from consilium.applications.supply.formats.event_bodies import EventBody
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
from consilium.applications.supply.model.measures import described
from consilium.applications.supply.model.packing_lists import LISTED_MAX, LOTS_MAX
from consilium.applications.supply.model.serial_lookup import ListedPack, Manufacturer
from consilium.applications.supply.model.transfers import Act, Move, OutgoingShipment, PackSelection
from consilium.applications.supply.workflows import event_logging, lot_transfers, new_lots, supplier_shipments
from consilium.contracts.api import DAY_MS

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory

HERE: Final[tuple[State, ...]] = ("held",)
HERE_OR_ASIDE: Final[tuple[State, ...]] = ("held", "aside")
OPENED: Final[tuple[State, ...]] = ("opened",)
ASIDE: Final = frozenset(("damaged", "disposed", "expired", "non_sellable_other"))
"""The dispositions that block dispensing without making goods suspect, so that they can still be returned."""
_Lifted = TypeVar("_Lifted", Hold, Recall)
_T = TypeVar("_T")
_EMPTIED: Final = "emptied "
_CALLED_OFF: Final = "called off "


class MissingInformation(Exception):
    """A signal that the caller must look something up and try again. `kind` says which part of `Facts` is missing."""

    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"{kind} {name}")
        self.kind = kind
        self.name = name


class ReportedEvent(NamedTuple):
    """An event, the digest of its document, and its body for the event log. A manual event has no body yet."""

    event: Event | ErrorDeclaration
    document: bytes
    body: EventBody | None = None


class UnpackedContents(NamedTuple):
    """The former contents of a case that was unpacked completely. Quantities are keyed by ledger lot id."""

    packs: list[gs1_keys.Pack]
    cases: list[str]
    amounts: list[tuple[bytes, int]]


class EventEffects(NamedTuple):
    """The ledger operations for an event.

    `asked` is only dry-run, to find out who holds the packs. `is_known` marks a duplicate event, which has no
    effect.
    """

    acts: Sequence[Act] = ()
    asked: Sequence[Act] = ()
    is_known: bool = False


@dataclass
class Facts:
    """Information from outside the database: company prefixes, locations and entries of manufacturers' lists.

    `shipments` holds the shipments that are being prepared, and `pages` the changed pages of this manufacturer's
    own list.
    """

    me: bytes
    time_ms: int
    firms: dict[str, Manufacturer | None] = field(default_factory=dict)
    places: dict[str, bytes | None] = field(default_factory=dict)
    listed: dict[gs1_keys.Pack, ListedPack | None] = field(default_factory=dict)
    has_looked: bool = False
    shipments: dict[bytes, OutgoingShipment] = field(default_factory=dict)
    pages: set[tuple[str, int]] = field(default_factory=set)

    def firm(self, gtin: str) -> Manufacturer | None:
        """Return a product's manufacturer. Raises MissingInformation if it has not been looked up yet."""
        if gtin not in self.firms:
            raise MissingInformation("firms", gtin)
        return self.firms[gtin]

    def at(self, gln: str) -> bytes | None:
        """Return the institution at a location. Raises MissingInformation if it has not been looked up yet."""
        if gln not in self.places:
            raise MissingInformation("places", gln)
        return self.places[gln]

    def look(self) -> None:
        """Raise Unknown unless incoming shipments have been checked already."""
        if not self.has_looked:
            raise MissingInformation("arrivals", "")

    def ready(self, to: bytes, is_return: bool, goods: stock.Goods) -> bytes:
        """Add the goods to a prepared shipment that has room for them, or start a new one. Return its id."""
        lots = {one.lot for one in goods.packs.values()} | {one.lot for one in goods.amounts}
        count = len(goods.packs) + sum(one.packs for one in goods.amounts)
        for shipment, sent in self.shipments.items():
            has_room = sent.packs + len(goods.packs) <= LISTED_MAX and len(sent.lots | lots) <= LOTS_MAX
            if has_room and sent.count + count <= PACKS_MAX and (sent.to, sent.is_return) == (to, is_return):
                sent.packs += len(goods.packs)
                sent.count += count
                sent.lots |= lots
                return shipment
        shipment = new_id()
        self.shipments[shipment] = OutgoingShipment(to, is_return, len(goods.packs), lots, count=count)
        return shipment


def decide(store: Inventory, told: ReportedEvent, facts: Facts) -> EventEffects:
    """Apply an event and return its ledger operations. Raises Refused `supply.*`, Unknown, `stock.LookupNeeded`."""
    event = told.event
    if isinstance(event, ErrorDeclaration):
        decided = _written(store, _take_back(store, _with_cases(store, event.event), facts), facts)
        _log(store, told, _recorded(store, event.event), facts)
        return decided
    if (known := _duplicate_of(store, event, told.document)) is not None:
        _log(store, told, known, facts)  # An earlier release recorded events without their bodies.
        return EventEffects(is_known=True)
    if event.place and facts.at(event.place) not in (None, facts.me):
        _log(
            store, told, None, facts
        )  # The institution at that location has recorded this event on the ledger.
        return EventEffects(is_known=True)
    decided = _written(store, _decide(store, _with_cases(store, event), facts), facts)
    kind = type(event).__name__
    record = RecordedEvent(event.id, event.hash, told.document, event.number, kind, event.time_ms, False)
    store.events.put(record)
    _log(store, told, record, facts)
    return decided


def _log(store: Inventory, told: ReportedEvent, record: RecordedEvent | None, facts: Facts) -> None:
    event_logging.append(store, told.event, told.body, record, facts.me, facts.time_ms)


def _with_cases(store: Inventory, event: Event) -> Event:
    """Treat a serial number as a case if goods were packed into it, so that the event applies to its contents."""
    if isinstance(event, Commissioning | Recall | Observation):
        return event
    names = [(str(one),) for one in event.items if isinstance(one, gs1_keys.Pack)]
    cases = {one.name for one in store.cases.get_many(names)}
    if not cases:
        return event
    items = tuple(gs1_keys.Other(str(one)) if str(one) in cases else one for one in event.items)
    return msgspec.structs.replace(event, items=items)


def _written(store: Inventory, decided: EventEffects, facts: Facts) -> EventEffects:
    """Adapt the operations to their lots' tracking modes, and record their transfers in the database."""
    acts, asked = ([_as_told(store, act) for act in part] for part in (decided.acts, decided.asked))
    for act in acts:
        if isinstance(act, Move):
            trades.write(store, act, facts.time_ms)
    return decided._replace(acts=acts, asked=asked)


def _as_told(store: Inventory, act: Act) -> Act:
    """Replace pack numbers with quantities for `sales` lots, whose packs are identified only in a sale."""
    if not isinstance(act, Move) or act.kind in ("sell", "reverse"):
        return act
    numbered, counted = dict(act.places.numbered), dict(act.places.counted)
    for lot in act.places.numbered:
        if tally.is_counted_until_sold(store, lot):
            counted[lot] = counted.get(lot, 0) + len(numbered.pop(lot))
    return act._replace(places=PackSelection(numbered, counted))


def _recorded(store: Inventory, event: Event) -> RecordedEvent | None:
    """Return the record with an event's id, or None. Raises Refused `supply.id_conflict` if its content differs."""
    for name in _hashes(event) if event.id == event.hash else [event.id]:
        if (known := store.events.get(name)) is not None:
            if known.hash not in _hashes(event) and not event_logging.is_exported(store, known, event):
                raise ID_CONFLICT(event.id)
            return known
    return None


def _hashes(event: Event) -> list[str]:
    return [one for one in (event.hash, event.legacy_hash) if one]


def _duplicate_of(store: Inventory, event: Event, document: bytes) -> RecordedEvent | None:
    """Return an event's earlier record, or None. Raises Refused `supply.id_conflict`, `supply.repeated_event`."""
    known = _recorded(store, event)
    if known is None and event.id == event.hash:
        known = next((one for digest in _hashes(event) for one in store.events.where(hash=digest)), None)
    if known is not None and known.document == document and known.number != event.number:
        raise REPEATED_EVENT(f"it repeats event {known.number}")
    return known


def _decide(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    match event:
        case Commissioning():
            return EventEffects(_make(store, event, event.items, event.amounts, facts, ()))
        case Packing():
            return _pack(store, event, facts)
        case Unpacking():
            return _unpack(store, event, facts)
        case Shipping():
            return _ship(store, event, facts)
        case VoidShipping():
            return _call_off(store, event, facts)
        case Receiving():
            return _receive(store, event, facts)
        case Dispensing():
            return _sell(store, event, facts)
        case Decommissioning():
            return _remove(store, event, "used", facts)
        case Destroying():
            return _remove(store, event, "destroyed", facts)
        case Transformation():
            used = stock.pick(store, event.items, event.amounts, HERE, facts.listed)
            stock.put(store, used, "used")
            places = places_of(used)
            lots = tuple(dict.fromkeys((*places.numbered, *places.counted)))
            made = _make(store, event, event.made, event.made_amounts, facts, lots)
            return EventEffects([*_moves("remove", places, "used"), *made])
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
            supplier_shipments.announce(store, event, facts.time_ms)
            return EventEffects()
        case Observation():
            return EventEffects()


# --- commissioning ----------------------------------------------------------------------------------------------------


def _make(
    store: Inventory,
    event: Commissioning | Transformation,
    items: Iterable[gs1_keys.Key],
    amounts: Sequence[Amount],
    facts: Facts,
    made_of: tuple[bytes, ...],
) -> list[Act]:
    """Create new packs, cases and quantities."""
    packs: dict[Label, list[gs1_keys.Pack]] = defaultdict(list)
    for label in event.labels_of(items):
        item = label.of
        if isinstance(item, gs1_keys.Pack):
            packs[Label(gs1_keys.Product(item.gtin), label.lot, label.last_day)].append(item)
        elif stock.case_state(store, str(item)) not in (None, "sent", "void"):
            raise SERIAL_TAKEN(str(item))
        else:
            stock.begin_case(store, str(item))
    acts: list[Act] = []
    for label, new in packs.items():
        gtin = new[0].gtin
        for known in stock.known_packs(store, new):
            if known.state != "void":
                raise SERIAL_TAKEN(f"{known.gtin} {known.serial}: {known.state}")
        counted = lots_of(store, gtin, label.lot, told="sales", origin="made")
        by_count = isinstance(event, Commissioning) and event.by_count
        is_loose = by_count or any(one.until_ms > facts.time_ms for one in counted)
        prefix, amount = _own_prefix(gtin, facts), Amount(label.of, len(new))
        lot, _ = new_lots.lot_for(
            store, label, amount, "sales" if is_loose else "packs", "made", facts.time_ms
        )
        acts.append(new_lots.grow(store, lot, len(new), prefix, made_of))
        state: State = "loose" if is_loose else "held"
        store.packs.put_many(
            Pack(gtin, pack.serial, lot.id, place, state, tally.NOWHERE, tally.NO_SHIPMENT, 0)
            for place, pack in enumerate(new, lot.made)
        )
        if is_loose:
            tally.add(store, PackQuantity(lot.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, len(new)))
    for amount, label in zip(amounts, event.labels_of(one.of for one in amounts), strict=True):
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product) and amount.count:
            prefix = _own_prefix(amount.of.gtin, facts)
            lot, steps = new_lots.lot_for(store, label, amount, "never", "made", facts.time_ms)
            acts.append(new_lots.grow(store, lot, steps, prefix, made_of))
            tally.add(store, PackQuantity(lot.id, "held", tally.NOWHERE, tally.NO_SHIPMENT, steps))
    return acts


def _loosened(store: Inventory, amounts: Iterable[Amount], facts: Facts) -> list[Act]:
    """Return the operations that convert serialised lots to `sales` mode before their packs are moved by quantity."""
    acts: list[Act] = []
    for lot in lot_transfers.lots_to_convert(store, amounts):
        told, changed = lot_transfers.convert_to_counted(store, lot, _own_prefix(lot.gtin, facts))
        acts += told
        facts.pages |= changed
    return acts


def _own_prefix(gtin: str, facts: Facts) -> str:
    firm = facts.firm(gtin)
    if firm is None or firm.who != facts.me:
        raise contract.NOT_ACCREDITED(f"{gtin} belongs to another company")
    return firm.prefix


# --- cases ----------------------------------------------------------------------------------------------------------


def _pack(store: Inventory, event: Packing, facts: Facts) -> EventEffects:
    case = str(event.case)
    state = stock.case_state(store, case)
    comes_back = not isinstance(event.case, gs1_keys.Case) and state in ("sent", "sold")
    if state is None or state == "void" or comes_back:
        stock.begin_case(store, case)
    elif state != "held":
        raise contract.NOT_THE_HOLDER(f"{case}: {state}")
    for item in event.items:
        if isinstance(item, gs1_keys.Pack):
            continue
        if not isinstance(item, gs1_keys.Case) and stock.case_state(store, str(item)) is None:
            stock.begin_case(store, str(item))
        stock.require_no_cycle(store, str(item), case)
        outer = stock.inside_of(store, str(item))
        if outer and stock.case_state(store, str(item)) == "held":
            raise ALREADY_PACKED(f"{item} is in {outer}")
    loosened = _loosened(store, event.amounts, facts)
    goods = stock.pick(store, event.items, event.amounts, HERE, facts.listed, alone=True)
    for known in goods.packs.values():
        if known.state == "held" and known.inside and known.inside not in goods.cases:
            raise ALREADY_PACKED(f"{known.serial} is in {known.inside}")
    stock.put_into(store, goods, event.items, case)
    own = pack_of(store, event.case) if isinstance(event.case, gs1_keys.Pack) else None
    if own is not None and own.state == "held" and own.inside != case:
        # A case with a serial number of its own is also a pack, which must move with it.
        stock.update_case(store, case, inside=own.inside)
        store.packs.put(own._replace(inside=case))
    return EventEffects(loosened, asked=_whose(goods))


def _unpack(store: Inventory, event: Unpacking, facts: Facts) -> EventEffects:
    case = str(event.case)
    whole = stock.contents(store, case)
    if whole.cases[case] != "held":
        stock.require_registered(store, whole)
        return EventEffects(asked=_whose(whole))
    amounts = [one for one in whole.amounts if one.inside == case]
    if not event.items and not event.amounts:
        packs = [gs1_keys.Pack(*name) for name, one in whole.packs.items() if one.inside == case]
        packs = [one for one in packs if one != event.case]
        cases = [name for name in whole.cases if stock.inside_of(store, name) == case]
        emptied = UnpackedContents(packs, cases, [(one.lot, one.packs) for one in amounts])
        _note(store, _EMPTIED + event.id, emptied)
    else:
        packs = [one for one in event.items if isinstance(one, gs1_keys.Pack)]
        cases = [str(one) for one in event.items if not isinstance(one, gs1_keys.Pack)]
        counted = _counted_in(store, packs, amounts, facts)
        packs = [one for one in packs if one not in counted]
        for pack in packs:
            known = whole.packs.get((pack.gtin, pack.serial))
            if known is None or known.inside != case:
                raise NOT_IN_CASE(f"{pack}: {case}")
        for name in cases:
            if stock.inside_of(store, name) != case:
                raise NOT_IN_CASE(f"{name}: {case}")
        amounts = [some for amount in event.amounts for some in _of_case(store, amount, amounts)]
        amounts += counted.values()
    stock.set_case(store, packs, tally.NOWHERE)
    for name in cases:
        stock.update_case(store, name, inside=tally.NOWHERE)
    for some in amounts:
        tally.take(store, some)
        tally.add(store, some._replace(inside=tally.NOWHERE))
    return EventEffects()


def _counted_in(
    store: Inventory,
    packs: Sequence[gs1_keys.Pack],
    there: Sequence[PackQuantity],
    facts: Facts,
) -> dict[gs1_keys.Pack, PackQuantity]:
    """Return the packs that a case holds as part of a quantity. Raises NOT_IN_CASE if it holds too few."""
    by_lot = {one.lot: one for one in there if tally.is_counted_until_sold(store, one.lot)}
    if not by_lot:
        return {}
    found: dict[gs1_keys.Pack, PackQuantity] = {}
    for pack in dict.fromkeys(packs):
        lot = stock.known(store, pack, facts.listed).lot
        if lot in by_lot:
            found[pack] = by_lot[lot]._replace(packs=1)
            if sum(one.lot == lot for one in found.values()) > by_lot[lot].packs:
                raise NOT_IN_CASE(f"{pack}: the case has {by_lot[lot].packs} of its lot")
    return found


def _note(store: Inventory, name: str, said: object) -> None:
    """Save details that an event does not state, in case an error declaration later undoes it."""
    store.notes.put(Note(name, msgspec.json.encode(said).decode()))


def _noted(store: Inventory, name: str, kind: type[_T]) -> _T | None:
    found = store.notes.get(name)
    return None if found is None else msgspec.json.decode(found.text, type=kind)


def _refill(store: Inventory, event: Unpacking, facts: Facts) -> EventEffects:
    """Undo an unpacking by putting the items back into the case."""
    told = _told(event)
    if not event.items and not event.amounts:
        emptied = _noted(store, _EMPTIED + event.id, UnpackedContents)
        if emptied is None:
            raise NOT_TAKEN_BACK("the former contents of the case were not recorded")
        lots = [(store.lots.require(name), count) for name, count in emptied.amounts]
        told["items"] = (*emptied.packs, *(gs1_keys.Other(name) for name in emptied.cases))
        told["amounts"] = tuple(
            Amount(gs1_keys.Lot(lot.gtin, lot.lot), lot.step.quantity(count), lot.unit) for lot, count in lots
        )
    return _pack(store, Packing(**told, case=event.case), facts)


def _of_case(store: Inventory, amount: Amount, there: Sequence[PackQuantity]) -> list[PackQuantity]:
    """Select a quantity from among the packs in a case."""
    if not isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product):
        return []
    number = amount.of.lot if isinstance(amount.of, gs1_keys.Lot) else None
    lots = {one.id for one in lots_of(store, amount.of.gtin, number)}
    found, lacking = stock.portion(store, amount, [one for one in there if one.lot in lots])
    if lacking:
        raise NOT_IN_CASE(f"{described(lacking, amount.unit)} of {amount.of}")
    return found


# --- shipping and receiving -------------------------------------------------------------------------------------------


def _ship(store: Inventory, event: Shipping, facts: Facts) -> EventEffects:
    to = facts.at(event.receiver) if event.receiver else None
    if to is None:
        raise contract.NOT_AN_INSTITUTION(event.receiver or "the event names no receiver")
    loosened = _loosened(store, event.amounts, facts)
    goods = stock.pick(
        store, event.items, event.amounts, HERE_OR_ASIDE if event.is_return else HERE, facts.listed
    )
    _require_not_aside(goods, event.is_return)
    return EventEffects([*loosened, *_sent(store, goods, to, event.is_return, facts)])


def _sent(
    store: Inventory,
    goods: stock.Goods,
    to: bytes,
    is_return: bool,
    facts: Facts,
    state: State = "sent",
) -> Iterable[Act]:
    for part in _parts(goods):
        shipment = facts.ready(to, is_return, part)
        stock.put(store, part, state, shipment, within=goods.cases)
        places = places_of(part)
        if places:
            yield Move("send", (shipment,), places)


def _parts(goods: stock.Goods) -> Iterable[stock.Goods]:
    """Split goods into parts that each fit in one shipment. The cases go with the first part."""
    part, lots, count = stock.Goods(cases=goods.cases), set[bytes](), 0
    every: list[Pack | PackQuantity] = [*goods.packs.values(), *goods.amounts]
    for one in every:
        size = 1 if isinstance(one, Pack) else one.packs
        is_full = len(part.packs) == LISTED_MAX or count + size > PACKS_MAX
        if is_full or (len(lots) == LOTS_MAX and one.lot not in lots):
            yield part
            part, lots, count = stock.Goods(), set(), 0
        count += size
        lots.add(one.lot)
        if isinstance(one, Pack):
            part.packs[one.gtin, one.serial] = one
        else:
            part.amounts.append(one)
    yield part


def _call_off(store: Inventory, event: VoidShipping | Shipping, facts: Facts) -> EventEffects:
    if _is_from_supplier(store, event):
        return _withdraw(store, event, facts)
    goods = stock.pick(store, event.items, event.amounts, ("sent",), facts.listed, alone=True)
    if goods.states != {"sent"}:
        raise contract.NOT_IN_SHIPMENT("it was not sent from here")
    acts = list(_by_shipment("call_off", goods))
    if isinstance(event, VoidShipping):
        _note(store, _CALLED_OFF + event.id, [act.of[0] for act in acts])
    stock.put(store, goods, "held")
    return EventEffects(acts)


def _is_from_supplier(store: Inventory, event: Event) -> bool:
    """Return whether an event refers to no shipment other than those of suppliers outside the network."""
    packs = [one for one in event.items if isinstance(one, gs1_keys.Pack)]
    found: list[Pack | Case | PackQuantity] = [*stock.known_packs(store, packs)]
    found += store.cases.get_many((str(one),) for one in event.items if not isinstance(one, gs1_keys.Pack))
    for of in (one.of for one in event.amounts if isinstance(one.of, gs1_keys.Lot | gs1_keys.Product)):
        for lot in lots_of(store, of.gtin, of.lot if isinstance(of, gs1_keys.Lot) else None):
            found += tally.quantities(store, lot.id, ("coming", "sent"))
    return bool(found) and all(stock.is_from_supplier(store, one.shipment) for one in found)


def _withdraw(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, ("coming",), facts.listed, alone=True)
    supplier_shipments.withdraw(store, goods)
    return EventEffects()


def _send_again(store: Inventory, event: VoidShipping, facts: Facts) -> EventEffects:
    """Undo the cancellation of a shipment by shipping the goods to the same receiver again."""
    shipments = _noted(store, _CALLED_OFF + event.id, list[bytes]) or []
    went = {(one.partner, one.is_return) for one in map(store.shipments.require, shipments)}
    if len(went) != 1:
        raise NOT_TAKEN_BACK("the goods had been sent to several receivers")
    ((to, is_return),) = went
    goods = stock.pick(store, event.items, event.amounts, HERE_OR_ASIDE if is_return else HERE, facts.listed)
    _require_not_aside(goods, is_return)
    return EventEffects(list(_sent(store, goods, to, is_return, facts)))


def _receive(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Receive goods that a member shipped, or register goods from a non-member as new."""
    stock.known_packs(
        store, [one for one in event.items if isinstance(one, gs1_keys.Pack)]
    )  # This reads them together.
    if event.amounts or not all(_state(store, item) == "coming" for item in event.items):
        facts.look()
    is_new = [_state(store, item) is None and not _comes_by_count(store, item) for item in event.items]
    sender = facts.at(event.sender) if event.sender else None
    if sender is None and all(is_new) and not _is_coming(store, event.amounts):
        return _from_outside(store, event, facts)
    for item, is_unknown in zip(event.items, is_new, strict=True):
        if is_unknown:
            raise contract.NOT_IN_SHIPMENT(str(item))
    for amount in event.amounts:
        if isinstance(amount.of, gs1_keys.Lot | gs1_keys.Product) and not _is_coming(store, [amount]):
            raise contract.NOT_IN_SHIPMENT(str(amount.of))
    goods = stock.pick(store, event.items, event.amounts, ("coming",), facts.listed, alone=True)
    if any(one != "coming" for one in goods.states):
        raise contract.NOT_IN_SHIPMENT("some of the goods are not in an incoming shipment")
    return _take_in(store, goods, facts)


def _take_in(store: Inventory, goods: stock.Goods, facts: Facts) -> EventEffects:
    """Add incoming goods to the stock. Those from outside the network are new to the ledger."""
    acts: list[Act] = [*supplier_shipments.register(store, goods)]
    for act in _by_shipment("receive", goods):
        if isinstance(act.of[0], bytes) and stock.is_from_supplier(store, act.of[0]):
            trades.write(store, act, facts.time_ms)
        else:
            acts.append(act._replace(kind="call_off") if _is_mine(store, act.of[0]) else act)
    stock.put(store, goods, "held")
    return EventEffects(acts)


def _hand_back(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Undo a receiving event by starting a return to the sender.

    The ledger never assigns goods without the receiver's consent, so they stay in transit until the sender accepts
    them. A corrected receiving event cancels the return.
    """
    goods = stock.pick(store, event.items, event.amounts, HERE_OR_ASIDE, facts.listed)
    lots = {one.lot: one.place for one in goods.packs.values()} | {
        one.lot: trades.COUNTED for one in goods.amounts
    }
    lots |= {lot: trades.COUNTED for lot in lots if tally.is_counted_until_sold(store, lot)}
    origins = {one.origin for one in store.lots.get_many((lot,) for lot in lots)}
    if origins == {"outside"}:
        return _remove(store, event, "void", facts)
    came = [[one for one in trades.of_lot(store, *lot) if not one.is_mine] for lot in lots.items()]
    senders = {one[-1].partner for one in came if one}
    if len(senders) != 1 or b"" in senders:
        raise NOT_TAKEN_BACK("the goods came from several senders")
    return EventEffects(list(_sent(store, goods, senders.pop(), True, facts, "coming")))


def _is_mine(store: Inventory, shipment: Hashable) -> bool:
    """Return whether this institution sent the shipment."""
    found = store.shipments.get(shipment)
    return found is not None and found.is_mine


def _state(store: Inventory, item: gs1_keys.Key) -> State | None:
    if isinstance(item, gs1_keys.Pack):
        known = pack_of(store, item)
        return None if known is None else known.state
    return stock.case_state(store, str(item))


def _is_coming(store: Inventory, amounts: Iterable[Amount]) -> bool:
    return any(
        _coming_told(store, one.of.gtin)
        for one in amounts
        if isinstance(one.of, gs1_keys.Lot | gs1_keys.Product)
    )


def _comes_by_count(store: Inventory, item: gs1_keys.Key) -> bool:
    """Return whether a pack could be part of an incoming quantity, which its manufacturer's list can confirm."""
    return isinstance(item, gs1_keys.Pack) and "sales" in _coming_told(store, item.gtin)


def _coming_told(store: Inventory, gtin: str) -> set[str]:
    """Return the tracking modes of a product's incoming quantities."""
    coming = {one.lot for one in store.amounts.where(state="coming")}
    return {one.told for one in lots_of(store, gtin) if one.id in coming}


def _from_outside(store: Inventory, event: Receiving, facts: Facts) -> EventEffects:
    """Receive goods from outside the network that no shipment has announced."""
    shipment = supplier_files.shipment_of(event)
    _require_outside(supplier_shipments.packs_of(shipment), facts)
    supplier_shipments.announce(store, shipment, facts.time_ms)
    items = _with_cases(store, event).items
    return _take_in(
        store, stock.pick(store, items, event.amounts, ("coming",), facts.listed, alone=True), facts
    )


def _require_outside(packs: Iterable[gs1_keys.Pack], facts: Facts) -> None:
    """Reject packs that a member made, because they can come only from a member."""
    for pack in packs:
        if facts.firm(pack.gtin) is not None:
            if pack not in facts.listed:
                raise stock.LookupNeeded(pack)
            if facts.listed[pack] is None:
                raise contract.UNKNOWN(f"its maker's list has no {pack}")
            raise contract.NOT_IN_SHIPMENT(f"{pack} is held by another institution")


# --- selling, decommissioning and blocking ----------------------------------------------------------------------------


def _sell(store: Inventory, event: Dispensing, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, HERE, facts.listed, also=OPENED)
    _require_not_aside(goods, False)
    opened = {name: one for name, one in goods.packs.items() if one.state == "opened"}
    whole = stock.Goods(
        {name: one for name, one in goods.packs.items() if name not in opened}, goods.cases, goods.amounts
    )
    state: State = "opened" if event.is_part else "sold"
    stock.put(store, stock.Goods(opened), state, at_ms=facts.time_ms)
    stock.put(store, whole, state, at_ms=facts.time_ms)
    return EventEffects(_moves("sell", places_of(whole)))


def _remove(store: Inventory, event: Event, why: contract.Lost, facts: Facts) -> EventEffects:
    goods = stock.pick(store, event.items, event.amounts, HERE_OR_ASIDE, facts.listed)
    stock.put(store, goods, why)
    return EventEffects(_moves("remove", places_of(goods), why))


def _hold(store: Inventory, event: Hold, facts: Facts) -> EventEffects:
    why: contract.Stopped = "stolen" if event.reason == "stolen" else "suspect"
    state: State = "aside" if event.reason in ASIDE else why
    stopped: tuple[State, ...] = (state,) if event.is_lifted else HERE_OR_ASIDE
    goods = stock.pick(store, event.items, event.amounts, stopped, facts.listed, alone=True)
    places = places_of(goods)
    stock.put(store, goods, "held" if event.is_lifted else state)
    if state == "aside":
        return EventEffects(asked=_moves("stop", places, why))
    return EventEffects(_moves("resume" if event.is_lifted else "stop", places, why))


def _recall(store: Inventory, event: Recall, facts: Facts) -> list[Act]:
    lots: dict[bytes, None] = {}
    for item in (*event.items, *(one.of for one in event.amounts)):
        if isinstance(item, gs1_keys.Pack):
            known = pack_of(store, item)
            found = [] if known is None else lot_transfers.whole_lot(store, known.lot)
        elif isinstance(item, gs1_keys.Lot):
            found = lots_of(store, item.gtin, item.lot)
        elif isinstance(item, gs1_keys.Product):
            found = lots_of(store, item.gtin)
        else:
            continue
        found = [one for one in found if one.is_on_ledger]
        if not found:
            firm = facts.firm(getattr(item, "gtin", ""))
            is_mine = firm is not None and firm.who == facts.me
            raise (contract.UNKNOWN if is_mine else contract.NOT_THE_MAKER)(str(item))
        own = [one for one in found if one.origin != "received"]
        lots |= dict.fromkeys(one.id for one in own or found)
    if event.is_lifted:
        return [contract.Lift(lot) for lot in lots]
    return [contract.Recall(lot, "patients", None) for lot in lots]


# --- error declarations -----------------------------------------------------------------------------------------------


def _take_back(store: Inventory, event: Event, facts: Facts) -> EventEffects:
    """Undo an event, provided that no later event depends on it."""
    known = _recorded(store, event)
    if known is None:
        raise NOT_THE_AUTHOR(event.id)
    event = msgspec.structs.replace(event, id=known.id)  # The event's notes are stored under the recorded id.
    if known.is_void:
        return EventEffects(is_known=True)
    store.events.put(known._replace(is_void=True))
    if known.kind == SupplierHistory.__name__ and not isinstance(event, SupplierHistory):
        raise NOT_TAKEN_BACK(
            "it describes a supplier's shipment: cancel that, and capture the corrected file"
        )
    if known.kind == SupplierShipment.__name__:
        return _withdraw(store, event, facts)
    match event:
        case Commissioning():
            return _remove(store, event, "void", facts)
        case Packing():
            return _unpack(store, Unpacking(**_told(event), case=event.case), facts)
        case Unpacking():
            return _refill(store, event, facts)
        case Destroying():
            return EventEffects(_restore(store, event, "destroyed", facts))
        case Decommissioning():
            return EventEffects(_restore(store, event, "used", facts))
        case Transformation():
            made = msgspec.structs.replace(event, items=event.made, amounts=event.made_amounts)
            gone = _remove(store, made, "void", facts)
            return EventEffects([*gone.acts, *_restore(store, event, "used", facts)])
        case Shipping():
            return _call_off(store, event, facts)
        case Receiving():
            return _hand_back(store, event, facts)
        case Dispensing():
            return _reverse(store, event, facts)
        case Hold():
            return _hold(store, _turned(event), facts)
        case Recall():
            return EventEffects(_recall(store, _turned(event), facts))
        case VoidShipping():
            return _send_again(store, event, facts)
        case Observation():
            return EventEffects()
        case _:
            raise NOT_TAKEN_BACK(type(event).__name__)


def _restore(store: Inventory, event: Event, why: contract.Mistaken, facts: Facts) -> list[Act]:
    """Return wrongly decommissioned packs to stock."""
    goods = stock.pick(store, event.items, event.amounts, (why,), facts.listed, alone=True)
    stock.put(store, goods, "held")
    return _moves("resume", places_of(goods), why)


def _reverse(store: Inventory, event: Correction | Dispensing, facts: Facts) -> EventEffects:
    """Reverse a sale, checking each pack's own date of sale. The ledger knows only the latest date for a group."""
    goods = stock.pick(store, event.items, event.amounts, ("sold", "opened"), facts.listed, alone=True)
    for one in goods.packs.values():
        if one.state in ("sold", "opened"):
            days = facts.time_ms // DAY_MS - one.at_ms // DAY_MS
            if days > contract.REVERSED_WITHIN_DAYS:
                raise contract.REVERSED_TOO_LATE(f"{one.serial} was sold {days} days ago")
    stock.put(store, goods, "held")
    return EventEffects(_moves("reverse", places_of(goods)))


def _turned(event: _Lifted) -> _Lifted:
    return msgspec.structs.replace(event, is_lifted=not event.is_lifted)


def _told(event: Packing | Unpacking) -> dict[str, Any]:
    return {name: getattr(event, name) for name in event.__struct_fields__ if name != "case"}


# --- internals --------------------------------------------------------------------------------------------------------


def places_of(goods: stock.Goods) -> PackSelection:
    """Convert goods to the ledger's pack numbers and quantities."""
    numbered: dict[bytes, list[int]] = defaultdict(list)
    counted: dict[bytes, int] = defaultdict(int)
    for pack in goods.packs.values():
        numbered[pack.lot].append(pack.place)
    for some in goods.amounts:
        counted[some.lot] += some.packs
    return PackSelection(dict(numbered), dict(counted))


def _moves(kind: str, places: PackSelection, *of: str) -> list[Act]:
    return [Move(kind, of, places)] if places else []


def _by_shipment(kind: str, goods: stock.Goods) -> Iterable[Move]:
    parts: dict[bytes, stock.Goods] = defaultdict(stock.Goods)
    for name, pack in goods.packs.items():
        parts[pack.shipment].packs[name] = pack
    for some in goods.amounts:
        parts[some.shipment].amounts.append(some)
    for shipment, part in parts.items():
        yield Move(kind, (shipment,), places_of(part))


def _whose(goods: stock.Goods) -> list[Act]:
    """Return operations whose dry run makes the ledger explain why goods are not in stock, or none if they all are."""
    if goods.states <= {"held"}:
        return []
    places = places_of(goods)
    if not places:
        raise contract.NOT_THE_HOLDER("it is not here")
    return _moves("stop", places, "suspect")


def _require_not_aside(goods: stock.Goods, is_return: bool) -> None:
    if not is_return and "aside" in goods.states:
        raise contract.SUSPECT("it was set aside")
