"""A recall reaches all that bears the number, and is told to whoever has the lot, when it comes."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consilium.applications.supply import client, contract
from consilium.applications.supply.model.events import Commissioning, VoidShipping
from consilium.applications.supply.tests.traders import GTIN, LOT, code, trade
from consilium.applications.supply.workflows import inventory, recalls
from consilium.client import events
from consilium.client.session import RefusedByLedger
from consilium.ledger.errors import Refused


async def test_a_watching_pharmacy_is_notified_of_a_new_recall(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        (lot,) = await there.maker.book.lots(GTIN)

        async def subscribe(after: Any, kinds: list[str], subject: None) -> AsyncIterator[Any]:
            await client.recall(there.maker.session, lot.id, "pharmacies")
            for event in await there.care.rpc.events(after, 100, kinds):
                yield event

        there.care.rpc.subscribe = subscribe  # type: ignore[attr-defined]
        told = inventory.watch_recalls(there.linden.session, there.linden.book)
        (found,) = await anext(told)
        assert (found.row.lot.lot, found.row.packs["held"], found.recalled.reach) == (LOT, 2, "pharmacies")
        await told.aclose()  # type: ignore[attr-defined]


async def test_clients_find_the_recalls_that_did_not_fit_into_the_shared_list(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(contract, "RECALLS_OF_MAKERS_MAX", 1)
    monkeypatch.setattr(contract, "RECALLS_MAX", 1)
    async with trade(tmp_path) as there:
        maker = there.maker
        await maker.record(Commissioning, f"(01){GTIN}(10){LOT}", count=5, lot=LOT, last_day=maker.day(400))
        lot_ids = [lot.id for lot in await maker.book.lots(GTIN, LOT)]
        for lot_id in lot_ids:
            await client.recall(maker.session, lot_id, "patients")
        month = contract.month_key(await maker.session.tip_ms())
        assert (await maker.session.state(contract.RECALLS, month)).lots == lot_ids[:1]
        assert list(await recalls.recalled(maker.session)) == lot_ids


async def test_recall_all_completes_a_partial_recall_of_several_lots(tmp_path: Path) -> None:
    """One number may stand for several lots: packs with serial numbers, and others."""
    async with trade(tmp_path) as there:
        maker = there.maker
        await maker.record(Commissioning, f"(01){GTIN}(10){LOT}", count=5, lot=LOT, last_day=maker.day(400))
        lots = [one.id for one in await maker.book.lots(GTIN, LOT)]
        assert len(lots) == 2
        await client.recall(maker.session, lots[0], "patients")
        await recalls.recall_all(maker.session, lots, "patients")
        assert set(await recalls.recalled(maker.session)) == set(lots)
        with pytest.raises(RefusedByLedger, match=r"supply\.recalled"):
            await recalls.recall_all(maker.session, lots, "patients")


async def test_a_cancelled_pack_does_not_block_receiving_the_rest_of_a_shipment(tmp_path: Path) -> None:
    async with trade(tmp_path) as there:
        maker, harbour = there.maker, there.harbour
        await maker.make(2001, 2002)
        await maker.send(harbour, 2001, 2002)
        (coming,) = await inventory.incoming_shipments(harbour.session, harbour.book)
        assert coming.packs == 2
        await maker.record(VoidShipping, code(2001))
        await harbour.receive()
        await maker.send(harbour, 2001)
        await inventory.incoming_shipments(harbour.session, harbour.book)
        await maker.record(VoidShipping, code(2001))
        assert not inventory.all_of(await inventory.incoming_shipments(harbour.session, harbour.book))
        (row,) = await inventory.rows(harbour.book)
        assert row.packs == {"held": 1}


async def test_a_node_that_is_behind_does_not_cancel_incoming_goods(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(events, "IDLE_BLOCKS_MAX", -1)  # The bookmark then lies between two blocks.
    async with trade(tmp_path) as there:
        maker, harbour = there.maker, there.harbour
        await maker.make(2001, 2002)
        earlier_height = await harbour.session.rpc.certified_height()
        await maker.send(harbour, 2001, 2002)
        await inventory.incoming_shipments(harbour.session, harbour.book)

        async def certified_height(at_least: int = 0) -> int:
            if at_least > earlier_height:
                raise Refused("rpc.behind")
            return earlier_height

        with monkeypatch.context() as patched:
            patched.setattr(harbour.session.rpc, "certified_height", certified_height)
            patched.setattr(harbour.session, "states", AsyncMock(return_value=[None]))
            with pytest.raises(Refused, match=r"rpc\.behind"):
                await inventory.incoming_shipments(harbour.session, harbour.book)
        (coming,) = await inventory.incoming_shipments(harbour.session, harbour.book)
        assert coming.packs == 2
