"""Fixtures and sample data that `test_wiring.py` shares with other test modules."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet, load
from consilium.config.loader import Config
from consilium.ledger.genesis import Genesis
from consilium.node.app.wiring import run_node
from consilium.node.stores.disk import read_genesis
from consilium.runtime.files import read_secret
from consilium.testkit.cluster import folder as cluster
from consilium.testkit.cluster.folder import NodeFolder
from consilium.testkit.memory.chain import until


@pytest.fixture
def folder(tmp_path: Path) -> NodeFolder:
    """A network of one."""
    (node,) = cluster.create_cluster(tmp_path / "cluster", 1)
    return node


class Running:
    """A node that runs in this process."""

    def __init__(self, folder: NodeFolder, config: Config, task: asyncio.Task[None]) -> None:
        self.config = config
        self.task = task
        self.genesis: Genesis = read_genesis(config)
        self.institution: Wallet = load(
            folder.path / "institution.wallet", read_secret(folder.path / cluster.PASSPHRASE_FILE)
        )

    def session(self, rpc: RpcClient) -> Session:
        return Session(rpc, self.genesis, self.institution)


@asynccontextmanager
async def started(folder: NodeFolder) -> AsyncIterator[tuple[Running, RpcClient]]:
    config = folder.config()
    config.ports_path.unlink(missing_ok=True)
    stop = asyncio.Event()
    task = asyncio.create_task(run_node(config, stop))
    try:
        await until(lambda: config.ports_path.exists() or task.done())
        if task.done():
            await task
        async with RpcClient(folder.url(), folder.token()) as rpc:
            yield Running(folder, config, task), rpc
    finally:
        stop.set()
        await asyncio.wait_for(task, 20)
