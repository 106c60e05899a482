"""Back up a running or stopped node, and restore it onto an empty disk.

The chain is snapshotted first, then the vault and shares. Anchored data is durable before its anchor, so it is
always in the copy. The vote log is never copied, because restoring an older one could cause equivocation. A
restored validator therefore starts without a log and catches up before voting (docs/internals/consensus.md,
"Restart").

Restore stages inside the data folder, which may be a mount point that cannot be renamed. It migrates older formats,
verifies everything, and then installs the result with one atomic rename.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

from consilium.appkit import plugins
from consilium.config import unconfirmed_periods
from consilium.config.backup_status import EARLIER_ERASURES_FILE
from consilium.config.institution_wallet import open_wallet
from consilium.config.loader import Config
from consilium.config.node_key_file import open_node_key
from consilium.config.sections import HISTORY_FILE, PORTS_FILE
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.genesis import Genesis, genesis_block
from consilium.node.stores import disk, verify
from consilium.node.stores.backup_format import (
    STORES,
    BackupReader,
    Head,
    Summary,
    write_backup,
)
from consilium.node.stores.disk import Stores
from consilium.node.stores.encryption import VAULT, with_encryption
from consilium.node.stores.migration import KINDS, OLD_TIP_FORMAT, OldTip
from consilium.node.stores.promises import promise_owner
from consilium.runtime import disk_errors
from consilium.runtime.files import (
    NAMES_OF_DISKS,
    exists,
    is_dir,
    load_node_public_key,
    names_in,
    sync_folder,
)
from consilium.storage import schema
from consilium.storage.chain import ChainStore
from consilium.storage.height import TIP_BYTES_MAX, Tip
from consilium.storage.kv import KeyValue, KeyValueReader, Write
from consilium.storage.leveldb import LevelKV
from consilium.storage.promise import PromiseStore
from consilium.storage.shares import ShareVault
from consilium.storage.vault.port import check_all
from consilium.storage.vault.rows import totals_row

RESTORING_FOLDER: Final = "restoring"
"""The staging folder for unverified data, inside the data folder."""
_FOLDERS: Final = (disk.CHAIN_FOLDER, disk.VAULT_FOLDER, disk.SHARES_FOLDER)

Progress = Callable[[str, int], None]


def backup(stores: Stores, genesis: Genesis, key: SigningKey, now_ms: int) -> Iterator[bytes]:
    """Yield a backup of these stores, which may be written to concurrently. It blocks, so iterate in a thread.

    Raises InvariantBroken if the disk fails. Close the generator to release the snapshots.
    """
    with ExitStack() as stack:
        chain = stack.enter_context(stores.chain.snapshot())
        custody_snapshots = [stack.enter_context(store.snapshot()) for store in (stores.vault, stores.shares)]
        snapshots = [chain, *custody_snapshots]
        formats = [_format_of(snapshot, name) for snapshot, name in zip(snapshots, STORES, strict=True)]
        tip = tip_of(chain)
        backup_header = Head(genesis.chain_id, key.public, tip.height, tip.block_hash, now_ms, formats)
        yield from write_backup(
            backup_header,
            ((store_index, snapshot.iterate(b"")) for store_index, snapshot in enumerate(snapshots)),
            key,
        )


def backup_stopped(config: Config, now_ms: int) -> Iterator[bytes]:
    """Yield a backup of a stopped node. Raises Refused `store.locked` if it is running, `store.*`, `config.*`."""
    genesis, key = disk.read_genesis(config), open_node_key(config)
    with ExitStack() as stack:
        stores = disk.open_stores(config, promise_owner(genesis.chain_id, key.public), stack)
        yield from backup(stores, genesis, key, now_ms)


def restore(
    config: Config,
    source: BinaryIO,
    progress: Progress = lambda unit, count: None,
    warn: Callable[[str], None] = lambda warning: None,
) -> Summary:
    """Restore this node's own backup into its empty data folder. This blocks for a long time.

    On failure it leaves nothing behind, and raises Refused `backup.*`, `store.exists`, `store.corrupt`,
    `store.newer_format`, `store.older_format`, `store.wrong_chain`, `rules.missing` or `config.*`.
    """
    genesis, public_key = disk.read_genesis(config), load_node_public_key(config.key_path)
    disk.install_restored(config)
    _require_vacant(config.data_dir)
    reader = BackupReader(source)
    _check_head(reader.head, genesis, public_key)
    staging_folder, is_new_folder = config.data_dir / RESTORING_FOLDER, not exists(config.data_dir)
    shutil.rmtree(staging_folder, ignore_errors=True)  # Remove the remains of a killed restore.
    try:
        summary = _write_stores(staging_folder, reader, progress)
        missing_envelopes = install_stores(config, staging_folder, summary.head, progress, warn)
    finally:
        shutil.rmtree(staging_folder, ignore_errors=True)
        if is_new_folder:
            with suppress(OSError):  # The folder is not empty if the restore succeeded.
                config.data_dir.rmdir()
    return replace(summary, missing=missing_envelopes)


def install_stores(
    config: Config,
    staging_folder: Path,
    head: Head | None = None,
    progress: Progress = lambda unit, count: None,
    warn: Callable[[str], None] = lambda warning: None,
) -> list[bytes]:
    """Migrate and verify the stores in `staging_folder`, add an empty vote log, and move them into the data folder.

    Return the digests of the envelopes that are missing or damaged. They do not fail the restore, because an erasure
    since the backup deletes objects from a bucket, and the node fetches the others from their replicas.
    """
    genesis, public_key = disk.read_genesis(config), load_node_public_key(config.key_path)
    disk.migrate_folders(staging_folder, lambda count, _: progress("heights rewritten", count))
    missing_envelopes = _check_restored(config, staging_folder, genesis, head, progress, warn)
    if (
        missing_envelopes and head is not None and not config.s3.bucket
    ):  # A backup file must contain all its envelopes.
        raise Refused(
            "store.corrupt",
            f"{len(missing_envelopes)} envelopes are damaged, including {missing_envelopes[0].hex()}",
        )
    PromiseStore(
        staging_folder / disk.PROMISE_FOLDER, promise_owner(genesis.chain_id, public_key), create=True
    ).close()
    _put_in_place(staging_folder, config)
    return missing_envelopes


def check_stores(config: Config, progress: Progress = lambda unit, count: None) -> dict[str, int | str]:
    """Verify all of a stopped node's stores. Return the tip's height and hash, and the counts of rows, envelopes and
    shares.

    Raises Refused `store.*`, `promise.*`, `config.*`.
    """
    genesis, public_key = disk.read_genesis(config), load_node_public_key(config.key_path)
    with ExitStack() as stack:
        disk.open_stores(config, promise_owner(genesis.chain_id, public_key), stack)
    with ExitStack() as stack:
        stores = [LevelKV(config.data_dir / folder) for folder in _FOLDERS]
        for store in stores:
            stack.callback(store.close)
        row_counts = [store.check() for store in stores]
        contents = _check_contents(config, stores, genesis, progress)
    if damaged_envelopes := contents.damaged:
        raise Refused(
            "store.corrupt",
            f"{len(damaged_envelopes)} envelopes are damaged, including {damaged_envelopes[0].hex()}",
        )
    return {
        "height": contents.tip.height,
        "tip_hash": contents.tip.block_hash.hex(),
        "rows": row_counts[0],
        "envelopes": contents.envelopes,
        "shares": contents.shares,
        **({"warning": contents.warning} if contents.warning else {}),
    }


def _format_of(store: KeyValueReader, store_name: str) -> int:
    """Return a store's format version, which may be an older one. Raises Refused `store.*` if it is mid-migration."""
    stored_format = int.from_bytes(store.get(schema.FORMAT) or b"", "big")
    schema.check_format(
        store,
        stored_format if KINDS[store_name].can_migrate_from(stored_format) else KINDS[store_name].format,
    )
    return stored_format


def tip_of(chain: KeyValueReader) -> Tip | OldTip:
    """Return the tip of a chain store in any format."""
    raw = chain.get(schema.TIP)
    if raw is None:
        raise InvariantBroken("the store has no tip")
    is_old = int.from_bytes(chain.get(schema.FORMAT) or b"", "big") <= OLD_TIP_FORMAT
    return codec.decode(raw, OldTip, TIP_BYTES_MAX) if is_old else codec.decode(raw, Tip, TIP_BYTES_MAX)


def bookkeeping_names(data_dir: Path) -> set[str]:
    """Return the names that may exist in a lost data folder, because a start of the node or a restore of the database
    writes them. They do not prevent a restore.
    """
    return {PORTS_FILE, HISTORY_FILE, EARLIER_ERASURES_FILE, *unconfirmed_periods.marker_names(data_dir)}


def _require_vacant(data_dir: Path) -> None:
    ignored_names = {RESTORING_FOLDER, *NAMES_OF_DISKS, *bookkeeping_names(data_dir)}
    if exists(data_dir) and (existing_names := sorted({*names_in(data_dir)} - ignored_names)):
        raise Refused(
            "store.exists",
            f"{data_dir} holds {', '.join(existing_names)}, which may be newer than the backup; "
            "to replace one store and "
            'keep the rest, follow "Damaged store" in docs/guides/operators/runbook.md',
        )


def _check_head(backup_header: Head, genesis: Genesis, public_key: bytes) -> None:
    if backup_header.chain_id != genesis.chain_id:
        raise Refused(
            "backup.wrong_chain", f"the backup belongs to chain {backup_header.chain_id.hex()[:16]}"
        )
    if backup_header.node != public_key:
        raise Refused("backup.wrong_node", f"the backup belongs to node {backup_header.node.hex()[:16]}")
    for store_name, backup_format in zip(STORES, backup_header.formats, strict=True):
        store_kind = KINDS[store_name]
        if not store_kind.can_migrate_from(backup_format):
            code = "store.newer_format" if backup_format > store_kind.format else "store.older_format"
            raise Refused(
                code,
                f"the backup's {store_name} has format {backup_format}; this program has {store_kind.format}",
            )


def _write_stores(staging_folder: Path, reader: BackupReader, progress: Progress) -> Summary:
    with ExitStack() as stack:
        stores: list[KeyValue] = []
        for folder in _FOLDERS:
            new_store = LevelKV(staging_folder / folder, create=True)
            stack.callback(new_store.close)
            stores.append(new_store)
        row_count = 0
        for store_index, rows in reader.rows():
            writes: list[Write] = list(rows)
            stores[store_index].write(writes, sync=False)
            row_count += len(rows)
            progress("rows", row_count)
        for store in stores:
            store.write([], sync=True)
    if reader.summary is None:
        raise InvariantBroken("a backup was read to its end but has no summary")
    return reader.summary


def _check_restored(
    config: Config,
    staging_folder: Path,
    genesis: Genesis,
    backup_header: Head | None,
    progress: Progress,
    warn: Callable[[str], None],
) -> list[bytes]:
    """Open the restored stores, check that this program supports the network's contracts, and verify the contents."""
    with ExitStack() as stack:
        stores = [LevelKV(staging_folder / folder) for folder in _FOLDERS]
        for store in stores:
            stack.callback(store.close)
        chain = ChainStore(stores[0], genesis.chain_id)
        tip = chain.tip
        if backup_header is not None and (tip.height, tip.block_hash) != (
            backup_header.height,
            backup_header.tip_hash,
        ):
            raise Refused("backup.damaged", "the chain's tip does not match the backup's header")
        try:
            plugins.rulebook().at(chain.state, tip.time_ms)
        except InvariantBroken as error:
            raise disk_errors.damage(error) from None
        contents = _check_contents(config, stores, genesis, progress)
    if contents.warning:
        warn(contents.warning)
    return contents.damaged


class _Contents(NamedTuple):
    """The verified contents of the stores.

    Envelopes are counted individually, because vault rows include chunks and tombstones.
    """

    tip: Tip
    envelopes: int
    shares: int
    damaged: list[bytes]
    warning: str = ""


def _check_contents(
    config: Config, stores: Sequence[LevelKV], genesis: Genesis, progress: Progress
) -> _Contents:
    """Verify the open chain, vault and share stores."""
    envelope_count = 0

    def report_count(checked_count: int) -> None:
        nonlocal envelope_count
        envelope_count = checked_count
        progress("envelopes", checked_count)

    chain = ChainStore(stores[0], genesis.chain_id)
    try:
        verify.check_chain(
            chain, genesis_block(genesis).header, lambda header_count, _: progress("headers", header_count)
        )
    except InvariantBroken as error:
        raise disk_errors.damage(error) from None
    share_count, wallet = ShareVault(stores[2]).share_count(), None
    if config.custodian.wallet_file and (config.s3.bucket or list(stores[1].iterate(schema.STORAGE_KEY))):
        try:
            wallet = open_wallet(config)
        except Refused as refusal:
            warning = f"The records were not compared with their digests, because the wallet did not open: {refusal}"
            return _Contents(chain.tip, totals_row(stores[1]).envelopes, share_count, [], warning)
    with ExitStack() as stack:
        envelopes = disk.open_envelopes(
            config, with_encryption(stores[1], wallet, VAULT), stack, wallet=wallet
        )
        damaged_envelopes = check_all(envelopes, report_count)
    return _Contents(chain.tip, envelope_count, share_count, damaged_envelopes)


def _put_in_place(staging_folder: Path, config: Config) -> None:
    for folder in (staging_folder, *(path for path in staging_folder.iterdir() if is_dir(path))):
        sync_folder(folder)
    (config.data_dir / PORTS_FILE).unlink(missing_ok=True)
    staging_folder.rename(config.data_dir / disk.RESTORED_FOLDER)
    sync_folder(config.data_dir)
    disk.install_restored(config)
