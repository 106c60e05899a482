"""Fixtures and sample data that `test_following.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).parents[2]


class Killed:
    """A process that is killed and begins anew. It does not outlive the block."""

    def __init__(self, *arguments: str, environment: dict[str, str] | None = None) -> None:
        self._arguments = arguments
        self._environment = environment

    async def __aenter__(self) -> Killed:
        await self.begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._process.returncode is None:
            await self.kill()

    async def begin(self) -> None:
        self._process = await asyncio.create_subprocess_exec(
            sys.executable,
            *self._arguments,
            cwd=ROOT,
            env=self._environment,
            stderr=asyncio.subprocess.DEVNULL,
        )

    async def end(self) -> Any:
        """Run it to its end. Returns what it prints."""
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            *self._arguments,
            "--once",
            "--json",
            env=self._environment,
            stdout=asyncio.subprocess.PIPE,
        )
        said, _ = await process.communicate()
        assert process.returncode == 0, said
        return json.loads(said)

    async def kill(self) -> None:
        self._process.kill()
        await self._process.wait()
