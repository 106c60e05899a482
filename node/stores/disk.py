"""A node's stores on disk: where they lie, how they are made, opened, and begun anew.

Four folders below the node's data folder, which fail apart from each other (docs/internals/storage.md). Nothing
here knows what
runs on them.
"""

from __future__ import annotations

import contextlib
import shutil
import ssl
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.appkit import plugins
from consilium.client.crypto.envelope import envelope_digest, envelope_hasher
from consilium.config.loader import Config
from consilium.ledger import codec
from consilium.ledger.block import BLOCK_BYTES_MAX, Block
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import Outcome, execute_genesis
from consilium.ledger.genesis import GENESIS_BYTES_MAX, Genesis, genesis_block, genesis_from_json
from consilium.ledger.state import MemoryState
from consilium.node.stores.promises import promise_owner
from consilium.runtime import disk_errors
from consilium.runtime.clock import wall_ms
from consilium.runtime.edited_files import read_edited
from consilium.runtime.files import (
    load_node_key,
    names_in,
    read_secret,
    sync_folder,
    unmounted,
    write_atomically,
)
from consilium.runtime.locks import folder_lock
from consilium.storage import schema, verify
from consilium.storage.chain import ChainStore, create_chain
from consilium.storage.kv import KeyValue
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV
from consilium.storage.migration import Progress, migrate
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
"""A chain's store in the making. Its presence says that one is wanted."""
SYNCED_FOLDER: Final = "chain.synced"
"""The same when it is complete: to be put in the chain's place."""
RENEWING_FOLDER: Final = "chain.renewing"
"""A chain that begins anew, until it is whole: a full disk leaves the old one where it was."""
OUTLIVED: Final = "before-snapshot"
"""In the name of a chain that was sound, and that a snapshot took the place of."""
RESTORED_FOLDER: Final = "restored"
"""All stores from a backup, whole and checked: to be put in their places."""
CONTRADICTED_FILE: Final = "contradicted"
"""In the chain's folder: its state is not what the network certified, whatever its checksums say."""
BUFFER_SPREAD_PARTS: Final = 4
"""Nodes' write buffers differ by up to one of so many parts."""
VAULT_BUFFER_BYTES: Final = 4 * 1024 * 1024
"""Small, and with it the tables: those that are open are mapped into memory, and a file of gigabytes is in many."""
SHARES_BUFFER_BYTES: Final = 1024 * 1024
AUTHORITIES_BYTES_MAX: Final = 1024 * 1024
ASIDE_MAX: Final = 64
LITTLE_HEIGHTS: Final = 1_000


def read_genesis(config: Config) -> Genesis:
    """The network's genesis document. Raises Refused `config.*`, `genesis.malformed`."""
    return genesis_from_json(read_edited(config.genesis_path, GENESIS_BYTES_MAX))


def init_stores(config: Config) -> None:
    """Make the stores of a new node: the chain with its genesis block executed, promise, vault and shares.

    Raises Refused `store.exists` where there is something already, `rules.missing`, `genesis.malformed`, `config.*`,
    and the codes of `runtime.disk_errors`. Where it fails, what it made is taken away again: it can be called once
    more.
    """
    made = [config.data_dir / name for name in FOLDERS if not names_in(config.data_dir / name)]
    try:
        _make_stores(config)
    except BaseException:
        for folder in made:
            shutil.rmtree(folder, ignore_errors=True)
        raise


def require_stores(config: Config) -> None:
    """Raises Refused `store.missing` where a node that had stores has none: most often its disk is not mounted."""
    if not {*names_in(config.data_dir)} & {*FOLDERS, RESTORED_FOLDER}:
        raise Refused("store.missing", f"no store in {config.data_dir}{unmounted(config.data_dir)}")


def _make_stores(config: Config) -> None:
    genesis = read_genesis(config)
    key = load_node_key(config.key_path)
    outcome = _first_outcome(genesis)
    folder = config.data_dir
    with ExitStack() as stack:
        chain = LevelKV(folder / CHAIN_FOLDER, create=True)
        stack.callback(chain.close)
        create_chain(chain, genesis_block(genesis), outcome, genesis.validator_set)
        vault = LevelKV(folder / VAULT_FOLDER, create=True, write_buffer_bytes=VAULT_BUFFER_BYTES)
        stack.callback(vault.close)
        Vault(vault, envelope_digest, create=True)
        shares = LevelKV(folder / SHARES_FOLDER, create=True, write_buffer_bytes=SHARES_BUFFER_BYTES)
        stack.callback(shares.close)
        ShareVault(shares, create=True)
        owner = promise_owner(genesis.chain_id, key.public)
        stack.callback(PromiseStore(folder / PROMISE_FOLDER, owner, create=True).close)


@dataclass(frozen=True, slots=True)
class Stores:
    """What a node keeps on disk, open."""

    chain: KeyValue
    promises: Promises
    vault: KeyValue
    shares: KeyValue


def open_stores(config: Config, owner: bytes, stack: ExitStack) -> Stores:
    """Open a node's stores; `stack` closes them. `owner` is `promise_owner`'s.

    Raises Refused `store.*`, `promise.*`: `store.wrong_chain` where the genesis file is not the one of the chain.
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
    return Stores(chain, promises, vault, shares)


def own_buffer_bytes(bytes_max: int, owner: bytes) -> int:
    """The chain's write buffer: three to four quarters of the setting, by the node.

    All nodes write the same rows, so with equal buffers all would merge at the same moment, and no quorum be spared.
    """
    return bytes_max - bytes_max // BUFFER_SPREAD_PARTS * owner[0] // 256


def open_envelopes(
    config: Config, store: KeyValue, stack: ExitStack, clock_ms: Callable[[], int] = wall_ms
) -> EnvelopeStore:
    """The institution's envelopes: in the vault's own store, or in an object store with that as its index.

    Does not wait for an object store. Raises Refused `store.*`, `vault.no_client`, `config.*`.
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
    )
    bucket = Bucket(address)
    stack.callback(bucket.close)
    return S3Vault(store, bucket, envelope_hasher, clock_ms=clock_ms)


def _check_authorities(path: Path) -> None:
    """Raises Refused `config.*` where the file has no certificates."""
    text = read_edited(path, AUTHORITIES_BYTES_MAX).decode("ascii", "replace")
    try:
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=text)
    except (ssl.SSLError, ValueError):
        raise Refused("config.invalid_value", f"{path}: [s3] ca_file: expected PEM certificates") from None


OpenStores = Callable[[Config, bytes, ExitStack], Stores]


def renew_stores(
    config: Config, *, even_if_sound: bool = False, progress: Progress = lambda done, total: None
) -> list[Path]:
    """Begin anew what is damaged of chain and promise; the node synchronises from its peers afterwards.

    The old store is set aside, not deleted: it may be evidence. The promise stays, since it is this validator's word,
    unless it is damaged: then the node is one that knows of no word it gave (the restart rule of consensus,
    docs/internals/consensus.md). Vault and shares stay: nobody can be asked for them. Returns what was set aside.

    A chain that is sound stays too. It counts as damaged where the network has certified another state than its own
    (`note_contradiction`). Raises Refused `store.sound` where nothing is damaged, unless the operator insists with
    `even_if_sound`; `store.locked` while the node runs, `rules.missing`, `genesis.malformed`, `config.*`, and whatever
    keeps a sound store from being opened (`runtime.disk_errors`, `store.wrong_chain`, `store.missing`).
    """
    genesis = read_genesis(config)
    owner = promise_owner(genesis.chain_id, load_node_key(config.key_path).public)
    outcome = _first_outcome(genesis)
    install_restored(config)
    require_stores(config)
    chain = config.data_dir / CHAIN_FOLDER
    sound = _is_sound(config, chain, genesis, None if even_if_sound else progress)
    promise = config.data_dir / PROMISE_FOLDER
    try:
        PromiseStore(promise, owner).close()
    except Refused as refusal:
        if refusal.code not in ("promise.corrupt", "promise.missing"):
            raise
        aside = _set_aside(promise)
        PromiseStore(promise, owner, create=True).close()
        if sound:
            return aside
    else:
        aside = []
        if sound:
            raise Refused("store.sound", f"{chain}: all of it was read, and nothing is damaged")
    fresh = config.data_dir / RENEWING_FOLDER
    shutil.rmtree(fresh, ignore_errors=True)
    try:
        _begin_chain(fresh, genesis, outcome)
        with folder_lock(chain):
            aside += _set_aside(chain)
        fresh.rename(chain)
    finally:
        shutil.rmtree(fresh, ignore_errors=True)
    sync_folder(config.data_dir)
    return aside


def note_contradiction(config: Config, reason: str) -> None:
    """The network has certified another state than this chain's: say so beside it, for `renew_stores`. A disk that does
    not take the note changes nothing: the next start comes to the same end, and notes it then."""
    with contextlib.suppress(OSError):
        write_atomically(config.data_dir / CHAIN_FOLDER / CONTRADICTED_FILE, f"{reason}\n".encode())


def _begin_chain(folder: Path, genesis: Genesis, outcome: Outcome) -> None:
    store = LevelKV(folder, create=True)
    try:
        create_chain(store, genesis_block(genesis), outcome, genesis.validator_set)
    finally:
        store.close()


def _is_sound(config: Config, chain: Path, genesis: Genesis, progress: Progress | None) -> bool:
    """Whether a chain's store has nothing to be begun anew for: reads all of it. Without `progress` it is to be begun
    anew whatever it is, unless it is another network's. Raises Refused as `renew_stores`."""
    if not chain.exists():
        return False  # it was set aside or removed by somebody; a disk that is not mounted leaves an empty folder
    if {CONTRADICTED_FILE, DAMAGED_FILE} & {*names_in(chain)}:
        return False
    try:
        store = LevelKV(chain)
        try:
            _require_genesis(config, store)
            if progress is None:
                return False
            store.check()
            verify.check_chain(ChainStore(store, genesis.chain_id), genesis_block(genesis).header, progress)
        except InvariantBroken as broken:
            raise disk_errors.damage(broken) from None
        finally:
            store.close()
    except Refused as refusal:
        if refusal.code == "store.corrupt":
            return False
        raise
    return True


def _require_genesis(config: Config, chain: KeyValue) -> None:
    """A genesis file that was exchanged or edited is no damage of the store: it is told before anything is compared
    with it. Raises Refused `store.wrong_chain`."""
    raw = chain.get(schema.at_height(schema.BLOCK, 0))
    try:
        own = codec.decode(raw or b"", Block, BLOCK_BYTES_MAX).header.chain_id
    except Refused:
        return  # `ChainStore` says what is missing or damaged
    named = read_genesis(config).chain_id
    if own != named:
        raise Refused(
            "store.wrong_chain",
            f"{config.genesis_path} founds chain {named.hex()[:16]}; {config.data_dir} is of chain {own.hex()[:16]}",
        )


def migrate_stores(config: Config, progress: Progress) -> dict[str, list[int]]:
    """Bring a stopped node's chain, vault and shares to their present formats. Returns the formats that each had.

    Raises Refused `store.*`: `store.locked` while the node runs, `store.newer_format`, `store.older_format`.
    """
    install_restored(config)
    install_synced(config)
    return migrate_folders(config.data_dir, progress)


def migrate_folders(folder: Path, progress: Progress) -> dict[str, list[int]]:
    """The same for the stores in a folder, by the name of each."""
    formats: dict[str, list[int]] = {}
    for kind in (CHAIN_FOLDER, VAULT_FOLDER, SHARES_FOLDER):
        store = LevelKV(folder / kind)
        try:
            formats[kind] = migrate(store, progress, kind)
        finally:
            store.close()
    return formats


def request_staging(config: Config) -> None:
    """See that the node begins with a snapshot at its next start, or goes on fetching one."""
    if not is_staging(config):
        LevelKV(config.data_dir / SYNCING_FOLDER, create=True).close()


def is_staging(config: Config) -> bool:
    """Whether a snapshot is wanted, or half fetched."""
    return (config.data_dir / SYNCING_FOLDER).exists()


def open_staging(config: Config) -> KeyValue:
    """The chain's store in the making, as far as it is; one that another program began, or that a crash damaged, is
    begun anew. Raises Refused `store.*`."""
    folder = config.data_dir / SYNCING_FOLDER
    if DAMAGED_FILE in names_in(folder):
        shutil.rmtree(folder)
    elif folder.exists():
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
    """Forget what was fetched of a snapshot: it is not wanted any more."""
    shutil.rmtree(config.data_dir / SYNCING_FOLDER)


def complete_staging(config: Config) -> None:
    """The store in the making is whole, synced and closed: say so by its name, durably."""
    (config.data_dir / SYNCING_FOLDER).rename(config.data_dir / SYNCED_FOLDER)
    sync_folder(config.data_dir)


def install_restored(config: Config) -> None:
    """Put the stores that came from a backup in their places, where there are such: after a crash, too.

    Raises Refused `store.exists` where another store has come there meanwhile.
    """
    restored = config.data_dir / RESTORED_FOLDER
    if not restored.exists():
        return
    for name in names_in(restored):
        if names_in(config.data_dir / name):
            raise Refused(
                "store.exists", f"{config.data_dir / name} is not empty, and {restored} has its like"
            )
    for name in names_in(restored):
        (restored / name).rename(config.data_dir / name)
    sync_folder(config.data_dir)
    restored.rmdir()


def install_synced(config: Config) -> None:
    """Put a chain that came as a snapshot in the place of the old one, where there is such a one: after a crash, too.

    The old one is set aside, unless it is shorter than LITTLE_HEIGHTS. Raises Refused `store.locked`.
    """
    synced, chain = config.data_dir / SYNCED_FOLDER, config.data_dir / CHAIN_FOLDER
    if not synced.exists():
        return
    if _holds_little(chain):
        shutil.rmtree(chain)
    with folder_lock(chain):
        _set_aside(chain, OUTLIVED)
    synced.rename(chain)
    sync_folder(config.data_dir)


def _first_outcome(genesis: Genesis) -> Outcome:
    """What executing genesis gives, where this program has the rules that the network is founded with.

    Raises Refused `rules.missing`, `genesis.malformed`.
    """
    state = MemoryState()
    outcome = execute_genesis(genesis, state, plugins.registry())
    state.apply(outcome.changes)
    plugins.rulebook().at(state, genesis.time_ms)
    return outcome


def _holds_little(folder: Path) -> bool:
    """Whether a sound chain is so short that nobody misses it: a newcomer's that began before it knew better."""
    try:
        store = LevelKV(folder)
    except Refused as refusal:
        if refusal.code == "store.locked":
            raise
        return False
    try:
        long = store.get(schema.at_height(schema.BLOCK, LITTLE_HEIGHTS)) is not None
        return store.get(schema.TIP) is not None and not long
    finally:
        store.close()


def _set_aside(folder: Path, why: str = "damaged") -> list[Path]:
    """Rename a folder to the first free name after its own."""
    if not folder.exists():
        return []
    numbers = range(1, ASIDE_MAX + 1)
    free = next(
        (p for n in numbers if not (p := folder.with_name(f"{folder.name}.{why}-{n}")).exists()), None
    )
    if free is None:
        raise Refused("store.exists", f"{ASIDE_MAX} copies of {folder} are kept already; move them away")
    folder.rename(free)
    return [free]
