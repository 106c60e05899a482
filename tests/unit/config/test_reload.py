"""A running node takes what it can of a changed configuration, and a mistake changes nothing."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from consilium.config import reload
from consilium.config.loader import Config, load_config
from consilium.config.reload import ConfigReloader
from consilium.testkit.cluster import folder as cluster
from consilium.testkit.memory.chain import until

pytestmark = pytest.mark.integration


async def test_a_reload_applies_reloadable_keys_and_logs_those_that_need_a_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    logged: list[tuple[str, str]] = []
    monkeypatch.setattr(reload, "configure_logging", lambda level, style: logged.append((level, style)))
    (folder, _) = cluster.create_cluster(tmp_path / "cluster", 2)
    path = folder.path / "consilium.toml"
    taken: list[Config] = []

    async def take(fresh: Config) -> None:
        taken.append(fresh)

    reloads = ConfigReloader(load_config(path, {}))
    with capture_logs() as lines:
        task = asyncio.create_task(reloads.run(take))
        text = path.read_text()
        path.write_text("[log]\nlevel = 7\n")
        reloads.wanted.set()
        await until(lambda: lines)
        assert (lines[0]["event"], lines[0]["code"]) == ("node.not_reloaded", "config.invalid_value")
        assert not taken
        path.write_text(text)
        monkeypatch.setenv("CONSILIUM_LOG_LEVEL", "debug")
        monkeypatch.setenv("CONSILIUM_MEMPOOL_TRANSACTIONS_MAX", "77")
        monkeypatch.setenv("CONSILIUM_RPC_HOSTS", "node.example")
        monkeypatch.setenv("CONSILIUM_GATEWAY_PORT", "7301")
        reloads.wanted.set()
        await until(lambda: len(lines) == 2)
        task.cancel()
    assert lines[1]["taken"] == ["rpc.hosts", "log.level"]
    assert lines[1]["at_next_start"] == ["mempool.transactions_max"]
    assert logged == [("debug", "auto")]
    assert len(taken) == 1
