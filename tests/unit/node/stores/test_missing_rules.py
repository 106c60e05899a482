"""A program that lacks the network's rules opens nothing of it, says what it lacks, and leaves all as it was."""

from __future__ import annotations

import io
import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.contracts.registry import Rulebook
from consilium.ledger.errors import Refused
from consilium.node.app.startup import open_parts
from consilium.node.stores.backup import backup_stopped, restore
from consilium.node.stores.disk import CHAIN_FOLDER, init_stores, open_stores, renew_stores
from consilium.storage.leveldb import LevelKV
from consilium.testkit.cluster import folder

pytestmark = pytest.mark.integration


@pytest.fixture
def config(tmp_path: Path) -> Config:
    """A node of a network that runs the application `recovery`, among others."""
    return folder.create_cluster(tmp_path / "cluster", 1)[0].config()


@pytest.fixture
def older(monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    """From the call on, this program has no applications."""
    return lambda: monkeypatch.setattr(plugins, "rulebook", Rulebook)


def refused(act: Callable[[], object]) -> None:
    with pytest.raises(Refused) as found:
        act()
    assert found.value.code == "rules.missing"
    assert "recovery, version 2" in str(found.value)
    assert found.value.entry.remedy.startswith("Install the version of Consilium that the other nodes run")


def opened(config: Config) -> int:
    """What a node does when it starts. Returns its height."""
    with ExitStack() as stack:
        return open_parts(config, open_stores, stack).executor.store.tip.height


def rows(config: Config) -> dict[bytes, bytes]:
    store = LevelKV(config.data_dir / CHAIN_FOLDER)
    try:
        return dict(store.iterate(b""))
    finally:
        store.close()


def test_a_program_without_the_networks_contracts_does_not_open_the_stores(
    config: Config, older: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    before = rows(config)
    older()
    refused(lambda: opened(config))
    assert rows(config) == before
    monkeypatch.undo()
    assert opened(config) == 0


def test_a_program_without_the_networks_contracts_can_back_up_but_not_restore(
    config: Config, older: Callable[[], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever is about to install the right version makes a backup first, with the program that is there."""
    older()
    raw = b"".join(backup_stopped(config, 5))
    shutil.rmtree(config.data_dir)
    refused(lambda: restore(config, io.BytesIO(raw)))
    assert not config.data_dir.exists()
    monkeypatch.undo()
    assert restore(config, io.BytesIO(raw)).head.height == opened(config) == 0


def test_a_program_without_the_networks_contracts_does_not_create_stores(
    config: Config, older: Callable[[], None]
) -> None:
    before = rows(config)
    older()
    refused(lambda: renew_stores(config))
    assert rows(config) == before
    shutil.rmtree(config.data_dir)
    refused(lambda: init_stores(config))
    assert not config.data_dir.exists()
