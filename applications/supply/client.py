"""A function for each operation of supply, on lots and numbers of packs. `capture` makes them of what people record.

What a function returns is committed: others may still see the state before it for a moment.
"""

from __future__ import annotations

import secrets
from collections.abc import Sequence

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods, packs
from consilium.client import CertifiedState, Committed, Session
from consilium.contracts.api import ID_BYTES


def new_id() -> bytes:
    """For a lot, a page or a shipment."""
    return secrets.token_bytes(ID_BYTES)


async def accredit(session: Session, prefix: str, subject: bytes, not_after: int) -> Committed:
    """Say who makes packs under a company prefix, as an issuer."""
    return await session.act("supply.accredit", contract.Accredit(prefix, subject, not_after))


async def make(session: Session, body: contract.Make) -> Committed:
    """Put packs into trade: a maker's own, or those that come from outside of the network."""
    return await session.act("supply.make", body)


async def describe(session: Session, body: contract.Describe) -> Committed:
    """Name a page of the maker's list; the sealed page itself is left as a letter."""
    return await session.act("supply.describe", body)


async def send(session: Session, body: contract.Send) -> Committed:
    """Send goods to another institution. They stay the sender's until they are received."""
    return await session.act("supply.send", body)


async def receive(session: Session, shipment: bytes, goods: Sequence[Goods]) -> Committed:
    """Take what arrived of a shipment."""
    return await session.act("supply.receive", contract.Receive(shipment, list(goods)))


async def call_off(session: Session, shipment: bytes, goods: Sequence[Goods]) -> Committed:
    """Take back what the receiver has not taken."""
    return await session.act("supply.call_off", contract.CallOff(shipment, list(goods)))


async def sell(session: Session, goods: Sequence[Goods]) -> Committed:
    """Sell packs, or use them in a patient: once, and for good."""
    return await session.act("supply.sell", contract.Sell(list(goods)))


async def reverse(session: Session, goods: Sequence[Goods]) -> Committed:
    """Take a sale back that did not happen, within ten days."""
    return await session.act("supply.reverse", contract.Reverse(list(goods)))


async def remove(session: Session, goods: Sequence[Goods], why: contract.Lost) -> Committed:
    """Take packs out of trade."""
    return await session.act("supply.remove", contract.Remove(list(goods), why))


async def stop(session: Session, goods: Sequence[Goods], why: contract.Stopped) -> Committed:
    """Say that packs were stolen, or look wrong: nobody sells or sends them."""
    return await session.act("supply.stop", contract.Stop(list(goods), why))


async def resume(
    session: Session, goods: Sequence[Goods], why: contract.Stopped | contract.Mistaken
) -> Committed:
    """Say that stopped packs were found, or are right."""
    return await session.act("supply.resume", contract.Resume(list(goods), why))


async def recall(
    session: Session, lot: bytes, reach: contract.Reach, notice: bytes | None = None
) -> Committed:
    """Recall a lot, wherever its packs are, and all that is made of it."""
    return await session.act("supply.recall", contract.Recall(lot, reach, notice))


async def lift(session: Session, lot: bytes) -> Committed:
    """Take a recall back."""
    return await session.act("supply.lift", contract.Lift(lot))


async def answer(session: Session, lot: bytes, aside: int, heard: int) -> Committed:
    """Answer a recall: so many packs are set aside, and of so many that were sold somebody has heard."""
    return await session.act("supply.answer", contract.Answer(lot, aside, heard))


async def clear(
    session: Session,
    lots: Sequence[bytes] = (),
    pages: Sequence[bytes] = (),
    shipments: Sequence[bytes] = (),
) -> Committed:
    """Take what ended out of the ledger's state."""
    return await session.act("supply.clear", contract.Clear(list(lots), list(pages), list(shipments)))


async def lot(session: Session, lot: bytes) -> contract.Lot | None:
    """What the ledger says of a lot."""
    return await CertifiedState(session.rpc).judge(lambda state: contract.LOTS.get(state, lot))


async def whereabouts(session: Session, lot: bytes, place: int) -> packs.Party | None:
    """Whose a pack is, and what became of it."""
    return await CertifiedState(session.rpc).judge(lambda state: packs.party_of(state, lot, place))
