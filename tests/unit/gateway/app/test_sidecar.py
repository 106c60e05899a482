"""What the endpoint and the process that follows another server share: how they record, and when they end."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.loader import load_config
from consilium.gateway.app.running_jobs import running_jobs
from consilium.gateway.app.sidecar import SidecarConfig, connect_sidecar
from consilium.ingest.queue.leases import Leases
from consilium.runtime.jobs import JobRunner
from consilium.runtime.threads import ComponentExecutor
from consilium.testkit.memory.network import MemoryNetwork, empty_network

WITHIN_S = 20.0


@dataclass
class Called:
    """A node whose client was called so often, and has left again."""

    care: MemoryNetwork
    url: str = "http://own"
    opened: int = 0
    closed: int = 0

    def client(self) -> Any:
        @asynccontextmanager
        async def opened() -> AsyncIterator[Any]:
            self.opened += 1
            yield self.care.north.rpc
            self.closed += 1

        return opened()


async def test_recording_uses_a_thread_pool_separate_from_requests(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "consilium.toml").write_text("")
    config = load_config(tmp_path / "consilium.toml", {})
    config.data_dir.mkdir()
    looked: asyncio.Queue[str] = asyncio.Queue(1_000)
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ComponentExecutor())

    def waiting(self: Leases, busy: set[bytes], room: int) -> list[bytes]:
        loop.call_soon_threadsafe(looked.put_nowait, threading.current_thread().name)
        return []

    monkeypatch.setattr(Leases, "available", waiting)
    async with asyncio.timeout(WITHIN_S), empty_network() as care:
        own, other = Called(care), Called(care, "http://other")
        wallet = InstitutionWallet(config, care.north.wallet, [])
        async with (
            connect_sidecar(SidecarConfig(config, care.north.genesis, wallet, own, [own, other])) as at_node,
            running_jobs(JobRunner(at_node.jobs)) as jobs_task,
        ):
            assert (await looked.get()).startswith("recording")
            assert len(at_node.custodians) == 2
            assert (own.opened, other.opened) == (1, 1)
        assert jobs_task.cancelled()
        assert not at_node.pipeline.leases.is_recording
        assert (own.closed, other.closed) == (1, 1)
