"""A sound node, which each test makes ill in one way; and a shell for what the doctor has people type."""

from __future__ import annotations

import os
import resource
import shlex
import shutil
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli import main
from consilium.cli.doctor.examination import examine
from consilium.cli.doctor.examined import ExaminedNode
from consilium.cli.doctor.finding import Finding
from consilium.cli.doctor.machine import Machine
from consilium.cli.doctor.peer_probe import PeerProbeResult, call
from consilium.config.loader import Config
from consilium.config.sections.node import Peer
from consilium.node.stores.space import Space
from consilium.runtime.net.ports import Reservation
from consilium.testkit.cluster.folder import create_cluster

QUICK_DISK = 1.0
MANY_FILES = (65_536, 65_536)


async def call_here(key: Any, chain_id: bytes, peers: Sequence[Peer], clock_ms: Any) -> list[PeerProbeResult]:
    """Nobody beyond this machine is called by a test."""
    assert {one.host for one in peers} <= {"127.0.0.1"}
    return await call(key, chain_id, peers, clock_ms)


async def call_nobody(
    key: Any, chain_id: bytes, peers: Sequence[Peer], clock_ms: Any
) -> list[PeerProbeResult]:
    """As if nobody answered."""
    return [PeerProbeResult(one, "p2p.dial_failed", {"error": "timeout"}) for one in peers]


@dataclass
class Sick:
    """A node of a network of its own, and the machine as the doctor is to see it."""

    folder: Path
    machine: Machine
    monkeypatch: pytest.MonkeyPatch
    tools: Path
    typed: list[str] = field(default_factory=list)

    @property
    def config(self) -> Config:
        return ExaminedNode(self.folder).config

    @property
    def file(self) -> Path:
        return self.folder / "consilium.toml"

    def reads(self, **readings: Any) -> None:
        """Exchange readings of the machine."""
        self.machine = replace(self.machine, **readings)

    def tool(self, name: str) -> Path:
        """A program that only root may use: it leaves its arguments in a file, and that is all."""
        used = self.tools / f"{name}.used"
        (self.tools / name).write_text(f'#!/bin/sh\necho "$@" > {shlex.quote(str(used))}\n')
        (self.tools / name).chmod(0o755)
        return used

    def findings(self) -> list[Finding]:
        return examine(ExaminedNode(self.folder, self.machine))

    def type(self, command: str, then: str = "") -> None:
        """Type a line into a shell, `then` what it asks for, and go on there: with its environment and limits."""
        self.typed.append(command)
        words = shlex.split(command)
        if words[0] == "consilium":
            done = CliRunner().invoke(main.app, words[1:])
            assert done.exit_code == 0, done.output
            return
        told = "env -0; printf 'LIMIT=%s\\0' \"$(ulimit -Sn)\""
        shell = subprocess.run(
            ["bash", "-ec", f"{command}\n{told}"],
            input=f"{then}\n".encode(),
            capture_output=True,
            check=False,
        )
        assert shell.returncode == 0, shell.stderr
        after = dict(one.split("=", 1) for one in shell.stdout.decode().split("\0") if "=" in one)
        limit = int(after.pop("LIMIT"))
        if limit != resource.getrlimit(resource.RLIMIT_NOFILE)[0]:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
        for name in {*os.environ} - {*after}:
            self.monkeypatch.delenv(name)
        for name, value in after.items():
            self.monkeypatch.setenv(name, value)

    def is_healed(self, code: str, *, types: str = "") -> Finding:
        """Exactly this is found, and what is to be typed mends it."""
        (finding,) = self.findings()
        assert finding.code == code, finding
        assert types in finding.command
        self.type(finding.command)
        assert self.findings() == []
        return finding


@pytest.fixture(scope="session")
def founded(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A network of one node, which nobody changes."""
    folder = tmp_path_factory.mktemp("founded") / "net"
    with Reservation(2) as held:  # a stopped node's ports could become anybody's
        create_cluster(folder, 1, ports=held.ports)
        yield folder


@pytest.fixture
def sick(founded: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Sick]:
    """See `Sick`."""
    shutil.copytree(founded, tmp_path / "net")
    tools = tmp_path / "tools"
    tools.mkdir()
    monkeypatch.setenv("PATH", f"{tools}:{os.environ['PATH']}")
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    machine = Machine(
        call=call_here,
        probe_tls=lambda endpoint, outbound: "",
        space=lambda folders, chain: Space(2**40, ""),
        sync_ms=lambda folder: QUICK_DISK,
        files_max=lambda pid: MANY_FILES,
    )
    yield Sick(tmp_path / "net" / "node-0", machine, monkeypatch, tools)
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)
