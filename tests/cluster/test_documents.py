"""What one institution publishes, everybody gets from any node, without a token; a quorum adopts it."""

from __future__ import annotations

from pathlib import Path

import aiohttp

from consilium.client.rpc import RpcClient
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

RULES = bytes(range(32, 127)) * 2_000
"""Longer than one transaction."""


async def test_a_document_published_on_one_node_can_be_fetched_from_another(tmp_path: Path) -> None:
    file, copy = tmp_path / "rules.txt", tmp_path / "copy.txt"
    file.write_bytes(RULES)
    async with LocalCluster(4) as cluster:
        desk = Desk(cluster, tmp_path)
        publish = ("documents", "publish", str(file), "--node", desk.node(0), "--name", "claims.rules")
        made = await desk.run(*publish, "--version", "1")
        await desk.refused("documents.published_already", *publish, "--version", "1")
        await desk.refused("prescription.bad_rules", *publish[:-1], "prescription.de", "--version", "1")
        other = cluster.nodes[2].url()
        async with RpcClient(other) as rpc:
            await rpc.wait(bytes.fromhex(made["transaction"]), certified=True)
        listed = await desk.run("documents", "list", "--node", other)
        assert [(one["digest"], one["name"]) for one in listed] == [(made["digest"], "claims.rules")]
        async with (
            aiohttp.ClientSession() as session,
            session.get(other.removesuffix("/rpc") + made["path"]) as answer,
        ):
            assert (answer.status, await answer.read()) == (200, RULES)
        await desk.run("documents", "get", made["digest"], "--node", other, "--out", str(copy))
        assert copy.read_bytes() == RULES
        for node, wanting in ((0, 1), (1, 2), (2, 3)):
            adopt = ("documents", "adopt", "claims.rules", made["digest"], "--node", desk.node(node))
            assert (await desk.run(*adopt))["wanting"] == wanting
        (adopted,) = await desk.run("documents", "adopted", "--node", desk.node(0))
        assert (adopted["name"], adopted["document"]) == ("claims.rules", made["digest"])
        await desk.run("documents", "withdraw", made["digest"], "--node", desk.node(0))
        await desk.refused(
            "documents.withdrawn",
            "documents",
            "get",
            made["digest"],
            "--node",
            desk.node(0),
            "--out",
            str(tmp_path / "late"),
        )
