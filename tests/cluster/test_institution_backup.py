"""A running institution backs up to a bucket, erases two patients, loses everything and is restored."""

import asyncio
import re
import shutil

import aiohttp
import pytest

from consilium.client.operations.charts import erasure
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.database import open_database
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.backup_fixtures import consilium
from tests.cluster.erasure_buckets_fixtures import (
    BUCKET,
    KEY,
    SECRET,
    Store,
    endpoint,  # noqa: F401 (a fixture)
)
from tests.cluster.erasure_fixtures import LARGE, SMALL, holds, never_served_until_gone, record, until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


async def succeeds(*arguments):
    status, value = await consilium("backup", *map(str, arguments))
    assert status == 0, value
    return value


async def backup_age_s(cluster):
    async with aiohttp.ClientSession() as client, client.get(f"{cluster.nodes[0].url()}/metrics") as response:
        found = re.search(r"^consilium_backup_age_seconds (\S+)", await response.text(), re.MULTILINE)
    return found and float(found[1])


async def test_restoring_a_backup_reapplies_later_erasures(endpoint, tmp_path):  # noqa: F811
    store = await asyncio.to_thread(Store, endpoint)
    recovery_key = tmp_path / "recovery.key"
    url, reach = f"s3://{BUCKET}/west", [f"backup.endpoint={endpoint}", f"backup.access_key_id={KEY}"]
    async with LocalCluster(nodes=3) as cluster:
        folder = cluster.nodes[0].path
        for secret in (folder / "backup.secret", tmp_path / "secret"):
            secret.touch(0o600)
            secret.write_text(SECRET)

        async def erase(chart):
            owner = cluster.session(1, chart.patient)
            return (await erasure.request(owner, "consent-withdrawn"))[0].erasure

        def has_key(chart):
            with open_database(cluster.nodes[0].config(), cluster.institution(0)) as database:
                return database.keys.of_patient(database.patient_ref(chart.patient.identity)) is not None

        async def loses_key(chart):
            await until(lambda: asyncio.to_thread(lambda: not has_key(chart)))

        kept = await record(cluster, "kept", [(LARGE, GENERAL)])
        early = await record(cluster, "erased before the loss", [(SMALL, GENERAL), (SMALL, HIV)])
        late = await record(cluster, "erased during the outage", [(SMALL, GENERAL)])
        for digest in (*kept.digests, *early.digests, *late.digests):
            await until(lambda digest=digest: holds(cluster, 0, digest))

        assert await backup_age_s(cluster) is None
        assert (await consilium("node", "set", str(folder), *reach))[0] == 0
        await succeeds("init", folder, "--to", url, "--recovery-key", recovery_key)
        first = await succeeds(
            "create", cluster.nodes[0].url(), "--node-token", folder / "rpc.token", "--verify"
        )
        assert (first["intact"], first["problems"]) == ([1], [])
        assert first["bytes_written"] > LARGE * 0.9
        assert await backup_age_s(cluster) < 600

        await erase(early)
        await loses_key(early)
        assert (await succeeds("status", folder))["erasures_waiting"] == 1
        second = await succeeds("create", folder)
        assert second["bytes_written"] < LARGE / 2
        assert (await succeeds("status", folder))["erasures_waiting"] == 0
        versions = await asyncio.to_thread(store.versions)
        assert [name for name, _, _ in versions if name.startswith("west/keys/0")] == [
            "west/keys/00000002-000000",
            "west/keys/00000002-000000-spare",
        ]

        await cluster.kill(0)
        shutil.rmtree(folder)
        await erase(late)
        settings = [
            word for one in (*reach, f"backup.secret_file={tmp_path / 'secret'}") for word in ("--set", one)
        ]
        report = await succeeds(
            "restore", folder, "--from", url, "--recovery-key", recovery_key, "--backup", 1, *settings
        )
        assert report["erased"]["envelopes"] == 2
        assert report["erased"]["key_shares"] > 0
        assert has_key(late)
        await cluster.restart(0)
        await never_served_until_gone(cluster, 0, [*early.digests, *late.digests])
        await loses_key(late)
        assert await cluster.clients[0].get_envelope(kept.digests[0]) == kept.envelopes[0]

        # Only the database is lost this time. The chain is past the erasure, and the backup is from before it.
        # The journal may know of the erasure by now, so the restore ignores it and leaves the work to the node.
        await cluster.stop_node(0)
        shutil.rmtree(folder / "database")
        await succeeds(
            "restore", folder, "--only", "database", "--no-journal", "--recovery-key", recovery_key
        )
        assert has_key(late)
        await cluster.restart(0)
        await loses_key(late)

        pack = next(name for name, _, raw in versions if name.startswith("west/packs/") and raw)
        await asyncio.to_thread(store.put, pack, b"damaged")
        status, verified = await consilium("backup", "verify", str(folder))
        assert (status, len(verified["problems"])) == (1, 1)
    await asyncio.to_thread(store.bucket.close)
