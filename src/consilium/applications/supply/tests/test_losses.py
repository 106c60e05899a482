"""A manufacturer follows the restore's advice after it has lost serial numbers."""

import shutil
from pathlib import Path

import pytest

from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.tests.traders import Trader, code, trade
from consilium.applications.supply.workflows import goods_in
from consilium.applications.supply.workflows.verify import verify
from consilium.database import lost_operations
from consilium.ledger.errors import Refused
from tests.support import lost_work


async def error_code(trader: Trader, text: str) -> str | None:
    error = (await verify(trader.session, trader.book, scanned(text))).against
    return error and error.code


@pytest.mark.integration
async def test_lost_packs_are_not_accused_and_their_numbers_are_not_reused(tmp_path: Path) -> None:
    async with trade(tmp_path) as market:
        care, session = market.care, market.maker.session
        shutil.copytree(tmp_path / "0.sqlite.database", tmp_path / "restored.database")
        await care.pass_time(1_000)
        backup_ms = care.node.executor.store.tip.time_ms
        await market.maker.make(2001, 2002)
        await market.maker.send(market.linden, 2001)
        await market.linden.receive()

        async with InventoryDatabase(tmp_path / "restored") as inventory:
            maker = Trader(session, inventory)
            losses = lost_work.compare(care, inventory.database, session.identity, backup_ms)
            assert {loss["kind"] for loss in losses} == {"lot", "shipment", "page of serial numbers"}
            assert losses[0]["details"].startswith("2 packs, expiry ")
            assert await error_code(maker, code(2002)) == "supply.serials_lost"
            assert (await goods_in.check(session, inventory, code(2002))).verdict == "serials_lost"
            assert await error_code(maker, f"{code(9999)}(17)200101") == "supply.not_listed"

            with pytest.raises(Refused, match="2001"):
                await maker.make(2001, 2002)
            await maker.make(2002)
            assert await error_code(maker, code(2002)) is None
            await maker.send(market.linden, 2002)
            await market.linden.receive()
            for serial in (1001, 2001, 2002):  # A third party finds each pack in the published list.
                assert await error_code(market.harbour, code(serial)) == "supply.not_the_holder"

            lost_operations.dismiss_all(inventory.database)
            assert lost_work.remaining(care, inventory.database) == []
            assert await error_code(maker, code(9999)) == "supply.not_listed"
