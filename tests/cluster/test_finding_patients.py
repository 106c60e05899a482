"""A hospital finds a patient whom it has never seen: two of three institutions make the tag, one is dead, one lies."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from consilium.cli.demo.canaries import find, needles_of
from consilium.client.crypto import group
from consilium.client.crypto.release import Partial
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.node.services.patient_index.api import SignedLookup
from consilium.node.services.patient_index.directory import Directory
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.unit.node.fake_node import FakeNode, served

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

NORTH, SOUTH, WEST, EAST = range(4)
HELD = (NORTH, SOUTH, WEST)


class Liar(FakeNode):
    """Says that it is an institution's node, and answers at random."""

    institution = ""

    def status(self) -> dict[str, Any]:
        return {"institution": self.institution}


class LyingDesk:
    async def part(self, question: SignedLookup, key: bytes, point: bytes) -> Partial:
        return Partial(1, group.multiply_base(group.random_scalar()), bytes(64))

    async def look(self, question: SignedLookup, locator: bytes) -> bytes:
        return bytes(56)


async def test_patient_discovery_finds_a_patient_of_another_institution(tmp_path: Path) -> None:
    async with LocalCluster(nodes=4) as cluster:
        desk = Desk(cluster, tmp_path)
        ada = await desk.person("ada", "patient", NORTH)

        # A local cluster has a key from its beginning; three of its institutions make another.
        names = [cluster.institution(index).identity.hex() for index in HELD]
        members = [part for name in names for part in ("--member", name)]
        for index in HELD:
            deal = ("deal", "--fresh", "--threshold", "2", "--out", desk.file(f"deal-{index}"), *members)
            await desk.run("patients", *deal, "--node", desk.node(index))
        deals = [desk.file(f"deal-{index}") for index in HELD]
        keys = {
            (await desk.run("patients", "install", "--replace", *deals, "--node", desk.node(index)))["key"]
            for index in range(4)  # east has no share, and asks all the same
        }
        assert len(keys) == 1

        typed, other = tmp_path / "typed", tmp_path / "other"
        typed.write_text("us-ssn: 536-22-8143\n")
        other.write_text("US-SSN:536 22 8143")
        at_north = ("--node", desk.node(NORTH), "--patient", ada, "--agreed", "patient")
        await desk.run("patients", "register", *at_north, "--file", str(typed))
        at_east = ("--node", desk.node(EAST), "--file", str(other))
        found = await desk.run("patients", "find", *at_east)
        assert [one["patient"] for one in found["patients"]] == [ada]
        assert found["unanswered"] == []
        folders = [node.path for node in cluster.nodes]
        assert list(find(folders, needles_of([], ["536-22-8143", "536228143"]))) == []
        assert found["verified"] is False

        # The configuration can name the nodes, for everybody at the desk.
        south = cluster.nodes[SOUTH]
        urls = [cluster.nodes[index].url() for index in (NORTH, WEST)]
        config = south.path / "consilium.toml"
        given = f'institutions = ["{urls[0]}", "{urls[1]}"]'
        config.write_text(config.read_text().replace("[patients]\n", f"[patients]\n{given}\n"))
        found = await desk.run("patients", "find", "--node", desk.node(SOUTH), "--file", str(other))
        assert [one["patient"] for one in found["patients"]] == [ada]

        # What ada shows at the desk.
        card = await desk.run("patients", "card", *desk.by("ada", EAST))
        for shown in (card["card"], card["key"]):
            said = await desk.run("patients", "find", shown, "--node", desk.node(EAST))
            assert (said["patient"], said["verified"]) == (ada, True)
        said = await desk.run("patients", "find", ada, "--node", desk.node(EAST))
        assert (said["patient"], said["verified"]) == (ada, False)

        # South lies, west is dead: nobody is found, and it says who failed. With west back, south's lie is harmless.
        liar = Liar(patients=LyingDesk())  # type: ignore[arg-type]
        liar.institution = names[SOUTH]
        async with served(liar) as lying:
            urls = [cluster.nodes[index].url() for index in (NORTH, WEST)]
            asked = [part for url in (lying.url, *urls) for part in ("--institution", url)]
            await cluster.kill(WEST)
            await desk.refused("patients.too_few_parts", "patients", "find", *at_east, *asked)
            await cluster.restart(WEST)
            found = await desk.run("patients", "find", *at_east, *asked)
        assert [one["patient"] for one in found["patients"]] == [ada]
        assert [one["institution"] for one in found["unanswered"]] == [names[SOUTH]]

        # Ada sees who looked, and wants to be found no more.
        seen = await desk.run("patients", "seen", *desk.by("ada", NORTH))
        lines = [line["institution"] for one in seen for line in one["lines"]]
        assert lines == [cluster.institution(index).identity.hex() for index in (EAST, SOUTH, EAST)]
        await desk.run("patients", "withdraw", *desk.by("ada", NORTH))
        assert (await desk.run("patients", "find", *at_east))["patients"] == []

        # An erasure ends it too.
        await desk.run("patients", "register", *at_north, "--file", str(typed))
        ordered = ("--patient", ada, "--basis", "consent-withdrawn")
        await desk.run("erasure", "request", *desk.by("ada", NORTH), *ordered)
        assert (await desk.run("patients", "find", *at_east))["patients"] == []
        directory = Directory(
            open_database(node_config(cluster.nodes[NORTH].path), cluster.institution(NORTH))
        )
        async with asyncio.timeout(30):
            while directory.numbers(bytes.fromhex(ada)):
                await cluster.commit(NORTH)
                await asyncio.sleep(0.5)
