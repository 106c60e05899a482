"""A node with patients: what `consilium support` takes of it has no secret and nobody in it, and `inspect` reads its
blocks, while it runs and after it was killed."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.cli.demo.canaries import CANARY_PREFIX, plant, words_in
from consilium.client.operations.records import records
from consilium.client.operations.records.records import class_map_from
from consilium.client.wallet import Wallet
from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.unit.cli.support.leaks import contents, leaks

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]


async def said(*arguments: object) -> dict[str, Any]:
    answer = await asyncio.to_thread(CliRunner().invoke, main.app, [*map(str, arguments), "--json"])
    assert answer.exit_code == 0, answer.output
    value: dict[str, Any] = json.loads(answer.stdout)
    return value


async def test_a_support_bundle_contains_no_patient_data_or_secrets(tmp_path: Path) -> None:
    names = [f"Practice of Dr {CANARY_PREFIX}", "north"]
    async with LocalCluster(2, tmp_path / "cluster", names=names) as cluster:
        secrets = await _record(cluster)
        for client in cluster.clients:
            with pytest.raises(Refused):
                await client.resolve(f"did:{CANARY_PREFIX}:1")
        node = cluster.nodes[0].path
        secrets += [
            (node / name).read_text("utf-8").strip() for name in ("node.key", "rpc.token", "passphrase")
        ]
        secrets += [cluster.institution(0).identity.hex(), cluster.institution(0).signing.public.hex()]

        running = await said("support", node, "--out", tmp_path / "running.tar.gz")
        assert {one["name"]: one["problem"] for one in running["parts"] if one["problem"]} == {}
        assert leaks(tmp_path / "running.tar.gz", secrets) == []
        files = contents(tmp_path / "running.tar.gz")
        status = json.loads(files["status.json"])
        assert status["height"] > 1
        assert {one["key"] for one in status["validators"]} == {"node 1", "node 2"}
        assert b"consilium_height " in files["metrics.txt"]
        assert b"node.started" in files["log.ndjson"]

        height = status["height"]
        block = await said("inspect", node, "--height", height)
        await cluster.kill(0)
        stopped = await said("support", node, "--out", tmp_path / "stopped.tar.gz")
        assert {one["name"] for one in stopped["parts"] if one["problem"]} == {"status.json", "metrics.txt"}
        assert leaks(tmp_path / "stopped.tar.gz", secrets) == []
        chain = json.loads(contents(tmp_path / "stopped.tar.gz")["chain.json"])
        assert chain["height"] >= height
        assert chain["votes"]["height"] >= height

        again = await said("inspect", node, "--height", height)
        assert again["value"]["block"] == block["value"]["block"]
        assert [one["transaction"] for one in again["value"]["verdicts"]] == block["value"]["transactions"]


async def _record(cluster: LocalCluster) -> list[str]:
    """Import a chart with marked words. Returns whatever names the patient or what is recorded of them."""
    bundle = plant(generate_bundle(7), "ada")
    home = cluster.session(0)
    patient = Wallet.create(CANARY_PREFIX, "patient")
    await records.enrol(home, "patient", patient)
    kept: list[Wallet] = []
    patient = await records.open_compartments(
        cluster.session(0, patient),
        patient,
        home.identity,
        kept.append,
        others={cluster.institution(1).identity: cluster.clients[1]},
    )
    class_map = await class_map_from(cluster.session(0, patient), patient)
    payloads = prepare(parse_bundle(bundle.raw)).payloads
    imported = await records.import_records(home, patient.identity, payloads, class_map=class_map)
    ids = [patient.identity.hex(), *(one.hex() for one in imported.records[:20])]
    return [CANARY_PREFIX, *ids, *(one[:16] for one in ids), *words_in(bundle.raw)[:20]]
