"""Fixtures and sample data that `test_governance_commands.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from typer.testing import CliRunner

from consilium.cli.main import app


async def run(*arguments: str, status: int = 0) -> Any:
    done = await asyncio.to_thread(CliRunner().invoke, app, [*arguments, "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)
