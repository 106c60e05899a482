"""Only a first join gives a node the vote log entry with which it can found a network."""

import shutil

import pytest

from consilium.config.layout import node_config
from consilium.consensus.promise import NEW_LOG, no_promise
from consilium.ledger.genesis import genesis_to_json
from consilium.node.membership.keys import node_key
from consilium.node.stores import disk
from consilium.testkit.cluster.folder import create_cluster
from tests.unit.cli.node.database_fixtures import run
from tests.unit.node.stores.start_fixtures import (
    grow,
    joined_founder,
    opened,
    prepare_founder,
    vote_log_at_start,
)


@pytest.fixture
def config(tmp_path):
    return joined_founder(tmp_path / "node")


def join_again(config, *options, status=0):
    return run("node", "join", config.folder, "--genesis", config.genesis_path, *options, status=status)


@pytest.mark.parametrize(("options", "vote_log"), [((), NEW_LOG), (("--data-lost",), None)])
def test_a_first_join_can_found_unless_data_was_lost(tmp_path, options, vote_log):
    folder, genesis_path = tmp_path / "node", tmp_path / "genesis.json"
    genesis_path.write_bytes(genesis_to_json(prepare_founder(folder)))
    run("node", "join", folder, "--genesis", genesis_path, *options)
    assert vote_log_at_start(node_config(folder)) == vote_log


def test_apply_and_invitations_create_a_new_log(config):
    assert vote_log_at_start(config) == NEW_LOG


def test_the_test_kit_creates_a_new_log(tmp_path):
    (node,) = create_cluster(tmp_path / "cluster", 1, ports=[7100, 7200])
    assert vote_log_at_start(node.config()) == NEW_LOG


def test_joining_again_and_migrating_keep_the_log(config):
    grow(config, 2)
    join_again(config)
    assert join_again(config, "--data-lost", status=2)["error"]["code"] == "store.exists"
    disk.migrate_stores(config, lambda done_count, total: None)
    assert vote_log_at_start(config) == no_promise(2)


def test_lost_data_never_gets_a_new_log(config):
    shutil.rmtree(config.data_dir)
    assert join_again(config, status=1)["error"]["code"] == "store.missing"
    assert run("node", "resync", config.folder, status=1)["error"]["code"] == "store.missing"
    join_again(config, "--data-lost")
    join_again(config)
    assert vote_log_at_start(config) is None


def test_a_backup_from_before_the_first_start_cannot_found(config, tmp_path):
    run("node", "backup", config.folder, "--to", tmp_path / "backup")
    shutil.rmtree(config.data_dir)
    run("node", "restore", config.folder, tmp_path / "backup")
    assert vote_log_at_start(config) is None


@pytest.mark.parametrize(
    ("lost_stores", "vote_log"),
    [
        ([disk.CHAIN_FOLDER], no_promise(2)),
        ([disk.VAULT_FOLDER, disk.SHARES_FOLDER], no_promise(2)),
        ([disk.PROMISE_FOLDER], None),
        ([disk.CHAIN_FOLDER, disk.PROMISE_FOLDER], None),
    ],
)
def test_a_resync_keeps_the_log_or_leaves_it_lost(config, lost_stores, vote_log):
    grow(config, 2)
    for name in lost_stores:
        shutil.rmtree(config.data_dir / name)
    run("node", "resync", config.folder)
    assert vote_log_at_start(config) == vote_log


def test_installing_a_snapshot_keeps_the_log(config):
    grow(config, 2)
    shutil.copytree(config.data_dir / disk.CHAIN_FOLDER, config.data_dir / disk.SYNCED_FOLDER)
    assert vote_log_at_start(config) == no_promise(2)
    assert not (config.data_dir / disk.SYNCED_FOLDER).exists()


@pytest.mark.parametrize("is_interrupted", [False, True])
@pytest.mark.parametrize(("height", "vote_log"), [(7, no_promise(7)), (None, None)])
def test_a_new_key_gets_a_floor_or_a_lost_log(config, monkeypatch, height, vote_log, is_interrupted):
    new_key = node_key.pending_key(config)
    with monkeypatch.context() as patch:
        if is_interrupted:
            patch.setattr(node_key, "finish", lambda config: None)
        node_key.begin(config, height)
    with opened(config) as resources:
        assert (resources.key.public, resources.promise) == (new_key.public, vote_log)
