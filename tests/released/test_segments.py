"""A network of release 0.4.0 upgrades host by host, votes for segments, and serves old and new clients."""

import asyncio
import json

import pytest

from consilium import sdk
from consilium.client.operations.network import rules
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.contracts.network.rules import SHARED, Rules, founded
from consilium.contracts.registry import operation
from consilium.contracts.writing.segments import SEGMENTS_VERSION_MIN
from consilium.ingest.importer import open_chart
from consilium.node.membership.genesis import ceremony
from consilium.runtime.retry import Retry
from consilium.testkit.cluster.processes import PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.upgrade_fixtures import forget_empty_sections, node_of
from tests.support.copying import RELEASE_0_4, released, run_released

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(600)]

NODES = range(4)
READER = 3
RECORDS = 20
NOTICE_MS = 25_000


async def test_every_client_reads_the_whole_chart_during_and_after_the_upgrade(monkeypatch, tmp_path):
    monkeypatch.setattr(
        ceremony,
        "first_rules",
        lambda chosen_versions: [operation("rules.found", founded([Rules(SHARED, 7)]))],
    )
    programs, contents = [node_of(released(RELEASE_0_4)) for _ in NODES], []

    def program_of(node):
        forget_empty_sections(node)
        return programs[node.index]

    async with LocalCluster(len(NODES), program=program_of) as cluster:
        author, reader = cluster.session(0), cluster.session(READER)
        ada = await open_chart(
            author,
            cluster.session(0, Wallet.create("Ada", "patient")),
            lambda _: None,
            cluster.clients[:READER],
        )
        await sdk.consent.grant(
            cluster.session(0, ada),
            reader.identity,
            ["TREAT"],
            not_after_ms=await author.tip_ms() + 3_600_000,
        )

        async def write_and_read():
            notes = [f"note {len(contents) + index}".encode() for index in range(RECORDS)]
            header = sdk.records.HeaderFields("Binary", "", "text/plain")
            await sdk.records.import_records(
                author, ada.identity, [sdk.records.Payload(note, header) for note in notes]
            )
            contents.extend(notes)
            await cluster.wait_level()
            chart = await sdk.charts.read_chart(reader, cluster.clients, "TREAT", ada.identity)
            assert [record.payload for record in chart] == contents

        for index in NODES:
            await write_and_read()
            programs[index] = PROGRAM
            await cluster.restart(index)
            await cluster.wait_level()

        from_ms = author.clock_ms + NOTICE_MS
        await asyncio.gather(
            *(rules.switch(cluster.session(index), SHARED, SEGMENTS_VERSION_MIN, from_ms) for index in NODES)
        )
        assert (
            await Retry(max_s=1, within_s=90).poll(
                lambda: rules.shared_version(author), lambda version: version > 7
            )
            == SEGMENTS_VERSION_MIN
        )
        await write_and_read()
        lines = await records_of(reader.rpc, ada.identity)
        assert [line.is_in_segment for line in lines] == [False] * len(NODES) * RECORDS + [True] * RECORDS

        options = (
            "--node",
            str(cluster.nodes[READER].path),
            "--patient",
            ada.identity.hex(),
            "--out",
            str(tmp_path),
            "--json",
        )
        output = json.loads(await run_released(RELEASE_0_4, "records", "read", *options))
        assert len(output["records"]) == len(contents)
