"""Verify every backup at a target, and report the state of the backups."""

from __future__ import annotations

from typing import Any

import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.config.backup_status import read_status, update_status
from consilium.config.loader import Config
from consilium.database import Database
from consilium.database.journal import CHANGES, SCHEMA, is_recording, journaled_tables
from consilium.ledger.errors import Refused
from consilium.node.backup import key_store
from consilium.node.backup.journal import JournalReader
from consilium.node.backup.keys import BackupKeys
from consilium.node.backup.packs import Progress
from consilium.node.backup.repository import (
    KEYS,
    MANIFESTS,
    Manifest,
    Pack,
    Repository,
    is_damage,
    manifest_name,
    open_repository,
)
from consilium.node.backup.upgrade import upgrade_warning
from consilium.node.backup.workspace import backup_lock


def verify_backups(
    config: Config, progress: Progress, recovery_keys: BackupKeys | None = None
) -> dict[str, Any]:
    """Read every object that a backup needs and check its signature. With the recovery key, also decrypt it.

    Record the newest backup as verified if it is restorable with its journal. `problems` in the result lists every
    damaged or missing object.
    """
    with backup_lock(config), open_repository(config, recovery_keys) as repository:
        repository.identity()
        recorded_newest = read_status(config.data_dir).newest
        backup_ids = sorted({*repository.backups(), *([int(recorded_newest)] if recorded_newest else [])})
        damage = {} if backup_ids else {MANIFESTS: f"{repository.target} has no backup yet"}
        checked_packs: set[str] = set()
        intact_ids, manifest = [], None
        for backup_id in backup_ids:
            manifest = repository.read_intact(manifest_name(backup_id), Manifest, damage)
            if manifest is not None:
                pack_names = {pack_use.name for pack_use in manifest.packs}
                for name in sorted(pack_names - checked_packs):
                    _check_decryptable(repository, repository.read_intact(name, Pack, damage))
                    checked_packs.add(name)
                    progress(len(checked_packs))
                intact_ids += [] if pack_names & damage.keys() else [backup_id]
        keys_until = _verify_key_store(repository, damage) if backup_ids else None
        intact_ids = [] if keys_until is None else intact_ids
        gaps: list[str] = []
        if manifest is not None and keys_until is not None:
            reader = JournalReader(repository, manifest.journal, keys_until)
            for segment, _ in reader.segments():
                _check_decryptable(repository, segment)
                progress(len(checked_packs))
            damage |= reader.damage
            gaps = sorted({*reader.gaps})
            if (
                manifest.id in intact_ids
                and not reader.damage
                and not any(name.startswith(KEYS) for name in damage)
            ):
                update_status(config.data_dir, verified=str(manifest.id), verified_ms=manifest.time_ms)
        update_status(config.data_dir, damaged=tuple(damage))
        return {
            "intact": intact_ids,
            "damaged": [backup_id for backup_id in backup_ids if backup_id not in intact_ids],
            "problems": list(damage.values()),
            "journal_gaps": gaps,
        }


def list_backups(repository: Repository) -> list[dict[str, Any]]:
    """Return each backup's id, time and height. A backup whose manifest is damaged has no time or height."""
    repository.identity()
    rows = []
    for backup_id in repository.backups():
        manifest = repository.read_intact(manifest_name(backup_id), Manifest, {})
        time_ms, height = (manifest.time_ms, manifest.height) if manifest else (None, None)
        rows.append({"backup": backup_id, "time_ms": time_ms, "height": height})
    return rows


def backup_state(config: Config, database: Database) -> dict[str, Any]:
    """Return the newest backups, and the erasures and changes that have not reached the target."""
    if not config.backup.target:
        raise Refused("backup.not_configured", f"{config.folder}: [backup] target is empty")
    status = read_status(config.data_dir)
    database.prepare(SCHEMA)
    with database.read() as snapshot:
        change_count = snapshot.execute(sa.select(sa.func.count()).select_from(CHANGES)).scalar_one()
        has_triggers = is_recording(snapshot, journaled_tables(plugins.schemas()).values())
    return {
        "target": config.backup.target,
        "newest": int(status.newest) if status.newest else None,
        "newest_ms": status.newest_ms or None,
        "verified": int(status.verified) if status.verified else None,
        "verified_ms": status.verified_ms or None,
        "damaged_objects": len(status.damaged),
        "erasures_waiting": database.keys.count_waiting_erasures(),
        "journal_recording": has_triggers,
        "changes_waiting": change_count,
        "backup_due": upgrade_warning(config),
    }


def _verify_key_store(repository: Repository, damage: dict[str, str]) -> int | None:
    """Return the last journal segment whose keys are in the key store's copy, or None if that copy is unusable."""
    last_segment = None
    try:
        for part in key_store.read_parts(repository, damage):
            _check_decryptable(repository, part)
            last_segment = part.journal
    except Refused as refusal:
        if not is_damage(refusal):
            raise
        return None
    return last_segment


def _check_decryptable(repository: Repository, backup_object: Any) -> None:
    if backup_object is not None and repository.keys.secret is not None:
        repository.keys.decrypt(backup_object.sealed)
