"""Set up a backup target, take a backup, and delete expired ones.

The snapshots are taken in the order database, chain, vault, shares, and the key store is copied last. Whatever the
queue marks as recorded is therefore in the chain, whatever the chain anchors is in the vault, and every key exists.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.config.backup_status import keys_digest, read_status, update_status
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config
from consilium.database import Database
from consilium.database.journal import POSITION
from consilium.ledger.errors import Refused
from consilium.node.backup import folders, journal, key_store, keys, stores, tables
from consilium.node.backup.owners import Owners
from consilium.node.backup.packs import PackWriter, Progress, open_index
from consilium.node.backup.repository import (
    IDENTITY,
    PACKS,
    Identity,
    Manifest,
    Repository,
    manifest_name,
    open_repository,
)
from consilium.node.backup.targets import S3_SCHEME
from consilium.node.backup.workspace import backup_lock, journal_lock, workspace
from consilium.node.stores.backup import tip_of
from consilium.node.stores.disk import Stores, read_genesis

DAY_MS: Final = 86_400_000
SPARSE_RATIO: Final = 4
"""If a backup uses less than a quarter of a pack's bytes, the next one moves its items, so that the pack can expire."""


def set_up(config: Config, database: Database, target: str, recovery_key: Path) -> bool:
    """Prepare a target and configure it. Create the recovery key unless its file exists, and return whether it did."""
    if not target.startswith(S3_SCHEME):
        target = str(Path(target).absolute())
    for path in (recovery_key, *([] if target.startswith(S3_SCHEME) else [Path(target)])):
        if any(path.resolve().is_relative_to(own.resolve()) for own in (config.folder, config.data_dir)):
            raise Refused("cli.bad_value", f"{path} would be lost with the node's folder; name another place")
    if recovery_key.resolve().is_relative_to(Path(target).resolve()):
        raise Refused("cli.bad_value", f"{recovery_key} must not be stored with the backups that it decrypts")
    config = msgspec.structs.replace(config, backup=msgspec.structs.replace(config.backup, target=target))
    is_new = not recovery_key.exists()
    with backup_lock(config), ExitStack() as on_failure:
        if is_new:
            keys.create_recovery_key(recovery_key)
            on_failure.callback(recovery_key.unlink)
        if not target.startswith(S3_SCHEME):
            Path(target).mkdir(0o700, parents=True, exist_ok=True)
        with open_repository(config, keys.load_recovery_key(recovery_key)) as repository:
            is_used = repository.target.get(IDENTITY) is not None or repository.backups()
            if is_used and key_store.database_id_of(repository) != database.keys.database_id:
                raise Refused("backup.foreign", str(repository.target))
            repository.write(IDENTITY, Identity(database.keys.database_id))
            on_failure.pop_all()
            keys.save_backup_key(config.folder / config.backup.key_file, repository.keys)
            if not repository.backups():
                update_status(
                    config.data_dir, newest="", newest_ms=0, verified="", verified_ms=0, damaged=(), keys=""
                )
        change_config(config.folder / CONFIG_FILE, {"backup.target": target})
    return is_new


def create_backup(
    config: Config, database: Database, opened: Stores, clock: Callable[[], int], progress: Progress
) -> dict[str, Any]:
    """Take a backup of stores that may be in use, replace the key store's copy, and apply the retention period."""
    with backup_lock(config), open_repository(config) as repository:
        schemas = plugins.schemas()
        shipper = journal.Shipper(repository, database, schemas, clock)
        owners = Owners(database, opened.chain, opened.vault, opened.shares)
        owners.destroy_unused_keys()
        destroyed = database.keys.destroyed()
        earlier = repository.backups()
        status = read_status(config.data_dir)
        with ExitStack() as stack:
            index = stack.enter_context(closing(open_index(workspace(config) / "index")))
            reusable = _reusable_packs(repository, earlier) - {*status.damaged}
            writer = PackWriter(repository, index, reusable, destroyed, progress)
            with journal_lock(config):  # No later segment may hold values that are older than the snapshot.
                segment = shipper.ship(always_writes_head=True)
                reading = stack.enter_context(ExitStack())
                snapshot = reading.enter_context(database.read())
                snapshot.execute(POSITION.select()).all()  # The first read fixes the snapshot.
            time_ms = clock()
            chain, vault, shares = (
                stack.enter_context(store.snapshot()) for store in (opened.chain, opened.vault, opened.shares)
            )
            height = tip_of(chain).height
            definitions = tables.save_tables(writer, snapshot, schemas)
            reading.close()  # An open snapshot keeps the database from reclaiming space.
            saved_keys = keys_digest(config)
            folders.save_files(writer, config, owners)
            stores.save_vault(writer, vault, owners)
            stores.save_shares(writer, shares, owners)
            stores.save_chain(writer, chain, height)
            packs = writer.finish()
        copy = key_store.save_key_store(repository, database.keys, segment, lambda _: progress(writer.items))
        number = 1 + max([*earlier, int(status.newest or 0)])
        manifest = Manifest(
            number,
            time_ms,
            read_genesis(config).chain_id,
            height,
            segment,
            packs,
            repository.seal(definitions),
        )
        repository.write(manifest_name(number), manifest)
        update_status(config.data_dir, newest=str(number), newest_ms=time_ms, keys=saved_keys)
        key_store.destroy_other_copies(repository, copy, segment)
        journal.prune(repository, segment)
        database.keys.forget_destroyed(destroyed)
        expired = _expired(repository, earlier, time_ms - config.backup.keep_days * DAY_MS, status.verified)
        _delete(repository, expired)
        return {
            "backup": number,
            "time_ms": time_ms,
            "height": height,
            "items": writer.items,
            "items_written": writer.written,
            "bytes_written": repository.written_bytes,
            "expired": expired,
        }


def delete_backup(config: Config, backup: int) -> None:
    """Delete one backup, and the packs that no other backup uses. The newest backup cannot be deleted."""
    with backup_lock(config), open_repository(config) as repository:
        repository.identity()
        backups = repository.backups()
        if backup not in backups:
            raise Refused("backup.missing", f"{repository.target} has no backup {backup}")
        if backup == backups[-1]:
            raise Refused("cli.bad_value", f"backup {backup} is the newest one; create another one first")
        _delete(repository, [backup])
        if read_status(config.data_dir).verified == str(backup):
            update_status(config.data_dir, verified="", verified_ms=0)


def _reusable_packs(repository: Repository, earlier: Sequence[int]) -> set[str]:
    last = repository.read_intact(manifest_name(earlier[-1]), Manifest, {}) if earlier else None
    sparse = {use.name for use in (last.packs if last else ()) if use.live_size * SPARSE_RATIO < use.size}
    return {*repository.target.names(PACKS)} - sparse


def _expired(repository: Repository, earlier: Sequence[int], before_ms: int, verified: str) -> list[int]:
    """Return the backups from before a time, except the newest verified one."""
    expired = []
    for backup in earlier:
        manifest = repository.read_intact(manifest_name(backup), Manifest, {})
        if manifest is not None and manifest.time_ms >= before_ms:
            break
        if manifest is not None and str(backup) != verified:
            expired.append(backup)
    return expired


def _delete(repository: Repository, backups: Collection[int]) -> None:
    """Delete manifests, and then all unused packs. If a manifest is damaged, its packs are unknown and all are kept."""
    repository.target.delete([manifest_name(backup) for backup in backups])
    unused = {*repository.target.names(PACKS)}
    for backup in repository.backups():
        manifest = repository.read_intact(manifest_name(backup), Manifest, {})
        if manifest is None:
            return
        unused -= {use.name for use in manifest.packs}
    repository.target.delete(sorted(unused))
