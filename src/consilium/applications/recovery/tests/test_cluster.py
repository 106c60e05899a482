"""Recovery as people type it, on a new cluster."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path

import pytest

from consilium.contracts.kernel.settings import Settings
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import WARD, Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

(VETO_PERIOD,) = (name for name in Settings.__struct_fields__ if name.endswith("_wait_ms"))
AT_ONCE = {VETO_PERIOD: 1}
"""Nobody waits for a veto."""


async def test_guardians_give_a_patient_a_new_key(tmp_path: Path) -> None:
    async with LocalCluster(3, decided=AT_ONCE) as cluster:
        desk = Desk(cluster, tmp_path)
        run, node = desk.run, desk.node(WARD)
        ada, bob, eve = [await desk.person(name, "patient", WARD) for name in ("ada", "bob", "eve")]
        new_year = f"{datetime.now(UTC).year + 1}-12-31"  # its end is the beginning of a quarter
        for guardian in (bob, eve):
            appointed = ("--capacity", "guardian", "--until", new_year, guardian)
            await run("representation", "appoint", *desk.by("ada"), *appointed)
        # Ada lost her phone. Her guardians give her another key; the first try she vetoes.
        for name, vetoed in (("thief", True), ("fresh", False)):
            await run("keys", "create", "--out", desk.file(f"{name}.wallet"), "--role", "patient")
            offer = desk.file(f"{name}.offer")
            whose = ("--patient", ada)
            await run("recovery", "offer", *desk.by(name), *whose, "--out", offer)
            key = (await run("recovery", "propose", offer, *desk.by("bob")))["key"]
            await run("recovery", "approve", key, *desk.by("eve"), *whose)
            (open_,) = await run("recovery", "list", "--node", node, *whose)
            assert (open_["key"], open_["approved_by"]) == (key, [bob, eve])
            if vetoed:
                await run("recovery", "veto", key, *desk.by("ada"))
                continue
            await desk.refused(
                "recovery.too_few_approvals", "recovery", "complete", key, *desk.by("bob"), *whose
            )
            await run("recovery", "approve", key, "--node", node, *whose)
            await run("recovery", "complete", key, *desk.by("bob"), *whose)
        prefer = ("preferences", "set", "--emergency-deny")
        await desk.refused("identity.key_not_authorised", *prefer, *desk.by("ada"))
        assert (await run(*prefer, *desk.by("fresh"), "--as", ada))["emergency_deny"] is True

        # Ada confirms one guardian and ends the other's appointment. Then she loses a device, and removes it herself.
        as_ada = (*desk.by("fresh"), "--as", ada)
        assert [grant["id"] for grant in await run("keys", "suspended", *as_ada)] == [bob, eve]
        await run("keys", "confirm", bob, *as_ada)
        await run("keys", "discard", eve, *as_ada)
        await run("keys", "remove-device", *as_ada, "--out", desk.file("third.wallet"))
        await desk.refused("identity.key_not_authorised", *prefer, *as_ada)
        (grant,) = await run("keys", "suspended", *desk.by("third"), "--as", ada)
        assert (grant["id"], grant["kind"]) == (bob, "guardian")
