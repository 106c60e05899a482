"""Recall queries: the recalled lots, their holders and responses, and a patient's affected packs.

Recalls reach patients anonymously. Every wallet downloads the same lists of recently recalled lots and compares its
pack receipts with them locally.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Recalled, packs
from consilium.applications.supply.contract.packs import CHUNK_PACKS, CHUNKS, COUNTS, PAGES, Answered, Party
from consilium.applications.supply.model.pack_receipts import PackReceipt
from consilium.client import CertifiedState, Session, registry, slices
from consilium.contracts.api import DAY_MS

MONTHS: Final = 72
"""How many months of recalls every client fetches. A shorter query would reveal when a patient got a pack."""
MONTH_MS: Final = 30 * DAY_MS
SETS_ASIDE: Final = ("held", "suspect")
"""The states of packs that are still on an institution's shelves."""


async def recalled(session: Session) -> dict[bytes, Recalled]:
    """Return the recalls by lot id, oldest first."""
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
    """Recall the lots that share a lot number together, skipping any that are already recalled."""
    known = await session.states(contract.LOTS, lots)
    left = [lot for lot, one in zip(lots, known, strict=True) if one is None or one.recalled is None]
    recalls = [
        registry.operation("supply.recall", contract.Recall(lot, reach, notice)) for lot in left or lots
    ]
    for together in slices(recalls):
        await session.submit(together)


def affected(
    notes: Iterable[PackReceipt], found: Mapping[bytes, Recalled]
) -> list[tuple[PackReceipt, Recalled]]:
    """Return the receipts whose lot or ingredient lot is recalled, each with its recall."""
    return [(note, found[lot]) for note in notes for lot in note.lots if lot in found]


class Holder(NamedTuple):
    """An institution's held and sold packs of a lot, and its response to the recall, if any."""

    who: bytes
    here: int
    """The packs that it has in stock, or has shipped and that are not yet received."""
    sold: int
    answered: Answered | None


class RecallProgress(NamedTuple):
    """The progress of a lot's recall."""

    lot: bytes
    known: contract.Lot
    holders: Sequence[Holder]

    @property
    def silent(self) -> list[Holder]:
        """The holders that have not responded, apart from the institution that issued the recall."""
        by = None if self.known.recalled is None else self.known.recalled.by
        return [one for one in self.holders if one.answered is None and one.who != by]


async def standing(session: Session, lot: bytes) -> RecallProgress:
    """Return who holds or sold packs of a lot, and who has responded to its recall.

    Raises Refused `supply.unknown`.
    """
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
    return RecallProgress(
        lot, known, [Holder(who, here[who], sold[who], answers.get(who)) for who in everybody]
    )


async def _counted(session: Session, lot: bytes, known: contract.Lot) -> Counter[Party]:
    """Return the number of a lot's packs that each party holds."""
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
    """Return certified state with these entries prefetched, because fetching them one by one would be slow."""
    return CertifiedState(session.rpc, dict(zip(names, await session.rpc.states(names), strict=True)))


def _undated(party: Party) -> Party:
    """Drop the day of sale, so that a seller counts as one party."""
    return Party(party.who, party.state)
