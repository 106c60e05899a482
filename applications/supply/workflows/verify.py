"""Whether a pack may be handed out, for somebody at a counter: one sentence, with what is known behind it.

The institution's own book knows a pack that came with a list. Any other is looked up in its maker's list, which nodes
keep. The ledger's own rules say then whether whoever has it could sell it now: nothing is sold, and nobody hears of the
question.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from typing import Final, Literal, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods, packs
from consilium.applications.supply.contract.packs import Party, Span
from consilium.applications.supply.errors import NO_SERIAL, NOT_AS_PRINTED, NOT_LISTED, NOT_MADE_HERE
from consilium.applications.supply.formats.codes import Scan
from consilium.applications.supply.model import gs1_keys, serial_lookup
from consilium.applications.supply.store.database import Book
from consilium.applications.supply.store.trades import COUNTED, of_lot
from consilium.client import CertifiedState, RefusedByLedger, RpcClient, Session, registry, rehearse
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

Source = Literal["book", "maker"]

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_OF_ONLOOKERS: Final = (contract.NOT_AN_INSTITUTION.code, packs.MORE_THAN_THERE.code)
"""Whoever looks may have none of a lot whose packs nobody holds one by one."""


class Verdict(NamedTuple):
    """`against` is the reason not to hand it out; None where there is none. `source` says who knew the pack, `lot` and
    `place` which it is on the ledger: None where packs are not told apart. `party` has it, or had it last."""

    key: gs1_keys.Key
    against: Refused | None
    source: Source | None = None
    lot: bytes = b""
    place: int | None = None
    number: str = ""
    """The lot number, as it is printed."""
    known: contract.Lot | None = None
    party: Party | None = None
    sender: bytes | None = None
    """Who sent it here."""

    @property
    def last_day(self) -> date | None:
        """The last one on which it may be handed out."""
        if self.known is None:
            return None
        return datetime.fromtimestamp(self.known.until_ms / 1000 - 1, UTC).date()


async def verify(
    session: Session, book: Book | None, scan: Scan, others: Sequence[RpcClient] = ()
) -> Verdict:
    """What is so with a pack. `others` are nodes that are asked for the maker's list too.

    Raises Refused `rpc.*`, `letters.*` where nobody answers.
    """
    found = Verdict(scan.key, None)
    try:
        found = (
            await _found(session, book, scan.key, others)
            if isinstance(scan.key, gs1_keys.Pack)
            else await _counted(book, scan.key)
        )
        name, place = found.lot, found.place
        state, time_ms = await asyncio.gather(_read(session, name, place), session.tip_ms())
        lot = await state.judge(lambda reader: contract.LOTS.get(reader, name))
        party = (
            None if place is None else await state.judge(lambda reader: packs.party_of(reader, name, place))
        )
        found = found._replace(known=lot, party=party)
        await _require_sellable(session, state, found, time_ms)
        _require_as_printed(found, scan, time_ms)
    except Refused as refusal:
        if not isinstance(refusal, RefusedByLedger) and not refusal.code.startswith("supply."):
            raise
        return found._replace(against=refusal)
    return found


async def _found(
    session: Session, book: Book | None, pack: gs1_keys.Pack, others: Sequence[RpcClient]
) -> Verdict:
    """Who knows the pack. Raises Refused `supply.not_listed`, `supply.not_made_here`."""
    for key in (pack, gs1_keys.in_capitals(pack)):  # who typed small letters may have meant capitals
        if isinstance(key, gs1_keys.Pack):
            found = await _in_book(book, key) or await _in_list(session, key, others)
            if found is not None:
                return found
    if await serial_lookup.firm_of(session, pack.gtin) is None:
        raise NOT_MADE_HERE(str(pack))
    raise NOT_LISTED(str(pack))


async def _counted(book: Book | None, key: gs1_keys.Key) -> Verdict:
    """The lot here whose packs have no serial numbers. Raises Refused `supply.no_serial` where there is none."""
    known = [] if book is None or not isinstance(key, gs1_keys.Lot) else await book.lots(key.gtin, key.lot)
    for lot in reversed(known):
        if lot.told == "never":
            return Verdict(key, None, "book", lot.id, None, lot.lot)
    raise NO_SERIAL(str(key))


async def _in_book(book: Book | None, key: gs1_keys.Pack) -> Verdict | None:
    pack = None if book is None else await book.pack(key)
    if book is None or pack is None:
        return None
    lot = await book.lot(pack.lot)
    place = COUNTED if lot and lot.told == "sales" else pack.place
    trades = await book.ask(lambda file: of_lot(file, pack.lot, place))
    sender = next((one.partner for one in reversed(trades) if not one.is_mine), None)
    return Verdict(key, None, "book", pack.lot, pack.place, lot.lot if lot else "", sender=sender)


async def _in_list(session: Session, key: gs1_keys.Pack, others: Sequence[RpcClient]) -> Verdict | None:
    listed = await serial_lookup.find(session, key, others)
    return None if listed is None else Verdict(key, None, "maker", listed.lot, listed.place)


async def _read(session: Session, lot: bytes, place: int | None) -> CertifiedState:
    """State with what the rules are sure to ask for: one question, where each by itself would take long."""
    names = [contract.LOTS.key(lot), identity.IDENTITIES.key(session.identity)]
    if place is not None:
        names.append(packs.CHUNKS.key(lot, (place // packs.CHUNK_PACKS).to_bytes(4, "big")))
    return CertifiedState(session.rpc, dict(zip(names, await session.rpc.states(names), strict=True)))


async def _require_sellable(session: Session, state: CertifiedState, found: Verdict, time_ms: int) -> None:
    """That the ledger would let whoever has the pack sell it, and that this is who asks."""
    lot, party = found.known, found.party
    if lot is not None and found.place is None:
        sale = registry.operation("supply.sell", contract.Sell([Goods(found.lot, 1, [])]))
        await rehearse(session, _RULES, [sale], state, time_ms)
        return
    if lot is None or party is None or found.place is None:
        raise contract.UNKNOWN()
    is_loose = party.state == "loose"
    holder = session.identity if is_loose else party.who if party.state == "held" else lot.maker
    seller = Session(session.rpc, session.genesis, session.wallet, sender=holder)
    sale = registry.operation("supply.sell", contract.Sell([Goods(found.lot, 1, [Span(found.place, 1)])]))
    try:
        await rehearse(seller, _RULES, [sale], state, time_ms)
    except RefusedByLedger as refusal:
        if party.state == "sold" and refusal.code in _OF_ONLOOKERS:
            raise contract.SOLD_ALREADY(party.who.hex()) from None
        if not is_loose or refusal.code not in _OF_ONLOOKERS:
            raise
    if not is_loose and party.who != session.identity:
        raise contract.NOT_THE_HOLDER(party.who.hex())


def _require_as_printed(found: Verdict, scan: Scan, time_ms: int) -> None:
    """That its code promises no more than its maker: nobody gave old packs a new date. Makers may have said no day."""
    if scan.expiry is not None and found.last_day is not None:
        if scan.expiry > found.last_day + timedelta(days=1):
            raise NOT_AS_PRINTED(f"its code says {scan.expiry}, its maker {found.last_day}")
        if scan.expiry < datetime.fromtimestamp(time_ms / 1000, UTC).date():
            raise contract.EXPIRED(f"its code says {scan.expiry}")
    if scan.lot and found.number and scan.lot != found.number:
        raise NOT_AS_PRINTED(f"its code says lot {scan.lot}, its maker {found.number}")
