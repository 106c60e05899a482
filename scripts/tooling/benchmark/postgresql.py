"""Run a private PostgreSQL server for a benchmark. Unlike the tests' servers, it syncs its commits."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.runtime.threads import entered
from scripts.tooling.benchmark import probe
from tests.support.databases import PostgresqlServer, running_postgresql

SETTINGS: Final = ("fsync=on", "full_page_writes=on", "autovacuum=on", "shared_buffers=256MB")
DATABASE: Final = "postgres"


@dataclass(frozen=True)
class RunningDatabase:
    """The only database of a running server."""

    server: PostgresqlServer

    @property
    def url(self) -> str:
        """The value for `[database] url`."""
        return self.server.url(DATABASE)

    @property
    def jdbc_url(self) -> str:
        """The address for a Java program."""
        return f"jdbc:postgresql://127.0.0.1:{self.server.port}/{DATABASE}?user=consilium"

    @property
    def pid(self) -> int:
        """The id of the server's main process."""
        return int((self.server.folder / "data" / "postmaster.pid").read_text(encoding="utf-8").split()[0])

    def cpu_s(self) -> float:
        """Return the CPU time of all the server's processes."""
        return probe.tree_cpu_s(self.pid)

    async def analyse(self) -> None:
        """Update the planner's statistics, which a new database lacks."""
        await asyncio.to_thread(self.server.execute, "ANALYZE")


def missing() -> str | None:
    """Return why PostgreSQL cannot run here, or None if it can."""
    is_installed = shutil.which("initdb") or any(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    return None if is_installed else "PostgreSQL's initdb is not installed"


@asynccontextmanager
async def running() -> AsyncIterator[RunningDatabase]:
    """Run a server with an empty database."""
    async with entered(lambda: running_postgresql(SETTINGS)) as server:
        yield RunningDatabase(server)
