"""Set up a backup target, take a backup, and delete expired ones.

The snapshots are taken in the order database, chain, vault, shares, and the key store is copied last. Every write that
the ingestion queue marks as recorded is therefore in the chain, every anchored record is in the vault, and every key
exists.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection, Sequence
from contextlib import ExitStack, closing
from itertools import chain as concatenate
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.appkit import plugins
from consilium.config.backup_status import keys_digest, read_status, update_status
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config
from consilium.database import Database, retained_rows
from consilium.database.journal import journaled_versions
from consilium.ledger.errors import Refused
from consilium.node.backup import folders, journal, key_store, keys, stores, tables
from consilium.node.backup.baseline import BackupMemory, Baseline, Changes
from consilium.node.backup.owners import Owners
from consilium.node.backup.packs import PackWriter, Progress, open_index, token_of
from consilium.node.backup.repository import (
    IDENTITY,
    JOURNAL_HEAD,
    MANIFESTS,
    PACKS,
    Identity,
    Manifest,
    PackUse,
    Repository,
    manifest_name,
    open_repository,
)
from consilium.node.backup.targets import S3_SCHEME
from consilium.node.backup.workspace import backup_lock, journal_lock, workspace
from consilium.node.stores.backup import tip_of
from consilium.node.stores.change_log import RecordedStore
from consilium.node.stores.disk import Stores, read_genesis
from consilium.runtime.files import exists

DAY_MS: Final = 86_400_000
SPARSE_RATIO: Final = 4
"""The threshold for repacking. If a backup uses less than a quarter of a pack's bytes, the next backup that compares
everything moves the pack's items, so that the pack can expire.
"""


def set_up(config: Config, database: Database, target: str, recovery_key: Path) -> bool:
    """Prepare a backup target and add it to the configuration.

    Create the recovery key if its file does not exist, and return whether a new key was created.
    """
    if not target.startswith(S3_SCHEME):
        target = str(Path(target).absolute())
    for path in (recovery_key, *([] if target.startswith(S3_SCHEME) else [Path(target)])):
        if any(
            path.resolve().is_relative_to(node_folder.resolve())
            for node_folder in (config.folder, config.data_dir)
        ):
            raise Refused(
                "cli.bad_value", f"{path} would be lost with the node's folder; choose another location"
            )
    if recovery_key.resolve().is_relative_to(Path(target).resolve()):
        raise Refused("cli.bad_value", f"{recovery_key} must not be stored with the backups that it decrypts")
    config = msgspec.structs.replace(config, backup=msgspec.structs.replace(config.backup, target=target))
    is_new = not exists(recovery_key)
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
            index_folder = workspace(config) / "index"
            if keys.is_classical(config.folder / config.backup.key_file) and exists(index_folder):
                shutil.rmtree(index_folder)  # The next backup then reuses none of the earlier packs.
            keys.save_backup_key(config.folder / config.backup.key_file, repository.keys)
            if not repository.backups():
                retained_rows.move_all(database, plugins.schemas(), lambda _: None)
                database.keys.confirm_store_keys()
                update_status(
                    config.data_dir, newest="", newest_ms=0, verified="", verified_ms=0, damaged=(), keys=""
                )
        update_status(config.data_dir, recovery_key=str(recovery_key.absolute()))
        change_config(config.folder / CONFIG_FILE, {"backup.target": target})
    return is_new


def create_backup(
    config: Config,
    database: Database,
    node_stores: Stores,
    clock: Callable[[], int],
    progress: Progress,
    memory: BackupMemory | None = None,
    *,
    compares_all: bool = False,
) -> dict[str, Any]:
    """Take a backup of stores that may be in use, replace the key store's copy, and apply the retention period.

    If an erasure is waiting for its retained rows to be backed up, destroy the patient's key afterwards, and take a
    second backup to remove that key from the target.

    With the `memory` of this process's last backup, read only what has changed, unless `compares_all` is set.
    """
    memory = memory or BackupMemory()

    def take_backup() -> dict[str, Any]:
        while True:  # An attempt that gives up has dropped the baseline, so the next one compares everything.
            if report := _take_backup(config, database, node_stores, clock, progress, memory, compares_all):
                return report

    schemas = plugins.schemas()
    retained_rows.move_all(database, schemas, progress)
    postponed_patients = database.keys.postponed_patients()
    report = take_backup()
    database.keys.confirm_store_keys()
    if not postponed_patients:
        return report
    retained_rows.destroy_postponed(database, schemas, postponed_patients)
    last_report = take_backup()
    return last_report | {
        name: report[name] + last_report[name] for name in ("items_written", "bytes_written", "expired")
    }


def _take_backup(
    config: Config,
    database: Database,
    node_stores: Stores,
    clock: Callable[[], int],
    progress: Progress,
    memory: BackupMemory,
    compares_all: bool,
) -> dict[str, Any] | None:
    """Take one backup. Return None if an unchanged item has lost its key, which only a full comparison can repair."""
    with backup_lock(config), open_repository(config) as repository:
        baseline, memory.baseline = memory.baseline, None  # A backup that fails leaves no baseline.
        schemas = plugins.schemas()
        shipper = journal.Shipper(repository, database, schemas, clock, memory)
        owners = Owners(database, node_stores.chain, node_stores.vault, node_stores.shares)
        earlier_backups = repository.backups()
        status = read_status(config.data_dir)
        last_manifest = _last_manifest(repository, earlier_backups)
        intact_packs = {*repository.target.names(PACKS)} - {*status.damaged}
        with ExitStack() as stack:
            index = stack.enter_context(closing(open_index(workspace(config) / "index")))
            if (
                compares_all
                or baseline is None
                or baseline.manifest != last_manifest
                or baseline.index_token != token_of(index)
                or _needs_new_packs(baseline, intact_packs, clock() - config.backup.keep_days * DAY_MS)
            ):
                baseline = Baseline(compared_ms=clock())
            inherited_packs = baseline.manifest.packs if baseline.manifest else []
            live_stores = (node_stores.chain, node_stores.vault, node_stores.shares)
            recorders = [store.changes if isinstance(store, RecordedStore) else None for store in live_stores]
            chain_changes, vault_changes, share_changes = (
                Changes(recorder, workspace(config), has_baseline=bool(inherited_packs))
                for recorder in recorders
            )
            _destroy_unused_keys(owners, vault_changes, share_changes)
            destroyed_keys = database.keys.destroyed()
            reusable_packs = intact_packs - {pack_use.name for pack_use in _sparse_packs(last_manifest)}
            writer = PackWriter(repository, index, reusable_packs, destroyed_keys, progress, inherited_packs)
            with journal_lock(config):  # No later segment may hold values that are older than the snapshot.
                journal_segment = shipper.ship(always_writes_head=True)
                shipper.record_caches()
                # A gap belongs to the log that ends here.
                memory.note_rows(journal_segment, (), has_gap=False)
                row_changes = Changes(memory.rows, workspace(config), has_baseline=bool(inherited_packs))
                snapshot_stack = stack.enter_context(ExitStack())
                snapshot = snapshot_stack.enter_context(database.read())
                shipper.note_waiting_rows(snapshot)  # The first read fixes the snapshot.
                changed_rows = row_changes.so_far()
            time_ms = clock()
            chain, vault, shares = (stack.enter_context(store.snapshot()) for store in live_stores)
            chain_keys, vault_keys, share_keys = (
                changes.so_far() for changes in (chain_changes, vault_changes, share_changes)
            )
            height = tip_of(chain).height
            definitions = tables.save_tables(writer, snapshot, schemas, changed_rows, baseline)
            snapshot_stack.close()  # An open snapshot keeps the database from reclaiming space.
            saved_keys_digest = keys_digest(config)
            folders.save_files(writer, config, owners, baseline)
            stores.save_vault(writer, vault, owners, vault_keys)
            stores.save_shares(writer, shares, owners, share_keys)
            stores.update_chain(writer, chain, height, chain_keys, baseline.heights)
            baseline.heights = stores.grouped_heights(chain, height)
            if writer.uses_destroyed_key():
                return None
            packs = writer.finish()
            baseline.index_token = token_of(index)
        key_store_copy = key_store.update_key_store(
            repository,
            database.keys,
            journal_segment,
            lambda _: progress(writer.items),
            baseline,
            status.damaged,
            has_new_items=writer.written > 0,
        )
        backup_number = 1 + max([*earlier_backups, int(status.newest or 0)])
        manifest = Manifest(
            backup_number,
            time_ms,
            read_genesis(config).chain_id,
            height,
            journal_segment,
            packs,
            repository.seal(definitions),
        )
        repository.write(manifest_name(backup_number), manifest)
        update_status(
            config.data_dir,
            newest=str(backup_number),
            newest_ms=time_ms,
            keys=saved_keys_digest,
            journaled=journaled_versions(schemas),
        )
        key_store.destroy_other_copies(repository, key_store_copy, journal_segment)
        journal.prune(repository, journal_segment)
        database.keys.forget_destroyed(destroyed_keys)
        expired_backups = _expired_backups(
            repository, earlier_backups, time_ms - config.backup.keep_days * DAY_MS, status.verified
        )
        # Only an expired or a failed backup leaves unused packs.
        used_packs = _delete(repository, expired_backups) if expired_backups or not inherited_packs else None
        warning = _delete_old_versions(repository, used_packs)
        baseline.manifest = manifest
        memory.baseline = baseline
        return _summary(manifest, writer, repository) | {"expired": expired_backups, "warning": warning}


def _last_manifest(repository: Repository, backups: Sequence[int]) -> Manifest | None:
    return repository.read_intact(manifest_name(backups[-1]), Manifest, {}) if backups else None


def _summary(manifest: Manifest, writer: PackWriter, repository: Repository) -> dict[str, Any]:
    return {
        "backup": manifest.id,
        "time_ms": manifest.time_ms,
        "height": manifest.height,
        "items": sum(int.from_bytes(pack_use.live).bit_count() for pack_use in manifest.packs),
        "items_compared": writer.items,
        "items_written": writer.written,
        "bytes_written": repository.written_bytes,
    }


def delete_backup(config: Config, backup_number: int) -> str:
    """Delete one backup, and the packs that no other backup uses. The newest backup cannot be deleted.

    Return a warning if a versioned bucket keeps old versions, and otherwise an empty string.
    """
    with backup_lock(config), open_repository(config) as repository:
        repository.identity()
        backup_numbers = repository.backups()
        if backup_number not in backup_numbers:
            raise Refused("backup.missing", f"{repository.target} has no backup {backup_number}")
        if backup_number == backup_numbers[-1]:
            raise Refused(
                "cli.bad_value", f"backup {backup_number} is the newest one; create another one first"
            )
        used_packs = _delete(repository, [backup_number])
        if read_status(config.data_dir).verified == str(backup_number):
            update_status(config.data_dir, verified="", verified_ms=0)
        return _delete_old_versions(repository, used_packs)


def _destroy_unused_keys(owners: Owners, vault_changes: Changes, share_changes: Changes) -> None:
    vault_keys, share_keys = vault_changes.so_far(), share_changes.so_far()
    if vault_keys is None or share_keys is None:
        owners.destroy_unused_keys()
    else:
        owners.destroy_unused_keys(stores.owner_items(concatenate(vault_keys, share_keys)))


def _sparse_packs(manifest: Manifest | None) -> list[PackUse]:
    pack_uses = manifest.packs if manifest else []
    return [pack_use for pack_use in pack_uses if pack_use.live_size * SPARSE_RATIO < pack_use.size]


def _needs_new_packs(baseline: Baseline, intact_packs: Collection[str], expiry_ms: int) -> bool:
    """Return whether a pack is lost or damaged, or the sparse packs have become too large or too old."""
    pack_uses = baseline.manifest.packs if baseline.manifest else []
    sparse_bytes = sum(pack_use.size for pack_use in _sparse_packs(baseline.manifest))
    return (
        any(pack_use.name not in intact_packs for pack_use in pack_uses)
        or sparse_bytes * SPARSE_RATIO > sum(pack_use.size for pack_use in pack_uses)
        or (sparse_bytes > 0 and baseline.compared_ms < expiry_ms)
    )


def _expired_backups(
    repository: Repository, earlier_backups: Sequence[int], before_ms: int, verified_backup: str
) -> list[int]:
    """Return the backups that are older than `before_ms`, except the newest verified backup."""
    expired_backups = []
    for backup_number in earlier_backups:
        manifest = repository.read_intact(manifest_name(backup_number), Manifest, {})
        if manifest is not None and manifest.time_ms >= before_ms:
            break
        if manifest is not None and str(backup_number) != verified_backup:
            expired_backups.append(backup_number)
    return expired_backups


def _delete(repository: Repository, backup_numbers: Collection[int]) -> set[str] | None:
    """Delete manifests and then all unused packs, and return the used ones.

    If a manifest is damaged, its packs are unknown, so all are kept and the result is None.
    """
    repository.target.delete([manifest_name(backup_number) for backup_number in backup_numbers])
    used_packs: set[str] = set()
    for backup_number in repository.backups():
        manifest = repository.read_intact(manifest_name(backup_number), Manifest, {})
        if manifest is None:
            return None
        used_packs |= {pack_use.name for pack_use in manifest.packs}
    repository.target.delete(sorted({*repository.target.names(PACKS)} - used_packs))
    return used_packs


def _delete_old_versions(repository: Repository, used_packs: Collection[str] | None) -> str:
    """Delete the old versions in a versioned bucket, and return a warning if that fails, as under an object lock.

    The versions of a used pack stay, because an operator can recover a lost pack from them.
    """
    try:
        repository.target.delete_old_versions(JOURNAL_HEAD)
        repository.target.delete_old_versions(f"{MANIFESTS}/")
        if used_packs is not None:
            repository.target.delete_old_versions(f"{PACKS}/", used_packs)
    except Refused as refusal:
        return (
            f"The bucket may keep old versions of deleted backups ({refusal.detail}). "
            "Add a lifecycle rule that expires noncurrent versions."
        )
    return ""
