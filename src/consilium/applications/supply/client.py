"""The supply SDK, with one function for each operation on lots and pack numbers. `capture` builds on it for EPCIS.

Each function returns once its transaction has committed. Other nodes may briefly still show the earlier state.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods, packs
from consilium.applications.supply.database.records import EpcisExport
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.client import CertifiedState, Committed, Session
from consilium.contracts.api import ID_BYTES


def new_id() -> bytes:
    """Generate a random id for a lot, a page of a serial number list, or a shipment.

    Returns:
        A 16-byte id.
    """
    return secrets.token_bytes(ID_BYTES)


async def accredit(session: Session, prefix: str, subject: bytes, not_after: int) -> Committed:
    """Accredit `subject` as the manufacturer for a GS1 company prefix until `not_after`.

    The caller must be an issuer.

    Args:
        prefix: The GS1 company prefix.
        subject: The manufacturer's id.
        not_after: The end time, in milliseconds since 1970. A time in the past revokes the accreditation.

    Returns:
        The committed transaction.

    Raises:
        Refused: `identity.role_missing`, `supply.not_an_institution`, `supply.accredited_by_another`, and as
            `Session.submit`.
    """
    return await session.act("supply.accredit", contract.Accredit(prefix, subject, not_after))


async def make(session: Session, body: contract.Make) -> Committed:
    """Commission packs: the caller's own as a manufacturer, or packs that come from outside the network.

    Args:
        body: The lot and its packs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_accredited`, `supply.bad_period`, `supply.made_already`.
    """
    return await session.act("supply.make", body)


async def describe(session: Session, body: contract.Describe) -> Committed:
    """Register a page of the manufacturer's serial number list. The caller stores the page itself as private data.

    Args:
        body: The reference to the page.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_an_institution`, `supply.bad_period`, `supply.shipment_taken`, and as `Session.submit`.
    """
    return await session.act("supply.describe", body)


async def send(session: Session, body: contract.Send) -> Committed:
    """Ship goods to another institution. They belong to the sender until they are received.

    Args:
        body: The shipment, its receiver and its goods.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_the_holder`; `supply.recalled` or `supply.expired` unless it is a return.
    """
    return await session.act("supply.send", body)


async def receive(session: Session, shipment: bytes, goods: Sequence[Goods]) -> Committed:
    """Receive the goods of a shipment that have arrived.

    Args:
        shipment: The shipment's id.
        goods: The packs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_in_shipment`, other `supply.*` codes, and as `Session.submit`.
    """
    return await session.act("supply.receive", contract.Receive(shipment, list(goods)))


async def call_off(session: Session, shipment: bytes, goods: Sequence[Goods]) -> Committed:
    """Cancel the shipment of goods that the receiver has not received.

    Args:
        shipment: The shipment's id.
        goods: The packs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_in_shipment`, other `supply.*` codes, and as `Session.submit`.
    """
    return await session.act("supply.call_off", contract.CallOff(shipment, list(goods)))


async def sell(session: Session, goods: Sequence[Goods]) -> Committed:
    """Record that packs were sold or administered. Each pack can be sold only once.

    Args:
        goods: The packs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.sold_already`, `supply.recalled`, `supply.expired`, `supply.not_the_holder`.
    """
    return await session.act("supply.sell", contract.Sell(list(goods)))


async def reverse(session: Session, goods: Sequence[Goods]) -> Committed:
    """Reverse a sale within ten days.

    Args:
        goods: The packs.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.reversed_too_late`, other `supply.*` codes, and as `Session.submit`.
    """
    return await session.act("supply.reverse", contract.Reverse(list(goods)))


async def remove(session: Session, goods: Sequence[Goods], why: contract.Lost) -> Committed:
    """Decommission packs that were destroyed, used up or never made.

    Args:
        goods: The packs.
        why: The reason for decommissioning.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.*`, and as `Session.submit`.
    """
    return await session.act("supply.remove", contract.Remove(list(goods), why))


async def stop(session: Session, goods: Sequence[Goods], why: contract.Stopped) -> Committed:
    """Block packs that are stolen or suspect, so that they cannot be sold or shipped.

    Args:
        goods: The packs.
        why: Whether the packs are stolen or suspect.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.*`, and as `Session.submit`.
    """
    return await session.act("supply.stop", contract.Stop(list(goods), why))


async def resume(
    session: Session, goods: Sequence[Goods], why: contract.Stopped | contract.Mistaken
) -> Committed:
    """Return blocked or wrongly decommissioned packs to stock.

    Args:
        goods: The packs.
        why: The state that the packs are in now.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.*`, and as `Session.submit`.
    """
    return await session.act("supply.resume", contract.Resume(list(goods), why))


async def recall(
    session: Session, lot: bytes, reach: contract.Reach, notice: bytes | None = None
) -> Committed:
    """Recall a lot and everything that is made from it, wherever the packs are.

    Args:
        lot: The lot's id.
        reach: Whether the recall extends to pharmacies only or to patients too.
        notice: The digest of a published document that gives the reason.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_the_maker`, `supply.too_many_recalls`.
    """
    return await session.act("supply.recall", contract.Recall(lot, reach, notice))


async def lift(session: Session, lot: bytes) -> Committed:
    """Withdraw a recall that the caller issued.

    Args:
        lot: The lot's id.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.unknown`, `supply.not_recalled`, `supply.not_the_maker`, and as `Session.submit`.
    """
    return await session.act("supply.lift", contract.Lift(lot))


async def answer(session: Session, lot: bytes, aside: int, heard: int) -> Committed:
    """Respond to a recall. A new response replaces the previous one.

    Args:
        lot: The lot's id.
        aside: The number of quarantined packs.
        heard: The number of sold packs that are accounted for.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.not_an_institution`, `supply.unknown`, `supply.too_many_holders`, `supply.not_recalled`,
            `supply.more_than_there`, and as `Session.submit`.
    """
    return await session.act("supply.answer", contract.Answer(lot, aside, heard))


async def clear(
    session: Session,
    lots: Sequence[bytes] = (),
    pages: Sequence[bytes] = (),
    shipments: Sequence[bytes] = (),
) -> Committed:
    """Remove expired lots, list pages and shipments from the ledger's state.

    Args:
        lots: The lots' ids.
        pages: The pages' ids.
        shipments: The shipments' ids.

    Returns:
        The committed transaction.

    Raises:
        Refused: `supply.nothing_to_clear`, and as `Session.submit`.
    """
    return await session.act("supply.clear", contract.Clear(list(lots), list(pages), list(shipments)))


async def export_epcis(
    inventory: InventoryDatabase, since_ms: int | None = None, until_ms: int | None = None
) -> EpcisExport:
    """Export an institution's events as an EPCIS 2.0 document in JSON-LD, in the order in which they were recorded.

    Args:
        inventory: The institution's open inventory database.
        since_ms: The earliest event time to include, in milliseconds since 1970.
        until_ms: The event time from which events are excluded.

    Returns:
        The document, its number of events, and the number of events that an earlier release recorded without their
        content, which are missing whatever the period.

    Raises:
        Refused: `database.*`.
    """
    return await inventory.export(since_ms, until_ms)


async def lot(session: Session, lot: bytes) -> contract.Lot | None:
    """Return a lot's ledger state, or None if it is unknown.

    Args:
        lot: The lot's id.

    Returns:
        The entry from certified state, or None.
    """
    return await CertifiedState(session.rpc).judge(lambda state: contract.LOTS.get(state, lot))


async def whereabouts(session: Session, lot: bytes, place: int) -> packs.Party | None:
    """Return the holder and status of the pack with number `place` in a lot, or None.

    Args:
        lot: The lot's id.
        place: The pack's number within the lot.

    Returns:
        The holder and status, or None if certified state has no such pack.
    """
    return await CertifiedState(session.rpc).judge(lambda state: packs.party_of(state, lot, place))
