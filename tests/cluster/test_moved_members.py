"""Two of four members move at once, and the network still survives the loss of a third."""

import asyncio
import shutil

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, disclosures
from consilium.client.operations.network import history
from consilium.client.operations.records import durability, records
from consilium.client.wallet import Wallet
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.founded_network import command
from tests.cluster.snapshots_fixtures import held

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

POLL = Retry(first_s=0.1, max_s=1.0, within_s=120.0)
NOTES = [b"first note", b"second note", b"third note"]


async def test_two_members_that_move_at_once_find_each_other(reserved_port):
    async with LocalCluster(4) as cluster:
        ports = {index: reserved_port() for index in (1, 2)}
        for index, port in ports.items():
            await cluster.stop_node(index)
            arguments = ["node", "set", str(cluster.nodes[index].path), f"p2p.port={port}"]
            assert CliRunner().invoke(main.app, arguments).exit_code == 0
        await asyncio.gather(*map(cluster.restart, ports))

        async def knows_the_other():
            return ports[2] in [peer.port for peer in cluster.nodes[1].config().p2p.peers]

        assert await POLL.poll(knows_the_other)
        await cluster.stop_node(0)
        await cluster.commit(1)
        await cluster.wait_level()


async def write_chart(cluster, index):
    """Enrol a patient at a member, and give her some durable records."""
    patient, home = Wallet.create("Ada", "patient"), cluster.session(index)
    await records.enrol(home, "patient", patient)
    patient = await records.open_compartments(
        cluster.session(index, patient), patient, home.identity, lambda _: None
    )
    payloads = [records.Payload(note, HeaderFields("Observation", "o", "text/plain")) for note in NOTES]
    imported = await records.import_records(home, patient.identity, payloads)
    await durability.wait_until_durable(home.rpc, list(imported.records))
    return patient


@pytest.mark.timeout(600)
async def test_a_member_that_loses_its_disk_opens_an_old_chart_although_all_prune_and_two_have_moved(
    reserved_port,
):
    settings = {"storage": {"keep_blocks": 1, "snapshot_every_s": 1}, "custodian": {"repair": True}}
    async with LocalCluster(4, settings=settings) as cluster:
        patient = await write_chart(cluster, 3)
        chart_height = await cluster.height(3)
        await cluster.pass_time(minutes=11)  # Nodes keep the blocks of the last ten minutes.
        await held(cluster, await cluster.height(0))

        async def have_all_pruned():
            statuses = [await client.status() for client in cluster.clients]
            return all(status["storage"].get("lowest_height", 0) > chart_height for status in statuses)

        assert await POLL.poll(have_all_pruned)
        for index in (1, 2):
            await cluster.stop_node(index)
            await command("node", "set", cluster.nodes[index].path, f"p2p.port={reserved_port()}")
        await asyncio.gather(cluster.restart(1), cluster.restart(2))

        folder = cluster.nodes[3].path
        await cluster.kill(3)
        shutil.rmtree(folder / "data")
        await cluster.commit(0, 120.0)
        await command("node", "join", folder, "--genesis", folder / "genesis.json", "--data-lost")
        await cluster.restart(3, 180.0)
        await command("node", "wait-repaired", folder, "--timeout", "180")

        sync_status = (await cluster.clients[3].status())["sync"]
        assert sync_status["base_height"] > chart_height
        assert sync_status["events_base_height"] == 0
        await cluster.wait_level()
        listed_records = await history.records_of(cluster.clients[3], patient.identity)
        assert listed_records == await history.records_of(cluster.clients[0], patient.identity)
        assert len(listed_records) == len(NOTES)

        # Without the one member that nothing has happened to, the rebuilt member must vote and release its part.
        await cluster.stop_node(0)
        await cluster.commit(3, 120.0)
        session = cluster.session(3, patient)
        request = await access.request(session, "PATRQT", record_ids=[line.record for line in listed_records])
        assert sorted(record.payload for record in await access.fetch(session, request)) == NOTES
        assert (await disclosures.consult(session, patient.identity)).lines
