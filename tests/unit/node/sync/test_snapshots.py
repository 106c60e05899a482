"""Snapshots in the life of a node: it takes the chain of one only where its program can go on from there."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from types import SimpleNamespace

import pytest

from consilium.appkit import plugins
from consilium.config.layout import wallet_path
from consilium.config.loader import Config
from consilium.contracts.registry import Rulebook
from consilium.node.app.startup import snapshot_settings, staging_folder
from consilium.node.consensus.executor import Executor
from consilium.node.peers.messages import Kind
from consilium.node.stores.disk import CHAIN_FOLDER, SYNCED_FOLDER, SYNCING_FOLDER, request_staging
from consilium.node.sync.snapshots import Snapshots
from consilium.testkit.cluster import folder
from consilium.testkit.memory.chain import FakePeers, until
from tests.unit.node.sync.state_sync_fixtures import World

pytestmark = pytest.mark.integration


@dataclass
class Blocks:
    """A synchroniser that fetches nothing; `paused` is what it was told last."""

    best_known: int = 0
    starved: bool = False
    paused: bool = False

    def pause(self, paused: bool) -> None:
        self.paused = paused


@pytest.fixture
def config(tmp_path: Path) -> Config:
    """The folder of a node that is to begin with a snapshot."""
    found = folder.create_cluster(tmp_path / "cluster", 1)[0].config()
    request_staging(found)
    return found


@asynccontextmanager
async def running(
    world: World, config: Config, executor: Executor, blocks: Blocks
) -> AsyncIterator[tuple[Snapshots, asyncio.Task[None]]]:
    """A newcomer among the world's peers."""
    snapshots = Snapshots(
        settings=snapshot_settings(config),
        folder=staging_folder(config),
        rules=plugins.rulebook(),
        genesis_contracts=plugins.registry(),
        genesis=world.harness.genesis,
        executor=executor,
        synchroniser=blocks,  # type: ignore[arg-type]
        peers=FakePeers(world._send, lambda: frozenset(world.treatments), world.faults),  # type: ignore[arg-type]
        on_broken=world._broken,
    )
    world.requests = SimpleNamespace(take=snapshots.handle)  # type: ignore[assignment]
    task = asyncio.create_task(snapshots.run())
    try:
        yield snapshots, task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
        snapshots.close()


def chains(config: Config) -> set[str]:
    return {path.name for path in config.data_dir.iterdir() if path.name.startswith(CHAIN_FOLDER)}


async def test_a_node_that_lacks_a_snapshots_contracts_keeps_its_chain_and_the_fetched_data(
    config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, blocks = World(monkeypatch), Blocks()
    executor = world.harness.executor()
    with monkeypatch.context() as older:
        older.setattr(plugins, "rulebook", Rulebook)
        async with running(world, config, executor, blocks) as (snapshots, task):
            await until(lambda: snapshots.status()["missing_rules"] or task.done())
            assert not task.done()
            missing = "; ".join(f"{one.name}, version {one.version}" for one in plugins.contracts())
            assert snapshots.status()["missing_rules"] == missing
            assert snapshots.status()["fetching"] is None
            assert not blocks.paused
    assert chains(config) == {CHAIN_FOLDER, SYNCING_FOLDER}
    assert world.faults == []

    world.asked.clear()
    async with running(world, config, executor, blocks) as (snapshots, task):
        await asyncio.wait_for(task, 20)
        assert snapshots.status()["missing_rules"] == ""
    assert chains(config) == {CHAIN_FOLDER, SYNCED_FOLDER}
    again = [kind for _, kind in world.asked if kind != Kind.SNAPSHOT_REQUEST]
    assert len(again) <= 1  # the branch at the root says which parts are wanted


@pytest.mark.parametrize("has_wallet", [True, False])
async def test_an_institution_replays_a_long_chain_unless_its_peers_have_pruned(
    tmp_path, monkeypatch, has_wallet
):
    config = folder.create_cluster(tmp_path / "cluster", 1)[0].config()
    if not has_wallet:
        wallet_path(config).unlink()
    world, blocks = World(monkeypatch), Blocks(best_known=config.sync.snapshot_gap + 1_000)
    async with running(world, config, world.harness.executor(), blocks) as (snapshots, task):
        assert snapshots._is_snapshot_needed() is not has_wallet
        blocks.starved = True
        await asyncio.wait_for(task, 20)
    assert SYNCED_FOLDER in chains(config)
