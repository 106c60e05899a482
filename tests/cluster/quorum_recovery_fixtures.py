"""Fixtures and sample data that `test_quorum_recovery.py` shares with other test modules."""

import asyncio
import os
import shutil

import aiohttp
from typer.testing import CliRunner

from consilium.cli.context.nodes import target
from consilium.cli.main import app
from tests import preloaded
from tests.cluster.founded_network import wait_status
from tests.cluster.runbook_fixtures import blocks

RECOVER, CONFIRM, DIVERGED = "Recover the network", "Confirm a recovery", "A node that missed a recovery"


class Operators:
    """Types the runbook's lines in the folder above each institution's node."""

    def __init__(self, network):
        self.network = network

    async def type(self, name, line):
        if line == "systemctl start consilium":
            self.network.start(name)
        elif line == "systemctl stop consilium":
            if name in self.network.running:
                self.network.kill(name)
        else:
            process = await asyncio.create_subprocess_shell(
                line,
                cwd=self.network.folders[name].parent,
                env={
                    **os.environ,
                    "COLUMNS": "400",
                    "PATH": preloaded.search_path(),
                },
                stdin=asyncio.subprocess.DEVNULL,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
            )
            output = (await process.communicate())[0].decode()
            assert process.returncode in ((0, 1) if "doctor" in line else (0,)), f"{name}: {line}\n{output}"
            return output
        return ""

    async def follow(self, name, section, block=0, suffix=""):
        return "".join([await self.type(name, line + suffix) for line in blocks(section, "sh")[block]])

    async def restore(self, names):
        for name in names:
            await self.type(name, "systemctl stop consilium")
        for name in names:
            shutil.rmtree(self.network.folders[name])
        await asyncio.gather(*(self.follow(name, RECOVER) for name in names))

    async def until(self, name, condition):
        return await wait_status(self.network.folders[name], condition)


async def attempt(*words):
    """Run a command that may fail, and return its output."""
    done = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, words), "--json"])
    return done.output


async def gauge(folder, name):
    node = target(str(folder))
    async with aiohttp.request(
        "GET", f"{node.url}/metrics", headers={"Authorization": f"Bearer {node.token}"}
    ) as reply:
        return next(
            float(line.split()[1]) for line in (await reply.text()).splitlines() if line.startswith(name)
        )
