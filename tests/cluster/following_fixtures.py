"""Fixtures and sample data that `test_following.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import Mapping
from typing import Any

from tests.cluster.endpoint import Process


class Killed:
    """A Python process that is killed and begins anew. It does not outlive the block."""

    def __init__(self, *arguments: str, environment: Mapping[str, str] = os.environ) -> None:
        self._command = (sys.executable, *arguments)
        self._environment = environment

    async def __aenter__(self) -> Killed:
        await self.begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.kill()

    async def begin(self) -> None:
        self._process = Process(self._command, self._environment)

    async def end(self) -> Any:
        """Run it to its end. Returns what it prints."""
        process = Process([*self._command, "--once", "--json"], self._environment)
        output = await asyncio.to_thread(process.stdout.read)
        assert await process.wait() == 0, output
        return json.loads(output)

    async def kill(self) -> None:
        self._process.send(signal.SIGKILL)
        await self._process.wait()
