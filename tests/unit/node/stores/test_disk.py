"""A node's stores: opened whole, begun anew beside what was damaged; envelopes where the configuration says."""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import pytest

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config
from consilium.ledger.errors import Refused
from consilium.node.stores import disk
from consilium.node.stores.backup import check_stores
from consilium.node.stores.disk import (
    CHAIN_FOLDER,
    PROMISE_FOLDER,
    SYNCED_FOLDER,
    SYNCING_FOLDER,
    open_envelopes,
    open_stores,
    read_genesis,
    renew_stores,
)
from consilium.node.stores.promises import promise_owner
from consilium.runtime.files import create_secret, load_node_key
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.object_store import BucketAddress
from consilium.storage.vault.s3 import S3Vault
from consilium.testkit.cluster import folder as cluster
from tests.unit.node.stores.migration_fixtures import as_format_1

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def made(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("stores") / "cluster"
    config = cluster.create_cluster(folder, 1)[0].config()
    with ExitStack() as stack:
        open_stores(config, owner_of(config), stack).promises.save(b"a word that was given")
    return folder


@pytest.fixture
def config(made: Path, tmp_path: Path) -> Config:
    shutil.copytree(made, tmp_path / "cluster")
    return cluster.open_cluster(tmp_path / "cluster")[0].config()


def owner_of(config: Config) -> bytes:
    return promise_owner(read_genesis(config).chain_id, load_node_key(config.key_path).public)


def refusal(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


def word_of(config: Config) -> bytes | None:
    with ExitStack() as stack:
        opened = open_stores(config, owner_of(config), stack)
        assert ChainStore(opened.chain, read_genesis(config).chain_id).tip.height == 0
        return opened.promises.load().votes


def test_a_damaged_chain_is_set_aside_and_the_vote_log_is_kept(config: Config) -> None:
    chain = config.data_dir / CHAIN_FOLDER
    (chain / "CURRENT").write_bytes(b"nonsense\n")
    with ExitStack() as stack:
        assert refusal(lambda: open_stores(config, owner_of(config), stack)) == "store.corrupt"
    assert [path.name for path in renew_stores(config)] == ["chain.damaged-1"]
    assert (config.data_dir / "chain.damaged-1" / "CURRENT").read_bytes() == b"nonsense\n"
    assert word_of(config) == b"a word that was given"


def test_an_intact_chain_is_set_aside_only_if_forced(config: Config) -> None:
    before = sorted(path.name for path in config.data_dir.iterdir())
    assert refusal(lambda: renew_stores(config)) == "store.sound"
    assert sorted(path.name for path in config.data_dir.iterdir()) == before
    assert [path.name for path in renew_stores(config, even_if_sound=True)] == ["chain.damaged-1"]
    assert word_of(config) == b"a word that was given"


def test_a_chain_that_diverged_from_the_network_is_reset(config: Config) -> None:
    disk.note_contradiction(config, "the certified header has another state root")
    assert word_of(config) == b"a word that was given"  # the note is no part of the store
    assert [path.name for path in renew_stores(config)] == ["chain.damaged-1"]
    assert refusal(lambda: renew_stores(config)) == "store.sound"  # and is gone with the store


def test_an_unmounted_disk_is_not_treated_as_a_lost_chain(config: Config) -> None:
    for folder in (config.data_dir / CHAIN_FOLDER, config.data_dir):
        shutil.rmtree(folder)
        folder.mkdir()
        for act in (lambda: renew_stores(config), lambda: word_of(config)):
            with pytest.raises(Refused, match="not mounted") as refused:
                act()
            assert refused.value.code == "store.missing"
        assert list(folder.iterdir()) == []


@pytest.mark.parametrize("harm", ["edited", "another network's", "damaged"])
def test_a_wrong_genesis_file_is_not_mistaken_for_corruption(
    config: Config, tmp_path: Path, harm: str
) -> None:
    path, good = config.genesis_path, config.genesis_path.read_bytes()
    if harm == "edited":
        path.write_bytes(good.replace(b'"local"', b'"locale"'))
        assert path.read_bytes() != good
    elif harm == "damaged":
        path.write_bytes(good[: len(good) // 2])
    else:
        other = cluster.create_cluster(tmp_path / "other", 1)[0].config()
        path.write_bytes(other.genesis_path.read_bytes())
    code = "store.wrong_chain" if harm == "another network's" else "genesis.malformed"

    def check() -> None:
        check_stores(config)

    for act in (check, lambda: renew_stores(config), lambda: renew_stores(config, even_if_sound=True)):
        assert refusal(act) == code
    path.write_bytes(good)
    assert word_of(config) == b"a word that was given"


def test_a_failed_initialisation_can_be_retried(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    """`consilium node join` on a full disk can be called again when there is room."""
    shutil.rmtree(config.data_dir)

    def full(*_: object, **__: object) -> None:
        raise Refused("store.full", "no room")

    with monkeypatch.context() as patch:
        patch.setattr(disk, "ShareVault", full)
        assert refusal(lambda: disk.init_stores(config)) == "store.full"
    disk.init_stores(config)
    assert word_of(config) is None


def test_a_missing_chain_is_recreated(config: Config) -> None:
    shutil.rmtree(config.data_dir / CHAIN_FOLDER)
    assert renew_stores(config) == []
    assert word_of(config) == b"a word that was given"


def test_a_damaged_vote_log_is_set_aside_and_replaced_by_an_empty_one(config: Config) -> None:
    votes = config.data_dir / PROMISE_FOLDER / "votes"
    votes.write_bytes(votes.read_bytes()[:-1])
    assert [path.name for path in renew_stores(config)] == ["promise.damaged-1"]  # the chain is sound
    assert word_of(config) is None


def test_write_buffer_sizes_differ_between_nodes_within_the_setting(
    config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    setting = config.storage.write_buffer_bytes
    sizes = {disk.own_buffer_bytes(setting, bytes([first]) * 32) for first in range(256)}
    assert len(sizes) == 256
    assert setting * 3 // 4 < min(sizes) < max(sizes) == setting
    asked = {}

    def noting(folder: Path, **options: int) -> LevelKV:
        asked[folder.name] = options["write_buffer_bytes"]
        return LevelKV(folder, **options)

    monkeypatch.setattr(disk, "LevelKV", noting)
    with ExitStack() as stack:
        open_stores(config, owner_of(config), stack)
    assert asked[CHAIN_FOLDER] == disk.own_buffer_bytes(setting, owner_of(config))


def test_a_running_nodes_stores_are_left_alone(config: Config) -> None:
    with ExitStack() as stack:
        open_stores(config, owner_of(config), stack)
        assert refusal(lambda: renew_stores(config)) == "store.locked"
    assert word_of(config) == b"a word that was given"


def test_the_number_of_stores_set_aside_is_limited(config: Config, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(disk, "ASIDE_MAX", 2)
    for _ in range(2):
        renew_stores(config, even_if_sound=True)
    assert refusal(lambda: renew_stores(config, even_if_sound=True)) == "store.exists"
    assert word_of(config) == b"a word that was given"


def test_the_configuration_selects_the_local_vault_or_a_bucket(
    config: Config, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[BucketAddress] = []

    class NoBucket:
        def __init__(self, address: BucketAddress) -> None:
            asked.append(address)

        def close(self) -> None:
            asked.append(asked[0])

    monkeypatch.setattr(disk, "Bucket", NoBucket)
    path = config.folder / CONFIG_FILE
    with ExitStack() as stack:
        opened = open_stores(config, owner_of(config), stack)
        assert isinstance(open_envelopes(config, opened.vault, stack), Vault)
        text = path.read_text("utf-8").replace(
            "[s3]", '[s3]\nbucket = "b"\nendpoint = "http://127.0.0.1:9"\nprefix = "p/"\naccess_key_id = "k"'
        )
        path.write_text(text, "utf-8")
        changed = load_config(path)
        assert refusal(lambda: open_envelopes(changed, opened.vault, stack)).startswith("config.")
        create_secret(config.folder / "s3.secret", "very secret")
        assert isinstance(open_envelopes(changed, opened.vault, stack), S3Vault)
        assert asked == [BucketAddress("http://127.0.0.1:9", "us-east-1", "b", "p/", "k", "very secret")]
    assert len(asked) == 2  # and closed


# --- a chain that comes as a snapshot -------------------------------------------------------------------------------


def write_row(folder: Path, key: bytes, value: bytes) -> None:
    store = LevelKV(folder)
    store.write([(key, value)], sync=True)
    store.close()


def mark_of(config: Config) -> bytes | None:
    """A row that tells one store from another."""
    store = LevelKV(config.data_dir / CHAIN_FOLDER)
    try:
        return store.get(b"mark")
    finally:
        store.close()


def staged(config: Config) -> None:
    """A store in the making that could be put in the chain's place."""
    shutil.copytree(config.data_dir / CHAIN_FOLDER, config.data_dir / SYNCING_FOLDER)
    write_row(config.data_dir / SYNCING_FOLDER, b"mark", b"synced")


def folders(config: Config) -> set[str]:
    return {path.name for path in config.data_dir.iterdir() if path.name.startswith("chain")}


def test_a_complete_snapshot_replaces_a_short_chain(config: Config) -> None:
    staged(config)
    assert disk.is_staging(config)
    disk.complete_staging(config)
    assert not disk.is_staging(config)
    assert folders(config) == {CHAIN_FOLDER, SYNCED_FOLDER}
    with ExitStack() as stack:
        assert open_stores(config, owner_of(config), stack).chain.get(b"mark") == b"synced"
    assert folders(config) == {CHAIN_FOLDER}


@pytest.mark.parametrize("old", ["long", "damaged", "gone"])
def test_a_snapshot_sets_aside_a_long_or_damaged_chain(config: Config, old: str) -> None:
    chain = config.data_dir / CHAIN_FOLDER
    staged(config)
    if old == "long":
        write_row(chain, schema.at_height(schema.BLOCK, disk.SHORT_CHAIN_HEIGHTS), b"a block")
    elif old == "damaged":
        (chain / "CURRENT").write_bytes(b"nonsense\n")
    else:  # the crash came between the two renamings
        shutil.rmtree(chain)
    disk.complete_staging(config)
    disk.install_synced(config)
    disk.install_synced(config)
    assert mark_of(config) == b"synced"
    assert folders(config) == {CHAIN_FOLDER} | ({"chain.before-snapshot-1"} if old != "gone" else set())


def test_a_partly_fetched_snapshot_never_replaces_the_chain(config: Config) -> None:
    staged(config)
    disk.install_synced(config)
    assert mark_of(config) is None
    disk.drop_staging(config)
    assert folders(config) == {CHAIN_FOLDER}


def test_a_running_nodes_chain_is_not_replaced(config: Config) -> None:
    staged(config)
    disk.complete_staging(config)
    with LockedChain(config):
        assert refusal(lambda: disk.install_synced(config)) == "store.locked"
    assert folders(config) == {CHAIN_FOLDER, SYNCED_FOLDER}


def test_a_snapshot_request_and_its_staged_data_persist(config: Config) -> None:
    disk.request_staging(config)
    disk.request_staging(config)
    assert disk.is_staging(config)
    store = disk.open_staging(config)
    store.write(
        [(schema.SYNC_FORMAT, schema.format_bytes(schema.STORE_FORMAT)), (b"mark", b"part")], sync=True
    )
    store.close()
    again = disk.open_staging(config)
    assert again.get(b"mark") == b"part"
    again.close()


@pytest.mark.parametrize("harm", ["another format", "damage", "damage that was read"])
def test_a_damaged_or_incompatible_staging_store_is_reset(config: Config, harm: str) -> None:
    folder = config.data_dir / SYNCING_FOLDER
    disk.request_staging(config)
    if harm == "damage":
        (folder / "CURRENT").write_bytes(b"nonsense\n")
    elif harm == "damage that was read":
        write_row(folder, b"a row", b"that is left")
        (folder / DAMAGED_FILE).touch()
    else:
        write_row(folder, schema.SYNC_FORMAT, schema.format_bytes(schema.STORE_FORMAT + 1))
    store = disk.open_staging(config)
    assert next(iter(store.iterate(b"")), None) is None
    store.close()


class LockedChain:
    """The chain's store, open elsewhere."""

    def __init__(self, config: Config) -> None:
        self._store = LevelKV(config.data_dir / CHAIN_FOLDER)

    def __enter__(self) -> None:
        return None

    def __exit__(self, *exception: object) -> None:
        self._store.close()


def test_a_chain_of_an_older_format_is_migrated(config: Config) -> None:
    chain_id = read_genesis(config).chain_id
    store = LevelKV(config.data_dir / CHAIN_FOLDER)
    good = dict(store.iterate(b""))
    old = as_format_1(store, chain_id)
    store.write([*((key, None) for key in good), *old.items()], sync=True)
    store.close()
    with ExitStack() as stack:
        opened = open_stores(config, owner_of(config), stack)
        assert refusal(lambda: ChainStore(opened.chain, chain_id)) == "store.older_format"
    assert disk.migrate_stores(config, lambda done, total: None)["chain"] == [1, 2]
    nothing = {"chain": [], "vault": [], "shares": []}
    assert disk.migrate_stores(config, lambda done, total: None) == nothing
    assert word_of(config) == b"a word that was given"
    store = LevelKV(config.data_dir / CHAIN_FOLDER)
    assert dict(store.iterate(b"")) == good
    store.close()
