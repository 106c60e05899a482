"""The wallet protects the node's key, and a folder with an encrypted key can be backed up and restored."""

import shutil

import pytest

from consilium.client import wallet as wallets
from consilium.config import node_key_file
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE, node_config, wallet_path
from consilium.config.node_key_file import open_node_key
from consilium.config.wallet_passphrase import wallet_passphrase
from consilium.ledger.errors import Refused
from consilium.runtime.files import load_node_key, load_node_public_key
from consilium.testkit.cluster.folder import create_cluster
from tests.unit.cli.node.database_fixtures import run

pytestmark = pytest.mark.integration


@pytest.fixture
def plain_config(tmp_path):
    (node,) = create_cluster(tmp_path / "cluster", 1, ports=[7100, 7200])
    return node.config()


@pytest.fixture
def key(plain_config):
    return load_node_key(plain_config.key_path)


@pytest.fixture
def config(plain_config, key):
    change_config(plain_config.folder / CONFIG_FILE, {"node.encrypt_key": "true"}, {})
    config = node_config(plain_config.folder)
    node_key_file.encrypt_if_configured(config, None, config.key_path)
    return config


def test_a_plain_key_stays_plain_without_the_setting(plain_config, key):
    node_key_file.encrypt_if_configured(plain_config, None, plain_config.key_path)
    assert load_node_key(plain_config.key_path).seed == open_node_key(plain_config).seed == key.seed


def test_the_seed_needs_the_wallets_passphrase_and_the_public_key_does_not(config, key):
    assert key.seed.hex() not in config.key_path.read_text()
    assert open_node_key(config).seed == key.seed
    (config.folder / config.custodian.passphrase_file).write_text("another passphrase")
    with pytest.raises(Refused, match=r"wallet\.wrong_passphrase"):
        open_node_key(config)
    assert load_node_public_key(config.key_path) == key.public


def test_the_key_follows_the_wallet_to_a_secret_manager(config, key):
    wallets.change_passphrase(wallet_path(config), wallet_passphrase(config), "a managed secret")
    settings = {"custodian.passphrase_file": "", "custodian.passphrase_command": "echo,a managed secret"}
    change_config(config.folder / CONFIG_FILE, settings, {})
    assert open_node_key(node_config(config.folder)).seed == key.seed


def test_another_wallet_and_a_changed_or_truncated_file_are_refused(config, key):
    with pytest.raises(Refused, match=r"config\.key_not_opened"):
        open_node_key(config, wallets.Wallet.create("Lake", "institution"))
    text = config.key_path.read_text()
    for damaged_text, code in (
        (text.replace(key.public.hex(), "00" * 32), "config.key_not_opened"),
        (text[:-5], "config.malformed_secret"),
    ):
        config.key_path.write_text(damaged_text)
        with pytest.raises(Refused, match=code):
            open_node_key(config)


def test_a_backup_file_of_a_stopped_node_is_signed_and_restored(config, tmp_path):
    run("node", "backup", config.folder, "--to", tmp_path / "backup")
    shutil.rmtree(config.data_dir)
    run("node", "restore", config.folder, tmp_path / "backup")
    assert run("node", "check", config.folder)["height"] == 0


def test_a_whole_folder_is_restored_with_its_encrypted_key(config, key, tmp_path):
    recovery_key = ("--recovery-key", tmp_path / "recovery.key")
    run("backup", "init", config.folder, "--to", tmp_path / "backups", *recovery_key)
    run("backup", "create", config.folder)
    encrypted_text = config.key_path.read_text()
    shutil.rmtree(config.folder)
    run("backup", "restore", config.folder, "--from", tmp_path / "backups", *recovery_key)
    assert config.key_path.read_text() == encrypted_text
    assert open_node_key(node_config(config.folder)).seed == key.seed
