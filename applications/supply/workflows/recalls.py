"""Recalls: which lots, who has packs of them, who has answered; and whether one's own notes are among them.

A recall reaches people without anybody knowing who they are: every wallet reads the same lists, of all lots that were
recalled in the last years, and compares its notes with them by itself.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Recalled, packs
from consilium.applications.supply.contract.packs import CHUNK_PACKS, CHUNKS, COUNTS, PAGES, Answered, Party
from consilium.applications.supply.model.pack_receipts import Note
from consilium.client import CertifiedState, Session, registry, slices
from consilium.contracts.api import DAY_MS

MONTHS: Final = 72
"""So far back recalls are looked up, by everybody alike: who asked for less would say when they got something."""
MONTH_MS: Final = 30 * DAY_MS
SETS_ASIDE: Final = ("held", "suspect")
"""States of packs that somebody still has on the shelf."""


async def recalled(session: Session) -> dict[bytes, Recalled]:
    """The lots that are recalled, the latest last."""
    now_ms = await session.tip_ms()
    months = [contract.month_key(max(0, now_ms - ago * MONTH_MS)) for ago in reversed(range(MONTHS))]
    lists = await session.states(contract.RECALLS, list(dict.fromkeys(months)))
    lots = [lot for one in lists if one is not None for lot in one.lots]
    known = await session.states(contract.LOTS, lots)
    return {
        lot: one.recalled
        for lot, one in zip(lots, known, strict=True)
        if one is not None and one.recalled is not None
    }


async def recall_all(
    session: Session, lots: Sequence[bytes], reach: contract.Reach, notice: bytes | None = None
) -> None:
    """Recall lots that bear one number, together. What is recalled already is no obstacle to the others."""
    known = await session.states(contract.LOTS, lots)
    left = [lot for lot, one in zip(lots, known, strict=True) if one is None or one.recalled is None]
    recalls = [
        registry.operation("supply.recall", contract.Recall(lot, reach, notice)) for lot in left or lots
    ]
    for together in slices(recalls):
        await session.submit(together)


def affected(notes: Iterable[Note], found: Mapping[bytes, Recalled]) -> list[tuple[Note, Recalled]]:
    """The notes of packs that are recalled, or made of something that is."""
    return [(note, found[lot]) for note in notes for lot in note.lots if lot in found]


class Holder(NamedTuple):
    """What an institution has, or had, of a lot; and what it said, if it did."""

    who: bytes
    here: int
    """On its shelf, or sent and not received yet."""
    sold: int
    answered: Answered | None


class Standing(NamedTuple):
    """How far the recall of a lot has come."""

    lot: bytes
    known: contract.Lot
    holders: Sequence[Holder]

    @property
    def silent(self) -> list[Holder]:
        """Those that have not answered; who recalled it need not."""
        by = None if self.known.recalled is None else self.known.recalled.by
        return [one for one in self.holders if one.answered is None and one.who != by]


async def standing(session: Session, lot: bytes) -> Standing:
    """Who has packs of a lot, who sold some, and who has answered its recall. Raises Refused `supply.unknown`."""
    known = await session.state(contract.LOTS, lot)
    if known is None:
        raise contract.UNKNOWN(lot.hex())
    counted = await _counted(session, lot, known)
    shipments = [party.who for party in counted if party.state == "sent"]
    senders = dict(zip(shipments, await session.states(contract.SHIPMENTS, shipments), strict=True))
    here: Counter[bytes] = Counter()
    sold: Counter[bytes] = Counter()
    for party, count in counted.items():
        if party.state == "sent":
            shipment = senders[party.who]
            if shipment is not None:
                here[shipment.sender] += count
        elif party.state in SETS_ASIDE:
            here[party.who] += count
        elif party.state == "sold":
            sold[party.who] += count
    answers = await _answers(session, lot)
    everybody = sorted({*here, *sold, *answers})
    return Standing(lot, known, [Holder(who, here[who], sold[who], answers.get(who)) for who in everybody])


async def _counted(session: Session, lot: bytes, known: contract.Lot) -> Counter[Party]:
    """How many packs each party has."""
    if known.told == "packs":
        numbers = range(known.cleared // CHUNK_PACKS, -(-known.made // CHUNK_PACKS))
        state = await _read(session, [CHUNKS.key(lot, number.to_bytes(4, "big")) for number in numbers])
        every = await state.judge(lambda reader: [packs.parties(reader, lot, number) for number in numbers])
        return Counter(_undated(party) for chunk in every for party in chunk)
    state = await _read(session, [COUNTS.key(lot, bytes((page,))) for page in range(PAGES)])
    pages = await state.judge(lambda reader: [packs.holdings(reader, lot, page) for page in range(PAGES)])
    found: Counter[Party] = Counter()
    for one in (one for page in pages for one in page):
        found[_undated(one.party)] += one.count
    return found


async def _answers(session: Session, lot: bytes) -> dict[bytes, Answered]:
    state = await _read(session, [packs.ANSWERS.key(lot, bytes((page,))) for page in range(PAGES)])
    pages = await state.judge(lambda reader: [packs.answers(reader, lot, page) for page in range(PAGES)])
    return {one.who: one for page in pages for one in page}


async def _read(session: Session, names: Sequence[bytes]) -> CertifiedState:
    """State in which these entries are there already: asked for one by one they would take long."""
    return CertifiedState(session.rpc, dict(zip(names, await session.rpc.states(names), strict=True)))


def _undated(party: Party) -> Party:
    """One who sold on several days is one."""
    return Party(party.who, party.state)
