"""Commands as a person types them, against the nodes of a cluster."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from asyncio.subprocess import PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.config.simulated_clock import CLOCK_FILE
from consilium.runtime.clock import CLOCK_VARIABLE
from consilium.testkit.local_cluster import LocalCluster

WARD = 0
PASSPHRASE = "a sentence of several words"


class Desk:
    """Runs commands. What `run` returns is what the command printed as JSON.

    A block reaches the other nodes before a person has typed the next command, so each command waits for that."""

    def __init__(self, cluster: LocalCluster, folder: Path) -> None:
        self.cluster = cluster
        self.folder = folder

    def node(self, index: int) -> str:
        return str(self.cluster.nodes[index].path)

    def file(self, name: str) -> str:
        return str(self.folder / name)

    async def run(self, *arguments: str, status: int = 0) -> Any:
        return json.loads(await self.output(*arguments, "--json", status=status))

    async def output(self, *arguments: str, status: int = 0) -> str:
        await self.cluster.wait_level()
        done = await asyncio.to_thread(CliRunner().invoke, app, arguments, env=self._environment())
        assert done.exit_code == status, f"{arguments}\n{done.output}"
        return done.stdout

    @asynccontextmanager
    async def running(self, *arguments: str) -> AsyncIterator[Process]:
        """Run a command in a process of its own, with pipes for its input and its notes, and stop it afterwards."""
        await self.cluster.wait_level()
        command = (sys.executable, "-m", "consilium", *arguments)
        environment = os.environ | self._environment()
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, stderr=PIPE, env=environment
        )
        try:
            yield process
        finally:
            if process.returncode is None:
                process.kill()
            await process.communicate()

    def _environment(self) -> dict[str, str]:
        return {"CONSILIUM_PASSPHRASE": PASSPHRASE, CLOCK_VARIABLE: str(self.cluster.folder / CLOCK_FILE)}

    async def refused(self, code: str, *arguments: str, status: int = 1) -> None:
        error = (await self.run(*arguments, status=status))["error"]
        assert error["code"] == code, f"{arguments}\n{error}"

    async def person(self, name: str, role: str, home: int) -> str:
        """A wallet `name.wallet`, enrolled by an institution. Returns its id."""
        made = await self.run("keys", "create", "--out", self.file(f"{name}.wallet"), "--role", role)
        where = ("--node", self.node(home), "--wallet", self.file(f"{name}.wallet"))
        await self.run("keys", "enrol", *where, "--role", role)
        return str(made["identity"])

    def by(self, name: str, home: int = WARD) -> tuple[str, ...]:
        return ("--node", self.node(home), "--wallet", self.file(f"{name}.wallet"))
