"""A month passes on a network of real processes."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

DAY_MS = 86_400_000
BEGINS_MS = 1_646_092_800_000
"""1 March 2022: what is tried may have dates that are long past."""


async def test_advancing_the_test_clock_affects_every_node_and_session(tmp_path: Path) -> None:
    async with LocalCluster(nodes=4, observers=1, begins_ms=BEGINS_MS) as cluster:
        began_ahead_ms = (await cluster.clients[0].status())["clock_ahead_ms"]
        author, reader = cluster.session(0), cluster.session(1)
        ada = Wallet.create("Ada", "patient")
        patient = cluster.session(0, ada)
        await sdk.recording.enrol(author, "patient", ada)
        await sdk.recording.open_compartments(patient, ada, author.identity, lambda wallet: None)
        fields = sdk.recording.HeaderFields("Observation", "1", "application/fhir+json")
        payload = sdk.recording.Payload(b'{"resourceType": "Observation"}', fields)
        imported = await sdk.recording.import_records(author, ada.identity, [payload])
        began_ms = patient.clock_ms
        assert BEGINS_MS <= began_ms < BEGINS_MS + DAY_MS
        await sdk.consenting.grant(
            patient, reader.identity, ["TREAT"], not_before_ms=began_ms, not_after_ms=began_ms + 20 * DAY_MS
        )
        asked = await sdk.reading.request(reader, "TREAT", record_ids=imported.records)
        (opened,) = await sdk.reading.fetch(reader, asked, cluster.clients[0])
        assert opened.payload == payload.raw
        await cluster.stop_node(3)

        now_ms = await cluster.pass_time(days=30)

        assert now_ms >= began_ms + 30 * DAY_MS
        assert patient.clock_ms >= now_ms
        assert not (await sdk.reading.request(reader, "TREAT", record_ids=imported.records)).allowed
        # Whoever was away, and whoever is new, is where the others are; the chain goes on with their votes.
        await cluster.restart(3)
        observer = await cluster.join_observer()
        await cluster.stop_node(0)
        committed = await cluster.commit(3)
        await cluster.wait_height(committed.height, nodes=[1, 2, 3, observer])
        for index in (1, 2, 3, observer):
            status = await cluster.clients[index].status()
            assert (status["clock_ahead_ms"], status["healthy"]) == (began_ahead_ms + 30 * DAY_MS, True)
            assert now_ms <= status["tip_time_ms"] <= author.clock_ms
        # Commands follow the clock, and put it forward: eight hours from now are not over.
        desk = Desk(cluster, tmp_path)
        moved = await desk.run("cluster", "clock", str(cluster.folder), "--forward", "1w")
        assert moved["ahead_ms"] == began_ahead_ms + 37 * DAY_MS
        assert author.clock_ms >= moved["now_ms"] >= now_ms + 7 * DAY_MS
        lee = await desk.person("lee", "practitioner", 1)
        shift = ("--practitioner", lee, "--until", "8h", "--out", desk.file("shift.wallet"))
        await desk.run("sessions", "begin", "--node", desk.node(1), *shift)
