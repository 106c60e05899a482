"""Fixtures and sample data that `test_runbook.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import os
import re
from pathlib import Path

import aiohttp
import pytest

from consilium.cli.identity.keys import NEW_VARIABLE
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.architecture.rules import PROJECT
from tests.cluster.server_room import CLOCK_FILE
from tests.support.running import preloaded

PAGE = (PROJECT / "docs/guides/operators/runbook.md").read_text(encoding="utf-8")
SECTIONS = dict(re.findall(r"^## (.+?)\n(.*?)(?=^## |\Z)", PAGE, re.DOTALL | re.MULTILINE))
WAIT_S = 120.0
COMMAND_POLL = Retry(first_s=0.5, max_s=2.0)
"""The pause before a command is typed again. Without one, a wait would keep a core busy."""
TYPED = {NEW_VARIABLE: "a sentence of several words"}
"""What is asked for at a terminal."""
NAMES = ("west", "east", "north", "south")
SET_UP_BACKUPS = "consilium backup init node --to backups --recovery-key recovery.key"


def blocks(section: str, kind: str) -> list[list[str]]:
    """The lines of each block of a kind."""
    found = re.findall(rf"^```{kind}\n(.*?)^```$", SECTIONS[section], re.DOTALL | re.MULTILINE)
    return [block.splitlines() for block in found]


def as_shown(line: str) -> re.Pattern[str]:
    """What the page shows, with any numbers, any folder, and the others in any order."""
    words = re.escape(line).replace("/var/lib/consilium/node", r"\S+")
    return re.compile(re.sub(r"north|south", "(north|south)", re.sub(r"\d+", r"\\d+", words)))


class Operator:
    """Types the page's lines in the folder above `node`, the first one's. What the system's own commands do is done to
    that node; what does not run is started, whosever it is."""

    def __init__(self, cluster: LocalCluster, folder: Path) -> None:
        self._cluster = cluster
        self._folder = folder
        self.node = cluster.nodes[0].path
        (folder / "node").symlink_to(self.node)

    async def type(self, line: str) -> str:
        match line.split():
            case ["systemctl", "start", "consilium"]:
                away = [index for index in range(4) if self._cluster.pid(index) is None]
                await asyncio.gather(*(self._cluster.restart(index, WAIT_S) for index in away))
            case ["systemctl", "stop", "consilium"]:
                if self._cluster.pid(0) is not None:
                    await self._cluster.stop_node(0)
            case ["systemctl", "restart", "consilium"]:
                await self._cluster.stop_node(0)
                await self._cluster.restart(0, WAIT_S)
            case ["timedatectl", "set-ntp", "true"]:
                (self.node / CLOCK_FILE).unlink()
            case _:
                return await self._run(line)
        return ""

    async def types(self, section: str, block: int = 0) -> list[str]:
        """All lines of a section's block of commands."""
        return [await self.type(line) for line in blocks(section, "sh")[block]]

    async def until_said(self, command: str, shown: str) -> None:
        """Type it until it says what the page shows."""
        said = ""
        try:
            async with asyncio.timeout(WAIT_S):
                async for _ in COMMAND_POLL.schedule():
                    said = await self.type(command)
                    if as_shown(shown).search(said):
                        return
        except TimeoutError:
            pytest.fail(f"{command}: expected {shown}\n{said}")

    async def _run(self, line: str) -> str:
        process = await asyncio.create_subprocess_shell(
            line,
            cwd=self._folder,
            env={
                **os.environ,
                **TYPED,
                "COLUMNS": "300",
                "PATH": preloaded.search_path(),
            },
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
        )
        said = (await process.communicate())[0].decode()
        # `doctor` and `status` end with 1 where they found something: that is what they are typed for.
        assert process.returncode in ((0, 1) if "doctor" in line or "status" in line else (0,)), said
        return said


async def backup_status(cluster: LocalCluster, token: str) -> int:
    """Return the HTTP status with which the first node answers a backup request."""
    url, headers = f"{cluster.nodes[0].url()}/backup", {"Authorization": f"Bearer {token.strip()}"}
    async with aiohttp.ClientSession() as client, client.get(url, headers=headers) as response:
        await response.read()
        return response.status
