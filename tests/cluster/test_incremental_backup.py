"""A running node's backup reads only what changed, unless it is the first since a start or `--verify` is given."""

import pytest

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.config import backup_status
from consilium.config.layout import node_config
from consilium.runtime.clock import wall_ms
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
        data_dir, hour_ms = node_config(cluster.nodes[0].path).data_dir, backup_status.HOUR_MS
        for age_hours, damaged, is_due in ((145, (), False), (167, (), True), (1, ("packs/lost",), True)):
            backup_status.update_status(
                data_dir, verified_ms=wall_ms() - age_hours * hour_ms, damaged=damaged
            )
            report = await run("create", folder, "--verify-weekly")
            assert (report["items_compared"] >= report["items"], "intact" in report) == (is_due, is_due)
        assert not await compares_everything("--verify-weekly")
        await cluster.kill(0)
        await cluster.restart(0)
        assert await compares_everything()
        await sdk.records.enrol(cluster.session(0), "patient", Wallet.create("Ada", "patient"))
        assert not await compares_everything()
    # A restore checks the chain and its state against their hashes.
    await run("restore", str(tmp_path / "restored"), "--from", target, "--recovery-key", recovery_key)
