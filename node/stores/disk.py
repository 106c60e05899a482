"""Create, open, migrate and reset a node's stores.

The data folder has four store folders, which fail independently (docs/internals/storage.md).
"""

from __future__ import annotations

import contextlib
import shutil
import ssl
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.appkit import plugins
from consilium.client.crypto.envelope import envelope_digest, envelope_hasher
from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.config.outbound import outbound_of
from consilium.consensus.promise import NEW_LOG
from consilium.ledger import codec
from consilium.ledger.block import BLOCK_BYTES_MAX, Block
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import Outcome, execute_genesis
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis, genesis_block, genesis_from_json
from consilium.ledger.state import MemoryState
from consilium.node.stores import verify
from consilium.node.stores.change_log import RecordedStore
from consilium.node.stores.encryption import OBJECTS, cipher_of
from consilium.node.stores.migration import Progress, migrate
from consilium.node.stores.promises import promise_owner
from consilium.runtime import disk_errors
from consilium.runtime.clock import wall_ms
from consilium.runtime.edited_files import read_edited
from consilium.runtime.files import (
    exists,
    load_node_public_key,
    names_in,
    read_secret,
    sync_folder,
    unmounted,
    write_atomically,
)
from consilium.runtime.locks import folder_lock
from consilium.storage import schema
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import KeyValue
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV
from consilium.storage.promise import Promises, PromiseStore
from consilium.storage.shares import ShareVault
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.object_store import Bucket, BucketAddress
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.s3 import S3Vault
from consilium.storage.vault.salvage import open_vault

CHAIN_FOLDER: Final = "chain"
PROMISE_FOLDER: Final = "promise"
VAULT_FOLDER: Final = "vault"
SHARES_FOLDER: Final = "shares"
FOLDERS: Final = (CHAIN_FOLDER, PROMISE_FOLDER, VAULT_FOLDER, SHARES_FOLDER)
SYNCING_FOLDER: Final = "chain.syncing"
"""The staging store for a snapshot sync. Its presence means that a snapshot is wanted."""
SYNCED_FOLDER: Final = "chain.synced"
"""A completed staging store, ready to replace the chain."""
RENEWING_FOLDER: Final = "chain.renewing"
"""The staging folder for a reset chain, so that a full disk leaves the old chain in place."""
SUPERSEDED_SUFFIX: Final = "before-snapshot"
"""The suffix of an intact chain that a snapshot replaced."""
RESTORED_FOLDER: Final = "restored"
"""The verified stores from a backup, ready to be moved into place."""
CONTRADICTED_FILE: Final = "contradicted"
"""A marker in the chain's folder: its state differs from the network's, even if its checksums are valid."""
BUFFER_SPREAD_PARTS: Final = 4
"""Nodes' write buffer sizes differ by up to 1/BUFFER_SPREAD_PARTS."""
VAULT_BUFFER_BYTES: Final = 32 * 1024 * 1024
"""LevelDB rewrites a part of the vault's indexes for every few buffers, so a larger buffer makes bulk loads cheaper."""
SHARES_BUFFER_BYTES: Final = 1024 * 1024
AUTHORITIES_BYTES_MAX: Final = 1024 * 1024
ASIDE_MAX: Final = 64
SHORT_CHAIN_HEIGHTS: Final = 1_000


def read_genesis(config: Config) -> Genesis:
    """Read the network's genesis document. Raises Refused `config.*`, `genesis.malformed`."""
    return genesis_from_json(read_edited(config.genesis_path, GENESIS_BYTES_MAX))


def init_stores(config: Config, *, is_first_join: bool = False) -> None:
    """Create a new node's stores: the chain with genesis executed, the vote log, the vault and the shares.

    With `is_first_join`, the vote log states that the node has never voted, which lets it found the network. Otherwise
    the log counts as lost, and the node waits for the current validators.

    On failure it removes what it created, so it can be retried. Raises Refused `store.exists`, `rules.missing`,
    `genesis.malformed`, `config.*`, and the codes of `runtime.disk_errors`.
    """
    new_folders = [config.data_dir / name for name in FOLDERS if not names_in(config.data_dir / name)]
    try:
        _make_stores(config, is_first_join)
    except BaseException:
        for folder in new_folders:
            shutil.rmtree(folder, ignore_errors=True)
        raise


def require_stores(config: Config) -> None:
    """Raise Refused `store.missing` if the data folder has no stores, usually because its disk is not mounted."""
    if not {*names_in(config.data_dir)} & {*FOLDERS, RESTORED_FOLDER}:
        raise Refused("store.missing", f"no store in {config.data_dir}{unmounted(config.data_dir)}")


def _make_stores(config: Config, is_first_join: bool) -> None:
    genesis = read_genesis(config)
    public_key = load_node_public_key(config.key_path)
    outcome = _genesis_outcome(genesis)
    folder = config.data_dir
    with ExitStack() as stack:
        chain = LevelKV(folder / CHAIN_FOLDER, create=True)
        stack.callback(chain.close)
        create_chain(chain, genesis_block(genesis), outcome, genesis.validator_set)
        _make_custody_store(config, VAULT_FOLDER)
        _make_custody_store(config, SHARES_FOLDER)
        owner = promise_owner(genesis.chain_id, public_key)
        vote_log = PromiseStore(folder / PROMISE_FOLDER, owner, create=True)
        stack.callback(vote_log.close)
        if is_first_join:
            vote_log.save(codec.encode(NEW_LOG.votes))


def _make_custody_store(config: Config, store_name: str) -> None:
    buffer_bytes = VAULT_BUFFER_BYTES if store_name == VAULT_FOLDER else SHARES_BUFFER_BYTES
    with contextlib.closing(
        LevelKV(config.data_dir / store_name, create=True, write_buffer_bytes=buffer_bytes)
    ) as store:
        if store_name == VAULT_FOLDER:
            Vault(store, envelope_digest, create=True)
        else:
            ShareVault(store, create=True)


def replace_lost_stores(config: Config) -> list[str]:
    """Create an empty vault or share store if it is absent, for the other custodians to refill. Return their names.

    Raises Refused `store.missing` if the data folder has no store at all, because its disk may not be mounted.
    """
    install_restored(config)
    require_stores(config)
    lost_stores = [name for name in (VAULT_FOLDER, SHARES_FOLDER) if not names_in(config.data_dir / name)]
    for name in lost_stores:
        _make_custody_store(config, name)
    return lost_stores


@dataclass(frozen=True, slots=True)
class Stores:
    """A node's open stores."""

    chain: KeyValue
    promises: Promises
    vault: KeyValue
    shares: KeyValue


def open_stores(config: Config, owner: bytes, stack: ExitStack) -> Stores:
    """Open a node's stores, and register them with `stack` for closing. `owner` is the result of `promise_owner`.

    Raises Refused `store.*` or `promise.*`, such as `store.wrong_chain` if the genesis file does not match the chain.
    """
    folder = config.data_dir
    section = config.storage
    install_restored(config)
    install_synced(config)
    chain = LevelKV(
        folder / CHAIN_FOLDER,
        write_buffer_bytes=own_buffer_bytes(section.write_buffer_bytes, owner),
        cache_bytes=section.cache_bytes,
    )
    stack.callback(chain.close)
    _require_genesis(config, chain)
    vault = open_vault(folder / VAULT_FOLDER, write_buffer_bytes=VAULT_BUFFER_BYTES)
    stack.callback(vault.close)
    shares = LevelKV(folder / SHARES_FOLDER, write_buffer_bytes=SHARES_BUFFER_BYTES)
    stack.callback(shares.close)
    promises = PromiseStore(folder / PROMISE_FOLDER, owner)
    stack.callback(promises.close)
    return Stores(RecordedStore(chain), promises, RecordedStore(vault), RecordedStore(shares))


def own_buffer_bytes(bytes_max: int, owner_id: bytes) -> int:
    """Return the chain's write buffer size, between 75% and 100% of the setting depending on the node.

    All nodes write the same rows, so equal buffers would make them all compact at once and stall the quorum.
    """
    return bytes_max - bytes_max // BUFFER_SPREAD_PARTS * owner_id[0] // 256


def open_envelopes(
    config: Config,
    store: KeyValue,
    stack: ExitStack,
    clock_ms: Callable[[], int] = wall_ms,
    wallet: Wallet | None = None,
) -> EnvelopeStore:
    """Open the envelope store: the local vault, or an object store with the local one as its index.

    The wallet encrypts the objects, and `store` must encrypt its own rows (`with_encryption`). The call does not wait
    for the object store. Raises Refused `store.*`, `vault.no_client`, `config.*`.
    """
    section = config.s3
    if not section.bucket:
        return Vault(store, envelope_digest, hasher=envelope_hasher, clock_ms=clock_ms)
    if section.ca_file:
        _check_authorities(config.folder / section.ca_file)
    address = BucketAddress(
        endpoint=section.endpoint,
        region=section.region,
        bucket=section.bucket,
        prefix=section.prefix,
        access_key_id=section.access_key_id,
        secret_access_key=read_secret(config.folder / section.secret_file),
        addressing=section.addressing,
        ca_file=str(config.folder / section.ca_file) if section.ca_file else "",
        outbound=outbound_of(config),
    )
    bucket = Bucket(address)
    stack.callback(bucket.close)
    cipher = None if wallet is None else cipher_of(wallet, OBJECTS)
    return S3Vault(store, bucket, envelope_hasher, clock_ms=clock_ms, cipher=cipher)


def _check_authorities(path: Path) -> None:
    """Raise Refused `config.*` if the file contains no certificates."""
    certificates_pem = read_edited(path, AUTHORITIES_BYTES_MAX).decode("ascii", "replace")
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=certificates_pem)
    except ssl.SSLError, ValueError:
        raise Refused("config.invalid_value", f"{path}: [s3] ca_file: expected PEM certificates") from None


OpenStores = Callable[[Config, bytes, ExitStack], Stores]


def renew_stores(
    config: Config, *, even_if_sound: bool = False, progress: Progress = lambda checked_count, total: None
) -> list[Path]:
    """Reset a damaged chain or vote log, so that the node resynchronises from its peers. Return the folders set aside.

    Old stores are kept as possible evidence. An intact vote log is kept; without one, the restart rule applies
    (docs/internals/consensus.md). The vault and shares are always kept, because peers may lack their contents. An
    intact chain is kept too, unless `note_contradiction` marked it as diverged.

    Raises Refused `store.sound` if nothing is damaged and `even_if_sound` is false, `store.locked` while the node
    runs, `rules.missing`, `genesis.malformed`, `config.*`, and the errors of opening a store
    (`runtime.disk_errors`, `store.wrong_chain`, `store.missing`).
    """
    genesis = read_genesis(config)
    owner = promise_owner(genesis.chain_id, load_node_public_key(config.key_path))
    _genesis_outcome(genesis)  # Report missing rules before anything is set aside.
    install_restored(config)
    require_stores(config)
    chain_folder = config.data_dir / CHAIN_FOLDER
    is_sound = _is_sound(config, chain_folder, genesis, None if even_if_sound else progress)
    vote_log_folder = config.data_dir / PROMISE_FOLDER
    try:
        PromiseStore(vote_log_folder, owner).close()
    except Refused as refusal:
        if refusal.code not in ("promise.corrupt", "promise.missing"):
            raise
        set_aside_folders = _set_aside(vote_log_folder)
        PromiseStore(vote_log_folder, owner, create=True).close()
        if is_sound:
            return set_aside_folders
    else:
        set_aside_folders = []
        if is_sound:
            raise Refused("store.sound", f"{chain_folder}: the whole store was read, and nothing is damaged")
    new_chain_folder = config.data_dir / RENEWING_FOLDER
    shutil.rmtree(new_chain_folder, ignore_errors=True)
    try:
        begin_chain(new_chain_folder, genesis)
        with folder_lock(chain_folder):
            set_aside_folders += _set_aside(chain_folder)
        new_chain_folder.rename(chain_folder)
    finally:
        shutil.rmtree(new_chain_folder, ignore_errors=True)
    sync_folder(config.data_dir)
    return set_aside_folders


def note_contradiction(config: Config, reason: str) -> None:
    """Mark the chain as diverged from the network, for `renew_stores`.

    A failed write is ignored, because the next start detects the divergence again.
    """
    with contextlib.suppress(OSError):
        write_atomically(config.data_dir / CHAIN_FOLDER / CONTRADICTED_FILE, f"{reason}\n".encode())


def begin_chain(folder: Path, genesis: Genesis) -> None:
    """Create a chain store that holds only the genesis block."""
    outcome = _genesis_outcome(genesis)
    store = LevelKV(folder, create=True)
    try:
        create_chain(store, genesis_block(genesis), outcome, genesis.validator_set)
    finally:
        store.close()


def _is_sound(config: Config, chain_folder: Path, genesis: Genesis, progress: Progress | None) -> bool:
    """Read the whole chain store and return whether it is intact.

    Without `progress`, only check its network and return False. Raises Refused like `renew_stores`.
    """
    if not exists(chain_folder):
        return False  # It was moved or removed. An unmounted disk would leave an empty folder.
    if {CONTRADICTED_FILE, DAMAGED_FILE} & {*names_in(chain_folder)}:
        return False
    try:
        store = LevelKV(chain_folder)
        try:
            _require_genesis(config, store)
            if progress is None:
                return False
            store.check()
            verify.check_chain(ChainStore(store, genesis.chain_id), genesis_block(genesis).header, progress)
        except InvariantBroken as error:
            raise disk_errors.damage(error) from None
        finally:
            store.close()
    except Refused as refusal:
        if refusal.code == "store.corrupt":
            return False
        raise
    return True


def _require_genesis(config: Config, chain: KeyValue) -> None:
    """Raise Refused `store.wrong_chain` if the genesis file does not match the store, before that can be mistaken for
    corruption.
    """
    raw = chain.get(schema.at_height(schema.BLOCK, 0))
    try:
        stored_chain_id = codec.decode(raw or b"", Block, BLOCK_BYTES_MAX).header.chain_id
    except Refused:
        return  # `ChainStore` reports what is missing or damaged
    genesis_chain_id = read_genesis(config).chain_id
    if stored_chain_id != genesis_chain_id:
        raise Refused(
            "store.wrong_chain",
            f"{config.genesis_path} defines chain {genesis_chain_id.hex()[:16]}; {config.data_dir} belongs to chain "
            f"{stored_chain_id.hex()[:16]}",
        )


def migrate_stores(config: Config, progress: Progress) -> dict[str, list[int]]:
    """Migrate a stopped node's chain, vault and shares to the current formats. Return the formats that each had.

    Raises Refused `store.*`: `store.locked` while the node runs, `store.newer_format`, `store.older_format`.
    """
    install_restored(config)
    install_synced(config)
    return migrate_folders(config.data_dir, progress)


def migrate_folders(folder: Path, progress: Progress) -> dict[str, list[int]]:
    """Migrate the stores in a folder, and return their formats by store name."""
    formats: dict[str, list[int]] = {}
    for store_name in (CHAIN_FOLDER, VAULT_FOLDER, SHARES_FOLDER):
        store = LevelKV(folder / store_name)
        try:
            formats[store_name] = migrate(store, progress, store_name)
        finally:
            store.close()
    return formats


@contextlib.contextmanager
def open_chain(config: Config) -> Iterator[ChainStore]:
    """Open a stopped node's chain. Raises Refused `store.*`."""
    with contextlib.closing(LevelKV(config.data_dir / CHAIN_FOLDER)) as store:
        yield ChainStore(store, read_genesis(config).chain_id)


def request_staging(config: Config) -> None:
    """Make the node start or resume a snapshot sync at its next start."""
    if not is_staging(config):
        LevelKV(config.data_dir / SYNCING_FOLDER, create=True).close()


def is_staging(config: Config) -> bool:
    """Return whether a snapshot sync has been requested or is partly done."""
    return exists(config.data_dir / SYNCING_FOLDER)


def open_staging(config: Config) -> KeyValue:
    """Open the snapshot staging store.

    It is reset if another version created it or a crash damaged it. Raises Refused `store.*`.
    """
    folder = config.data_dir / SYNCING_FOLDER
    if DAMAGED_FILE in names_in(folder):
        shutil.rmtree(folder)
    elif exists(folder):
        try:
            store = LevelKV(folder, write_buffer_bytes=config.storage.write_buffer_bytes)
        except Refused as refusal:
            if refusal.code not in ("store.corrupt", "store.missing"):
                raise
        else:
            try:
                if store.get(schema.SYNC_FORMAT) is not None:
                    schema.check_format(store, schema.STORE_FORMAT, schema.SYNC_FORMAT)
                return store
            except Refused:
                store.close()
        shutil.rmtree(folder)
    return LevelKV(folder, create=True, write_buffer_bytes=config.storage.write_buffer_bytes)


def drop_staging(config: Config) -> None:
    """Delete a partly fetched snapshot."""
    shutil.rmtree(config.data_dir / SYNCING_FOLDER)


def complete_staging(config: Config) -> None:
    """Durably mark the synced and closed staging store as complete by renaming it."""
    (config.data_dir / SYNCING_FOLDER).rename(config.data_dir / SYNCED_FOLDER)
    sync_folder(config.data_dir)


def install_restored(config: Config) -> None:
    """Move any restored stores into place. This also completes an interrupted move.

    Raises Refused `store.exists` if another store has appeared there.
    """
    restored_folder = config.data_dir / RESTORED_FOLDER
    if not exists(restored_folder):
        return
    for name in names_in(restored_folder):
        if names_in(config.data_dir / name):
            raise Refused(
                "store.exists",
                f"{config.data_dir / name} is not empty, and {restored_folder} holds a store of the same name",
            )
    for name in names_in(restored_folder):
        (restored_folder / name).rename(config.data_dir / name)
    sync_folder(config.data_dir)
    restored_folder.rmdir()


def install_synced(config: Config) -> None:
    """Replace the chain with a completed snapshot store, if there is one. This also completes an interrupted move.

    The old chain is set aside, or deleted if it is shorter than SHORT_CHAIN_HEIGHTS. Raises Refused `store.locked`.
    """
    synced_folder, chain_folder = config.data_dir / SYNCED_FOLDER, config.data_dir / CHAIN_FOLDER
    if not exists(synced_folder):
        return
    if _is_short_chain(chain_folder):
        shutil.rmtree(chain_folder)
    with folder_lock(chain_folder):
        _set_aside(chain_folder, SUPERSEDED_SUFFIX)
    synced_folder.rename(chain_folder)
    sync_folder(config.data_dir)


def _genesis_outcome(genesis: Genesis) -> Outcome:
    """Execute genesis, and check that this program supports its contracts.

    Raises Refused `rules.missing`, `genesis.malformed`.
    """
    state = MemoryState()
    outcome = execute_genesis(genesis, state, plugins.registry())
    state.apply(outcome.changes)
    plugins.rulebook().at(state, genesis.time_ms)
    return outcome


def _is_short_chain(folder: Path) -> bool:
    """Return whether an intact chain is short enough to delete, like that of a node that has just joined."""
    try:
        store = LevelKV(folder)
    except Refused as refusal:
        if refusal.code == "store.locked":
            raise
        return False
    try:
        is_long = store.get(schema.at_height(schema.BLOCK, SHORT_CHAIN_HEIGHTS)) is not None
        return store.get(schema.TIP) is not None and not is_long
    finally:
        store.close()


def _set_aside(folder: Path, reason: str = "damaged") -> list[Path]:
    """Rename a folder by appending the reason and the first free number."""
    if not exists(folder):
        return []
    numbers = range(1, ASIDE_MAX + 1)
    free_path = next(
        (
            path
            for number in numbers
            if not exists(path := folder.with_name(f"{folder.name}.{reason}-{number}"))
        ),
        None,
    )
    if free_path is None:
        raise Refused("store.exists", f"{ASIDE_MAX} copies of {folder} already exist; move them elsewhere")
    folder.rename(free_path)
    return [free_path]
