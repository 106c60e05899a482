"""Recall queries: the recalled lots, their holders and responses, and a patient's affected packs.

Recalls reach patients anonymously. Every wallet downloads the same lists of recently recalled lots and compares its
pack receipts with them locally.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Recalled, packs, version_3
from consilium.applications.supply.contract.packs import CHUNK_PACKS, CHUNKS, COUNTS, PAGES, Answered, Party
from consilium.applications.supply.model.pack_receipts import PackReceipt
from consilium.client import CertifiedState, Session, registry, slices
from consilium.contracts.api import DAY_MS

MONTHS: Final = 72
"""How many months of recalls every client fetches. A shorter query would reveal when a patient got a pack."""
MONTH_MS: Final = 30 * DAY_MS
ON_SHELF_STATES: Final = ("held", "suspect")
"""The states of packs that are still on an institution's shelves."""


async def recalled(session: Session) -> dict[bytes, Recalled]:
    """Return the recalls by lot id, oldest first."""
    now_ms = await session.tip_ms()
    month_keys = [
        contract.month_key(max(0, now_ms - months_ago * MONTH_MS)) for months_ago in reversed(range(MONTHS))
    ]
    month_keys = list(dict.fromkeys(month_keys))
    monthly_lists = await session.states(contract.RECALLS, month_keys)
    own_list_keys = [
        month + institution
        for month, recallers in zip(
            month_keys, await session.states(version_3.RECALLERS, month_keys), strict=True
        )
        if recallers is not None
        for institution in recallers.institutions
    ]
    if own_list_keys:
        monthly_lists += await session.states(version_3.OWN_RECALLS, own_list_keys)
    lot_ids = [
        lot_id for monthly_list in monthly_lists if monthly_list is not None for lot_id in monthly_list.lots
    ]
    ledger_lots = await session.states(contract.LOTS, lot_ids)
    recalls_by_lot = {
        lot_id: ledger_lot.recalled
        for lot_id, ledger_lot in zip(lot_ids, ledger_lots, strict=True)
        if ledger_lot is not None and ledger_lot.recalled is not None
    }
    return dict(sorted(recalls_by_lot.items(), key=lambda item: item[1].since_ms))


async def recall_all(
    session: Session, lot_ids: Sequence[bytes], reach: contract.Reach, notice: bytes | None = None
) -> None:
    """Recall the lots that share a lot number together, skipping any that are already recalled."""
    ledger_lots = await session.states(contract.LOTS, lot_ids)
    unrecalled_ids = [
        lot_id
        for lot_id, ledger_lot in zip(lot_ids, ledger_lots, strict=True)
        if ledger_lot is None or ledger_lot.recalled is None
    ]
    recalls = [
        registry.operation("supply.recall", contract.Recall(lot_id, reach, notice))
        for lot_id in unrecalled_ids or lot_ids
    ]
    for batch in slices(recalls):
        await session.submit(batch)


def affected(
    receipts: Iterable[PackReceipt], recalls_by_lot: Mapping[bytes, Recalled]
) -> list[tuple[PackReceipt, Recalled]]:
    """Return the receipts whose lot or ingredient lot is recalled, each with its recall."""
    return [
        (receipt, recalls_by_lot[lot_id])
        for receipt in receipts
        for lot_id in receipt.lots
        if lot_id in recalls_by_lot
    ]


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
        issuer = None if self.known.recalled is None else self.known.recalled.by
        return [holder for holder in self.holders if holder.answered is None and holder.who != issuer]


async def recall_progress(session: Session, lot_id: bytes) -> RecallProgress:
    """Return who holds or sold packs of a lot, and who has responded to its recall.

    Raises Refused `supply.unknown`.
    """
    ledger_lot = await session.state(contract.LOTS, lot_id)
    if ledger_lot is None:
        raise contract.UNKNOWN(lot_id.hex())
    counts_by_party = await _counts_by_party(session, lot_id, ledger_lot)
    shipment_ids = [party.who for party in counts_by_party if party.state == "sent"]
    shipments_by_id = dict(
        zip(shipment_ids, await session.states(contract.SHIPMENTS, shipment_ids), strict=True)
    )
    held_counts: Counter[bytes] = Counter()
    sold_counts: Counter[bytes] = Counter()
    for party, count in counts_by_party.items():
        if party.state == "sent":
            shipment = shipments_by_id[party.who]
            if shipment is not None:
                held_counts[shipment.sender] += count
        elif party.state in ON_SHELF_STATES:
            held_counts[party.who] += count
        elif party.state == "sold":
            sold_counts[party.who] += count
    responses = await _load_responses(session, lot_id)
    institutions = sorted({*held_counts, *sold_counts, *responses})
    return RecallProgress(
        lot_id,
        ledger_lot,
        [
            Holder(
                institution, held_counts[institution], sold_counts[institution], responses.get(institution)
            )
            for institution in institutions
        ],
    )


async def _counts_by_party(session: Session, lot_id: bytes, ledger_lot: contract.Lot) -> Counter[Party]:
    """Return the number of a lot's packs that each party holds."""
    if ledger_lot.told == "packs":
        chunk_numbers = range(ledger_lot.cleared // CHUNK_PACKS, -(-ledger_lot.made // CHUNK_PACKS))
        state = await _prefetch_state(
            session, [CHUNKS.key(lot_id, chunk_number.to_bytes(4, "big")) for chunk_number in chunk_numbers]
        )
        chunks = await state.judge(
            lambda reader: [packs.parties(reader, lot_id, chunk_number) for chunk_number in chunk_numbers]
        )
        return Counter(_undated(party) for chunk in chunks for party in chunk)
    state = await _prefetch_state(session, [COUNTS.key(lot_id, bytes((page,))) for page in range(PAGES)])
    pages = await state.judge(lambda reader: [packs.holdings(reader, lot_id, page) for page in range(PAGES)])
    counts: Counter[Party] = Counter()
    for holding in (holding for page in pages for holding in page):
        counts[_undated(holding.party)] += holding.count
    return counts


async def _load_responses(session: Session, lot_id: bytes) -> dict[bytes, Answered]:
    state = await _prefetch_state(
        session, [packs.ANSWERS.key(lot_id, bytes((page,))) for page in range(PAGES)]
    )
    pages = await state.judge(lambda reader: [packs.answers(reader, lot_id, page) for page in range(PAGES)])
    return {response.who: response for page in pages for response in page}


async def _prefetch_state(session: Session, state_keys: Sequence[bytes]) -> CertifiedState:
    """Return certified state with these entries prefetched, because fetching them one by one would be slow."""
    return CertifiedState(
        session.rpc, dict(zip(state_keys, await session.rpc.states(state_keys), strict=True))
    )


def _undated(party: Party) -> Party:
    """Return a holder of packs without the day of sale, so that all sales by one seller are counted together."""
    return Party(party.who, party.state)
