"""`gateway clients list` and `gateway staff list` for an operator who lacks the institution's passphrase."""

import asyncio
import json

import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.testkit.local_cluster import LocalCluster

pytestmark = pytest.mark.cluster


async def test_the_running_node_lists_clients_and_staff(monkeypatch):
    monkeypatch.delenv("CONSILIUM_WALLET_PASSPHRASE", raising=False)
    async with LocalCluster(nodes=1) as cluster:
        folder, lee = cluster.nodes[0].path, Wallet.create("Lee", "practitioner")

        async def gateway(*arguments, status=0):
            command = ["gateway", *arguments, "--node", str(folder), "--json"]
            result = await asyncio.to_thread(CliRunner().invoke, app, command)
            assert result.exit_code == status, result.output
            return json.loads(result.stdout)

        await sdk.records.enrol(cluster.session(0), "practitioner", lee)
        await gateway("staff", "add", "lee", lee.identity.hex(), "--yes")
        await gateway("clients", "add", "growth", "--name", "Growth", "--redirect", "https://growth.example/")
        expected = [await gateway(name, "list") for name in ("clients", "staff")]
        assert [len(listing) for listing in expected] == [1, 1]

        for arguments in (["lee"], ["--all"]):
            assert await gateway("staff", "relink", *arguments) == {"subjects": ["lee"]}
        for arguments, code in ((["kim"], "smart.unknown_person"), ([], "cli.bad_value")):
            result = await asyncio.to_thread(
                CliRunner().invoke,
                app,
                ["gateway", "staff", "relink", *arguments, "--node", str(folder), "--json"],
            )
            assert json.loads(result.stdout)["error"]["code"] == code

        change_config(folder / "consilium.toml", {"custodian.passphrase_file": ""})
        await gateway("clients", "remove", "growth", status=2)
        assert [await gateway(name, "list") for name in ("clients", "staff")] == expected

        await cluster.kill(0)
        error = (await gateway("clients", "list", status=2))["error"]
        assert error["code"] == "cli.no_passphrase"
        assert "CONSILIUM_WALLET_PASSPHRASE" in error["remedy"]
