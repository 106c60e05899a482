"""An operator's look at a network of which half is away: who is missed, what to type, and that it helps."""

from __future__ import annotations

import asyncio
import json
import re
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.cli.doctor import host_checks
from consilium.testkit.cluster.folder import create_cluster, start_cluster, stop_cluster

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

NAMES = ("west", "east", "north", "south")


def run(*arguments: str) -> tuple[int, str]:
    done = CliRunner().invoke(main.app, [*arguments])
    return done.exit_code, done.stdout


def test_doctor_reports_unreachable_validators_until_they_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reserved_port
) -> None:
    monkeypatch.setattr(host_checks, "SYNC_SLOW_MS", 60_000.0)  # the disk may have much else to do
    folder = tmp_path / "net"
    node = str(create_cluster(folder, 4, names=NAMES, ports=[reserved_port() for _ in range(8)])[0].path)
    try:
        asyncio.run(start_cluster(folder))
        status, said = run("node", "status", node)
        assert status == 0
        assert re.match(r"west, height \d+, 4 of 4 connected, healthy\n", said)
        assert run("doctor", node) == (0, "nothing found\n")

        asyncio.run(stop_cluster(folder, only=[2, 3]))
        status, said = run("node", "status", node)
        first = said.splitlines()[0]
        assert status == 1
        assert ", 2 of 4 connected, waiting for " in first
        assert {"north", "south"} <= {*first.replace(":", "").split()}
        assert first.endswith(": 2 of 4 validators reachable, 3 are needed")

        status, said = run("doctor", node, "--json")
        found: list[dict[str, Any]] = json.loads(said)["findings"]
        assert status == 1
        assert {(one["code"], one["command"]) for one in found} == {("peer.away", "")}
        assert run("cluster", "start", str(folder))[0] == 0
        assert run("doctor", node) == (0, "nothing found\n")
    finally:
        asyncio.run(stop_cluster(folder))
