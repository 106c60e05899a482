"""A real node, or `node migrate`, deletes the copy of an erased record that 0.4.0 left in the review queue."""

import asyncio
import json

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import erasure
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.config.backup_status import EARLIER_ERASURES_FILE
from consilium.config.layout import node_config
from consilium.database import open_database
from consilium.ingest.review import items
from consilium.ingest.review.store import ReviewQueue
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.unit.ingest.review.review_store_fixtures import enrol, finding, number, stored_originals

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(240)]

POLL = Retry(first_s=0.25, max_s=0.25, within_s=60)


async def run(*arguments):
    result = await asyncio.to_thread(CliRunner().invoke, app, list(map(str, arguments)))
    assert result.exit_code == 0, result.output
    return " ".join(result.stdout.split())


async def erase_a_record(cluster):
    """Return the ids of a new patient and of her record, once the node has finished erasing that record."""
    hospital, patient = cluster.session(0), Wallet.create("ada", "patient")
    await records.enrol(hospital, "patient", patient)
    owner = cluster.session(0, patient)
    await records.open_compartments(owner, patient, hospital.identity, lambda wallet: None)
    payload = records.Payload(b"{}", HeaderFields("Binary", "1", "x"))
    (record_id,) = (await records.import_records(hospital, patient.identity, [payload])).records
    request, _ = await erasure.request(owner, "objected", record_ids=[record_id])
    arguments = ("erasure", "status", request.erasure.hex(), "--node", cluster.nodes[0].path, "--json")
    await POLL.poll(lambda: run(*arguments), lambda output: json.loads(output)["complete"])
    return patient.identity, record_id


async def test_the_migration_and_the_running_node_each_delete_a_leftover():
    async with LocalCluster(1) as cluster:
        folder = cluster.nodes[0].path
        config = node_config(folder)
        marker_path = config.data_dir / EARLIER_ERASURES_FILE
        patient_id, record_id = await erase_a_record(cluster)
        await cluster.stop_node(0)
        marker_path.unlink(missing_ok=True)
        with open_database(config, cluster.institution(0)) as database:
            enrol(database, patient_id, "1")
            fields = {"kind": items.CORRECTION_REQUEST, "context": {"record": record_id.hex()}}
            ReviewQueue(database).hold(finding(b"1", identifiers=[number("1")], **fields))
            assert "1 row in the store `review`" in await run("node", "migrate", folder)
            assert json.loads(await run("node", "migrate", folder, "--json"))["deleted_rows"] == {}

            ReviewQueue(database).hold(finding(b"2", identifiers=[number("1")], **fields))
            assert len(stored_originals(database)) == 1
            await cluster.restart(0)
            assert await POLL.poll(lambda: asyncio.to_thread(marker_path.exists))
            assert stored_originals(database) == []
