"""Two pharmacies sell the same serial number in the same second, on real nodes: one does."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path

import pytest

from consilium.applications.supply import client, contract
from consilium.applications.supply.contract import Goods
from consilium.applications.supply.contract.packs import Span
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

PREFIX = "9521001"
PACKS = 6


@pytest.mark.extended
async def test_only_one_of_two_concurrent_sales_of_a_pack_succeeds(tmp_path: Path) -> None:
    """Wholesalers count the packs of this lot, so both pharmacies have some, and either could have this one."""
    async with LocalCluster(4, tmp_path / "town") as cluster:
        maker, first, second, issuer = (cluster.session(number) for number in range(4))
        await client.accredit(issuer, PREFIX, maker.identity, issuer.clock_ms + 1_000 * DAY_MS)
        lot, until_ms = client.new_id(), (issuer.clock_ms // DAY_MS + 100) * DAY_MS
        await client.make(maker, contract.Make(lot, 0, 2 * PACKS, "sales", until_ms, PREFIX, []))
        for pharmacy in (first, second):
            shipment, some = client.new_id(), [Goods(lot, PACKS, [])]
            await client.send(maker, contract.Send(shipment, pharmacy.identity, False, some, None))
            await client.receive(pharmacy, shipment, some)

        async def sell(place: int, who: int) -> str:
            try:
                await client.sell((first, second)[who], [Goods(lot, 1, [Span(place, 1)])])
            except Refused as refusal:
                return refusal.code
            return "sold"

        said = await asyncio.gather(*(sell(place, who) for place in range(PACKS) for who in (0, 1)))
        pairs = [Counter(said[at : at + 2]) for at in range(0, len(said), 2)]
        assert pairs == [{"sold": 1, "supply.sold_already": 1}] * PACKS
