"""Quarantine, release, return or destroy an institution's stock of a lot."""

from __future__ import annotations

import hashlib
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import msgspec

from consilium.applications.supply import client, contract
from consilium.applications.supply.contract.packs import MORE_THAN_THERE
from consilium.applications.supply.database import tally, trades
from consilium.applications.supply.database.records import Lot, PackQuantity, State
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount, Destroying, Event, Hold, Shipping, Unpacking
from consilium.applications.supply.workflows import capture, inventory, typed_events, worklists
from consilium.applications.supply.workflows.event_inputs import ReportedEvent
from consilium.applications.supply.workflows.typed_events import ScannedGoods
from consilium.applications.supply.workflows.worklists import QUARANTINED
from consilium.client import Session

if TYPE_CHECKING:
    from consilium.applications.supply.database.unit_of_work import Inventory


@dataclass(frozen=True, slots=True)
class Action:
    """One user request. The ids of its events are derived from `key`, so a retry never records an event twice."""

    session: Session
    book: InventoryDatabase
    key: str

    async def is_done(self, step: str) -> bool:
        """Return whether an earlier attempt at this request has already recorded the event for `step`."""
        await capture.finish(self.session, self.book)
        return await self.book.ask(lambda store: store.events.get(self._event_id(step))) is not None

    async def record(self, step: str, kind: Callable[..., Event], goods: ScannedGoods, **fields: Any) -> None:
        """Record one event. Raises Refused `supply.*` if it is rejected."""
        reported, event_id = (
            typed_events.manual_event(kind, goods, self.session.clock_ms, **fields),
            self._event_id(step),
        )
        event = msgspec.structs.replace(reported.event, id=event_id, hash=event_id)
        (outcome,) = await capture.Recorder(self.session, self.book).record(
            [ReportedEvent(event, reported.document)]
        )
        if outcome.refusal is not None:
            raise outcome.refusal

    def _event_id(self, step: str) -> str:
        return uuid.UUID(bytes=hashlib.sha256(f"{self.key} {step}".encode()).digest()[:16], version=4).urn


async def quarantine(action: Action, lot: Lot, goods: ScannedGoods | None = None) -> None:
    """Quarantine the given goods of a lot, or all of its stock. They can be returned or destroyed, but not
    dispensed.
    """
    if goods is None:
        goods = await action.book.ask(lambda store: _goods(store, lot, "held"))
    if goods.amounts:
        for quantity in await action.book.ask(lambda store: tally.quantities(store, lot.id, ("held",))):
            if quantity.inside:  # A quantity cannot leave its case without an event.
                contents, case = (
                    ScannedGoods((), _amounts(lot, [quantity])),
                    inventory.case_key(quantity.inside),
                )
                await action.record(f"unpack {lot.id.hex()} {case}", Unpacking, contents, case=case)
    if goods:
        await action.record(f"quarantine {lot.id.hex()}", Hold, goods, reason="non_sellable_other")


async def release(action: Action, lot: Lot, pack: gs1_keys.Pack | None = None) -> None:
    """Release one pack of a lot from quarantine, or all of them if `pack` is None. This is idempotent.

    Raises Refused `supply.recalled`, `supply.expired`, or `supply.suspect` if only suspect packs were selected.
    """
    (line,) = await worklists.lines_of(action.session, action.book, {lot.id: 0})
    if line.condition in ("recalled", "expired"):
        raise (contract.RECALLED if line.condition == "recalled" else contract.EXPIRED)(f"lot {lot.lot}")
    goods = await action.book.ask(lambda store: _goods(store, lot, "aside"))
    if pack is not None:
        goods = ScannedGoods((pack,) if pack in goods.items else (), ())
    if goods:
        await action.record("release", Hold, goods, reason="non_sellable_other", is_lifted=True)
    elif not await action.is_done("release"):
        suspect_goods = await action.book.ask(lambda store: _goods(store, lot, "suspect"))
        if suspect_goods and (pack is None or pack in suspect_goods.items):
            raise contract.SUSPECT("a release from quarantine does not lift the report of a suspect pack")


async def report(action: Action, lot: Lot) -> None:
    """Respond to a lot's recall with the quantity that is in quarantine, was destroyed or has been returned.

    The number of dispensed packs that an earlier response accounted for is kept. Raises Refused `supply.not_recalled`.
    """
    stock = [stock_count for stock_count in await action.book.stock() if stock_count.lot == lot.id]
    transfers = await action.book.ask(lambda store: trades.of_lot(store, lot.id))
    withdrawn_count = sum(
        stock_count.packs for stock_count in stock if stock_count.state in (*QUARANTINED, "destroyed")
    )
    withdrawn_count += sum(
        transfer.packs for transfer in transfers if transfer.is_mine and transfer.is_return
    )
    earlier_response = await worklists.own_answer(action.session, lot.id)
    if earlier_response is None or earlier_response.aside != withdrawn_count:
        await client.answer(
            action.session, lot.id, withdrawn_count, 0 if earlier_response is None else earlier_response.heard
        )


async def supplier_of(inventory_db: InventoryDatabase, lot: Lot) -> bytes | None:
    """Return the member that supplied a lot, or None if it came from outside the network or from several members."""
    transfers = await inventory_db.ask(lambda store: trades.of_lot(store, lot.id))
    senders = {transfer.partner for transfer in transfers if not transfer.is_mine and not transfer.is_return}
    return (senders.pop() or None) if len(senders) == 1 else None


async def return_to_supplier(action: Action, lot: Lot) -> None:
    """Ship a lot's quarantined stock back. Raises Refused `supply.not_an_institution`, `supply.more_than_there`."""
    if (supplier := await supplier_of(action.book, lot)) is None:
        raise contract.NOT_AN_INSTITUTION("this lot did not come from exactly one member")
    receiver = await typed_events.gln_of(action.book, supplier)
    await _dispose(action, lot, Shipping, receiver=receiver, is_return=True)


async def destroy(action: Action, lot: Lot) -> None:
    """Record that a lot's quarantined stock was destroyed. Raises Refused `supply.more_than_there`."""
    await _dispose(action, lot, Destroying)


async def _dispose(action: Action, lot: Lot, event_type: Callable[..., Event], **fields: Any) -> None:
    if await action.is_done("dispose"):
        return
    goods = await action.book.ask(lambda store: _goods(store, lot, "aside"))
    if not goods:
        raise MORE_THAN_THERE(
            "none of this lot is in quarantine, apart from packs that are reported as suspect"
        )
    await action.record("dispose", event_type, goods, **fields)


def _goods(store: Inventory, lot: Lot, state: State) -> ScannedGoods:
    items = tuple(
        gs1_keys.Pack(pack.gtin, pack.serial) for pack in store.packs.where(lot=lot.id, state=state)
    )
    return ScannedGoods(items, _amounts(lot, tally.quantities(store, lot.id, (state,))))


def _amounts(lot: Lot, quantities: Iterable[PackQuantity]) -> tuple[Amount, ...]:
    steps = sum(quantity.packs for quantity in quantities)
    return (Amount(gs1_keys.Lot(lot.gtin, lot.lot), lot.step.quantity(steps), lot.unit),) if steps else ()
