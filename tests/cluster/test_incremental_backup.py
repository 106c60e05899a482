"""A running node's backup reads only what changed, unless it is the first since a start or `--verify` is given."""

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.backup_fixtures import consilium

pytestmark = [pytest.mark.cluster, pytest.mark.extended]


async def test_a_backup_compares_everything_only_after_a_restart_or_on_request(tmp_path):
    target, recovery_key = str(tmp_path / "target"), str(tmp_path / "recovery.key")

    async def run(*arguments):
        status, report = await consilium("backup", *arguments)
        assert status == 0, report
        return report

    async with LocalCluster(1) as cluster:
        folder = str(cluster.nodes[0].path)

        async def compares_everything(*options):
            report = await run("create", folder, *options)
            return report["items_compared"] >= report["items"]

        await run("init", folder, "--to", target, "--recovery-key", recovery_key)
        assert await compares_everything()
        assert not await compares_everything()
        assert await compares_everything("--verify")
        await cluster.kill(0)
        await cluster.restart(0)
        assert await compares_everything()
        await sdk.records.enrol(cluster.session(0), "patient", Wallet.create("Ada", "patient"))
        assert not await compares_everything()
    # A restore checks the chain and its state against their hashes.
    await run("restore", str(tmp_path / "restored"), "--from", target, "--recovery-key", recovery_key)
