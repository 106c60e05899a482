"""The commands on real nodes, and the demo."""

from __future__ import annotations

import asyncio
import json
import os
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium.applications.timestamps.formats import files
from consilium.cli.main import app

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def run(*words, status=0):
    done = CliRunner().invoke(app, ["timestamps", *map(str, words), "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


def use_the_commands(node, genesis):
    Path("scans/old").mkdir(parents=True)
    names = [
        "protocol.txt",
        "scans/a b.dcm",
        "scans/[red]\n.txt",
        "scans/old/empty",
        "scans/old/protocol.txt",
    ]
    for name in names:
        Path(name).write_bytes(b"" if "empty" in name else b"the same contents")
    os.mkfifo("scans/pipe")
    os.symlink(".", "scans/loop")

    def create(*words, status=0):
        return run("create", *words, "--node", node, status=status)

    def verify(*words, status=0):
        return run("verify", *words, "--genesis", genesis, status=status)

    assert create("protocol.txt", "missing", status=2)["error"]["code"] == "cli.unreadable"
    assert create("scans/pipe", status=2)["error"]["code"] == "cli.unreadable"
    clash = create("protocol.txt", "scans/old/protocol.txt", "--proofs", "proofs", status=2)
    assert "would share the proof" in json.dumps(clash)
    assert list(Path().rglob("*.timestamp")) == []

    created = create("protocol.txt", "scans", "scans/old")
    assert (created["created"], [Path(one).name for one in created["skipped"]]) == (5, ["loop", "pipe"])
    assert {one["height"] for one in verify("protocol.txt", "scans")["files"]} == {created["height"]}
    again = create("protocol.txt", "protocol.txt.timestamp", "scans")
    assert (again["created"], again["kept"], "transaction" in again) == (0, 5, False)

    proof = Path("protocol.txt.timestamp").read_bytes()
    Path("protocol.txt").write_bytes(b"other contents")
    Path("scans/new").touch()
    Path("scans/old/empty.timestamp").write_bytes(proof[:50])
    codes = {
        Path(one["file"]).name: one["code"] for one in verify(".", status=1)["files"] if not one["valid"]
    }
    assert codes == {
        "protocol.txt": "timestamps.bad_data",
        "new": "cli.unreadable",
        "empty": "timestamps.bad_proof",
    }
    assert create("protocol.txt", status=1)["error"]["code"] == "timestamps.bad_data"
    assert Path("protocol.txt.timestamp").read_bytes() == proof
    assert create("protocol.txt", "--force")["created"] == 1
    shown = CliRunner().invoke(app, ["timestamps", "verify", "protocol.txt", "--genesis", str(genesis)])
    assert "according to the validators" in " ".join(shown.stdout.split())

    assert create("scans/old", "--proofs", "proofs")["created"] == 2
    assert Path("proofs/old/empty.timestamp").is_file()
    assert verify("scans/old", "--proofs", "proofs")["valid"]
    assert create("proofs", status=1)["error"]["code"] == "timestamps.empty"
    assert run("extend", "protocol.txt", "--node", node, status=1)["error"]["code"] == "witness.not_published"

    def failures(*words):
        found = verify(*words, status=1)["files"]
        return {Path(one["file"]).name: one["code"] for one in found if not one["valid"]}

    assert verify("protocol.txt.timestamp")["valid"], "a proof stands for its file"
    Path("scans/old/protocol.txt").unlink()
    assert failures("scans/old", "--proofs", "proofs") == {"protocol.txt": "timestamps.missing_file"}
    assert failures("scans/old")["protocol.txt"] == "timestamps.missing_file"

    altered = json.loads(Path("protocol.txt.timestamp").read_bytes()) | {"salt": "00" * 32}
    Path("protocol.txt.timestamp").write_text(json.dumps(altered))
    assert create("protocol.txt", status=1)["error"]["code"] == "timestamps.bad_path"

    Path("odd").mkdir()
    for name in ("ü" * 127, os.fsdecode(b"latin-\xe4"), "build.timestamp"):
        Path("odd", name).write_text("2026")
    assert create("odd")["created"] == len(verify("odd")["files"]) == 3
    Path("odd/build").touch()
    assert create("odd/build", "--force", status=1)["error"]["code"] == "timestamps.bad_proof"
    assert Path("odd/build.timestamp").read_text() == "2026"


async def test_timestamp_commands_work_on_a_cluster_and_sync_a_large_batch_once(
    consilium_cluster, tmp_path, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(files, "SYNCED_SINGLY_MAX", 3)
    flushes = []
    monkeypatch.setattr(os, "sync", lambda: flushes.append("sync"))
    await asyncio.to_thread(use_the_commands, consilium_cluster.nodes[0].path, consilium_cluster.genesis_path)
    assert flushes == ["sync"], "only the batch of five files counts as large"


def test_the_demo_shows_a_witness_that_rejects_a_forked_chain():
    done = CliRunner().invoke(app, ["demo", "timestamps"])
    shown = " ".join(done.stdout.split())
    assert done.exit_code == 0, done.output
    for text in (
        "No. The data is wrong",
        "The witness saw it",
        "No. The header is wrong",
        "No. Two checkpoints",
    ):
        assert text in shown
