"""A patient finds out whether a pack is genuine, and whether it was recalled."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.applications.supply import client
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.tests.traders import GTIN, PREFIX, Trader, code
from consilium.contracts.kernel.calendar import DAY_MS
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

ISSUER = 1


async def test_a_patient_scans_a_pack(two_nodes: Any, visitor: Visitor, tmp_path: Path) -> None:
    page = visitor.page
    async with (
        InventoryDatabase(tmp_path / "maker.sqlite") as mine,
        InventoryDatabase(tmp_path / "pharmacy.sqlite") as theirs,
    ):
        maker, pharmacy = (
            Trader(two_nodes.session(place), book) for place, book in enumerate((mine, theirs))
        )
        end_ms = maker.session.clock_ms + 400 * DAY_MS
        done = await client.accredit(two_nodes.session(ISSUER), PREFIX, maker.session.identity, end_ms)
        await maker.session.rpc.wait(done.id, certified=True)
        await maker.make(1001, 1002, "AB7")
        await maker.send(pharmacy, 1001, 1002, "AB7")
        await pharmacy.receive()
        await pharmacy.sell(1001)

        async def ask(text: str, says: str) -> None:
            await page.get_by_label("The code on the pack").fill(text)
            await page.get_by_role("button", name="Find out").click()
            await page.get_by_text(says).wait_for()

        await visitor.log_in(two_nodes, two_nodes.patient.wallet, "packs")
        await ask(code(1001), "handed it out by")
        await visitor.look("packs")
        await ask(f"https://id.gs1.org/01/{GTIN}/21/1002", "has not handed it out yet")
        await ask(code(9999), "Its maker does not know this pack")
        await ask(code("ab7"), "Turn off Caps Lock")
        await ask("(01)04150123456782(21)1", "Its manufacturer is not in this network")
        await ask(GTIN, "no serial number")
        (lot,) = await mine.lots(GTIN)
        done = await client.recall(maker.session, lot.id, "patients")
        await maker.session.rpc.wait(done.id, certified=True)
        await ask(f"01{GTIN}211001\x1d10LA26", "It was recalled on")
        await visitor.look("packs-recalled")
