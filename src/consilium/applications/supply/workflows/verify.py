"""Verify whether a pack can be dispensed, and return the verdict with its supporting details.

A pack that arrived with a packing list is in the database. Any other is looked up in its manufacturer's list
on the nodes. A local dry run of a sale then applies the ledger's rules, so nothing is sold or submitted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import UTC, date, datetime, timedelta
from typing import Final, Literal, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods, packs
from consilium.applications.supply.contract.packs import Party, Span
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.database.trades import COUNTED, of_lot
from consilium.applications.supply.errors import NO_SERIAL, NOT_AS_PRINTED, NOT_LISTED, NOT_MADE_HERE
from consilium.applications.supply.formats import scanner_faults
from consilium.applications.supply.formats.codes import Scan
from consilium.applications.supply.model import expiry, gs1_keys, serial_lookup
from consilium.applications.supply.workflows.supplier_shipments import UNNUMBERED
from consilium.client import CertifiedState, RefusedByLedger, RpcClient, Session, registry, rehearse
from consilium.contracts.api import identity
from consilium.ledger.api import Refused

Source = Literal["book", "maker"]

_RULES: Final = registry.Registry((*registry.CONTRACTS, contract.CONTRACT))
_OF_ONLOOKERS: Final = (contract.NOT_AN_INSTITUTION.code, packs.MORE_THAN_THERE.code)
"""Errors that only mean that the verifier holds none of a lot that is tracked by quantity."""


class Verdict(NamedTuple):
    """The result of verifying a pack. `against` is the reason not to dispense it, or None.

    `source` says where the pack was found. `lot` and `place` identify it on the ledger, and `place` is None without
    a serial number. `party` is its current or last holder.
    """

    key: gs1_keys.Key
    against: Refused | None
    source: Source | None = None
    lot: bytes = b""
    place: int | None = None
    number: str = ""
    """The printed lot number."""
    known: contract.Lot | None = None
    party: Party | None = None
    sender: bytes | None = None
    """The institution that shipped it here."""
    announced_day: date | None = None
    """The expiry date that a supplier outside the network stated for a pack in transit."""

    @property
    def last_day(self) -> date | None:
        """The last day on which the pack may be dispensed, or None if none is recorded."""
        if self.known is None:
            return self.announced_day
        return expiry.last_day_of(self.known.until_ms, is_outside=self.known.outside)


async def verify(
    session: Session, book: InventoryDatabase | None, scan: Scan, others: Sequence[RpcClient] = ()
) -> Verdict:
    """Verify a scanned pack. `others` are further nodes to fetch the manufacturer's list from.

    Raises Refused `rpc.*` or `letters.*` if no node responds.
    """
    found = Verdict(scan.key, None)
    try:
        found = (
            await _found(session, book, scan.key, others)
            if isinstance(scan.key, gs1_keys.Pack)
            else await _counted(session, book, scan.key, others)
        )
        if found.place == UNNUMBERED:
            raise contract.ON_ITS_WAY("it comes from a supplier outside the network")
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
    session: Session, book: InventoryDatabase | None, pack: gs1_keys.Pack, others: Sequence[RpcClient]
) -> Verdict:
    """Find a pack in the database or its manufacturer's list.

    Raises Refused `supply.not_listed`, `supply.not_made_here`.
    """
    for key in (pack, gs1_keys.in_capitals(pack)):  # a user who typed lower case may have meant upper case
        if isinstance(key, gs1_keys.Pack):
            found = await _in_book(book, key) or await _in_list(session, key, others)
            if found is not None:
                return found
    await require_sound_scanner(session, book, pack, others)
    if await serial_lookup.firm_of(session, pack.gtin) is None:
        raise NOT_MADE_HERE(str(pack))
    raise NOT_LISTED(str(pack))


async def require_sound_scanner(
    session: Session, book: InventoryDatabase | None, key: gs1_keys.Key, others: Sequence[RpcClient] = ()
) -> None:
    """Raise the scanner's fault if an unknown code is a garbled form of a known pack's code."""
    faults = dict(scanner_faults.suspicions(key))
    for pack, fault in faults.items():
        if book is not None and await book.pack(pack):
            raise fault
    if faults and (listed := await serial_lookup.find_any(session, list(faults), others)):
        raise faults[listed[0]]


async def _counted(
    session: Session, book: InventoryDatabase | None, key: gs1_keys.Key, others: Sequence[RpcClient]
) -> Verdict:
    """Find a local lot whose packs have no serial numbers. Raises Refused `supply.no_serial` if there is none."""
    known = [] if book is None or not isinstance(key, gs1_keys.Lot) else await book.lots(key.gtin, key.lot)
    for lot in reversed(known):
        if lot.told == "never" and lot.is_on_ledger:
            return Verdict(key, None, "book", lot.id, None, lot.lot)
    await require_sound_scanner(session, book, key, others)
    if book is not None and isinstance(key, gs1_keys.Lot) and not known:
        for lot in await book.lots(key.gtin):
            if fault := scanner_faults.fault_in(key.lot, lot.lot, "lot number"):
                raise fault
    raise NO_SERIAL(str(key))


async def _in_book(book: InventoryDatabase | None, key: gs1_keys.Pack) -> Verdict | None:
    pack = None if book is None else await book.pack(key)
    if book is None or pack is None:
        return None
    lot = await book.lot(pack.lot)
    if lot is not None and pack.place == UNNUMBERED:
        return Verdict(key, None, "book", b"", pack.place, lot.lot, announced_day=lot.last_day)
    place = COUNTED if lot and lot.told == "sales" else pack.place
    trades = await book.ask(lambda store: of_lot(store, pack.lot, place))
    sender = next((one.partner for one in reversed(trades) if not one.is_mine), None) or None
    return Verdict(key, None, "book", pack.lot, pack.place, lot.lot if lot else "", sender=sender)


async def _in_list(session: Session, key: gs1_keys.Pack, others: Sequence[RpcClient]) -> Verdict | None:
    listed = await serial_lookup.find(session, key, others)
    return None if listed is None else Verdict(key, None, "maker", listed.lot, listed.place)


async def _read(session: Session, lot: bytes, place: int | None) -> CertifiedState:
    """Prefetch the state that the dry run needs in one request, because separate requests would be slow."""
    names = [contract.LOTS.key(lot), identity.IDENTITIES.key(session.identity)]
    if place is not None:
        names.append(packs.CHUNKS.key(lot, (place // packs.CHUNK_PACKS).to_bytes(4, "big")))
    return CertifiedState(session.rpc, dict(zip(names, await session.rpc.states(names), strict=True)))


async def _require_sellable(session: Session, state: CertifiedState, found: Verdict, time_ms: int) -> None:
    """Check that the ledger would let the pack's holder sell it, and that the caller is that holder."""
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
    """Check the scanned expiry and lot number against the manufacturer's record, to detect relabelled packs.

    An earlier release may have recorded a placeholder expiry, so an earlier scanned date is accepted.
    """
    has_expired = scan.expiry is not None and scan.expiry < datetime.fromtimestamp(time_ms / 1000, UTC).date()
    require_label(scan, "" if has_expired else found.number, found.last_day)
    if has_expired:
        raise contract.EXPIRED(f"its code says {scan.expiry}")


def require_label(scan: Scan, lot: str, last_day: date | None) -> None:
    """Raise Refused `supply.not_as_printed`, or the scanner's fault, if a code contradicts the recorded label."""
    if scan.expiry is not None and last_day is not None and scan.expiry > last_day + timedelta(days=1):
        raise NOT_AS_PRINTED(f"its code says {scan.expiry}, but its manufacturer recorded {last_day}")
    if scan.lot and lot and scan.lot != lot:
        raise scanner_faults.fault_in(scan.lot, lot, "lot number") or NOT_AS_PRINTED(
            f"its code says lot {scan.lot}, but its manufacturer recorded {lot}"
        )
