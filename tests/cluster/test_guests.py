"""A patient shares by a link with somebody whom no member enrolled, sees what they read, and ends it: as commands."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.client.rpc.private_data_calls import TRIES_MAX
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.desk import WARD, Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(200)]

OTHER = 1


async def test_a_share_link_can_be_created_opened_locked_and_ended(tmp_path: Path) -> None:
    async with LocalCluster(3) as cluster:
        desk = Desk(cluster, tmp_path)
        (tmp_path / "ada.json").write_bytes(generate_bundle(11))
        await desk.run("keys", "create", "--out", desk.file("ada.wallet"), "--role", "patient")
        (imported,) = await desk.run(
            *("records", "import", desk.file("ada.json"), "--node", desk.node(WARD)),
            *("--patient-wallet", desk.file("ada.wallet"), "--custodian", str(cluster.folder)),
        )
        made = await desk.run("guest", "invite", "Dr Miller", *desk.by("ada"), "--for", "7d")

        def opening(passcode: str, out: str = "chart") -> tuple[str, ...]:
            (tmp_path / "passcode").write_text(passcode)
            told = ("--passcode-file", desk.file("passcode"), "--out", desk.file(out))
            return ("guest", "open", made["link"], "--node", desk.node(OTHER), *told)

        right = made["passcode"]
        wrong = [f"{(int(right) + number) % 10**6:06}" for number in range(1, TRIES_MAX + 1)]
        await desk.refused("letters.wrong_answer", *opening(wrong[0]))
        read = await desk.run(*opening(f"{right[:3]} {right[3:]}"))
        assert 0 < len(read["records"]) <= len(imported["records"])
        assert read["denied"] == 0

        log = await desk.run("access", "log", "--node", desk.node(WARD), "--patient", imported["patient"])
        seen = [line for line in log if line["reader"] == made["guest"]]
        assert {(line["allow"], line["purpose"]) for line in seen} == {(True, "PATRQT")}
        (link,) = await desk.run("guest", "list", *desk.by("ada", OTHER))
        assert (link["label"], link["state"], link["passcode"]) == ("Dr Miller", "active", right)
        assert link["readings"] == len(seen)

        # Whoever has the link alone has a few tries, and then nobody has any.
        for passcode in wrong[1:-1]:
            await desk.refused("letters.wrong_answer", *opening(passcode))
        await desk.refused("letters.locked", *opening(wrong[-1]))
        await desk.refused("letters.locked", *opening(right))

        await desk.run("guest", "dismiss", made["guest"], *desk.by("ada"))
        await desk.refused("guest.over", *opening(right))
        (link,) = await desk.run("guest", "list", *desk.by("ada"))
        assert (link["label"], link["state"]) == ("Dr Miller", "ended")
