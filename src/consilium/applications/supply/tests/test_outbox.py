"""The local stock agrees with the ledger, even if the outcome of a transaction was unknown at first."""

from __future__ import annotations

from consilium.applications.supply.tests.market import MAKER, key, made, packs, trade
from consilium.applications.supply.workflows import capture
from consilium.testkit.memory.network import code_of
from tests.unit.client.faults import fail_over


async def test_committed_stock_is_not_undone_after_a_failover(tmp_path):
    async with trade(tmp_path) as here:
        fail_over(here.care, "mempool.full")
        assert await code_of(here.record(MAKER, made(0, packs(1, 3)))) == "mempool.full"
        await capture.finish(here.sessions[MAKER], here.books[MAKER])
        assert [lot.made for lot in await here.books[MAKER].lots(key(1).gtin)] == [3]
