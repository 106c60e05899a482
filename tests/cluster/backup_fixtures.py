"""Fixtures and sample data that `test_backup.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from tests.support.running import preloaded

COMMAND_TIMEOUT_S = 60.0


async def consilium(*arguments: str) -> tuple[int, Any]:
    process = await asyncio.create_subprocess_exec(
        preloaded.console_script(),
        *arguments,
        "--json",
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    async with asyncio.timeout(COMMAND_TIMEOUT_S):
        output, errors = await process.communicate()
    return process.returncode or 0, json.loads(output or b"null") if output else errors.decode()
