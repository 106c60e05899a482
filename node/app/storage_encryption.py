"""Encrypt existing data under the wallet's current keys while the node runs, after an upgrade or a key rotation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog

from consilium.client.wallet import Wallet
from consilium.config import backup_status
from consilium.config.loader import Config
from consilium.database.lazy import LazyDatabase
from consilium.ledger.errors import Refused, StoreFailed
from consilium.node.custody.emergency.summaries import SUFFIX
from consilium.node.services.patient_index.key_file import KEY_FILE, PATIENTS_FOLDER
from consilium.node.stores.encryption import FILES, OBJECTS, EncryptedFiles
from consilium.runtime.clock import monotonic_s
from consilium.runtime.files import paths_in
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause
from consilium.storage.vault.encrypted import EncryptedStore
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.s3 import S3Vault

POLL_S: Final = 5.0
PAUSE_FACTOR: Final = 2.0
"""The pause after a round of migration steps, as a multiple of its duration."""
PAUSE_S_MIN: Final = 0.01
PAUSE_S_MAX: Final = 60.0
RECOUNT_S: Final = 3_600.0
STEP_FILES_MAX: Final = 100
DATABASE: Final = "database"

_log = structlog.get_logger("consilium.node")


class StorageEncryption:
    """Migrates each store in small steps. A store that fails does not hold up the others."""

    def __init__(
        self,
        config: Config,
        wallet: Wallet,
        stores: Mapping[str, EncryptedStore],
        vault: EnvelopeStore,
        database: LazyDatabase,
    ) -> None:
        self._config, self._wallet, self._database = config, wallet, database
        self._steps: dict[str, Callable[[], bool]] = {
            name: partial(self._migrate_rows, name, store) for name, store in stores.items()
        }
        self._steps |= {FILES: self._migrate_files, DATABASE: self._rewrap_database_key}
        if isinstance(vault, S3Vault):
            self._steps[OBJECTS] = lambda: self._migrate_objects(vault)
        self._seeds = wallet.generations.seeds
        self._due_s = dict.fromkeys(self._steps, 0.0)
        """The unfinished stores, and the time of each one's next step."""
        self._problems: dict[str, str] = {}
        self._remaining_files: list[Path] = []
        self._old_versions = self._damaged_objects = 0
        self._damaged_rows = dict.fromkeys(stores, 0)
        self._recount_s = 0.0

    def status(self) -> dict[str, Any]:
        """Return the unfinished stores, their errors, and the numbers of values that could not be migrated."""
        return {
            "migrating": sorted(
                self._due_s if self._seeds == self._wallet.generations.seeds else self._steps
            ),
            "problems": dict(self._problems),
            "old_versions": self._old_versions,
            "damaged_objects": self._damaged_objects,
            "damaged_rows": sum(self._damaged_rows.values()),
        }

    def job(self) -> Periodic:
        """Declare the job that migrates the stores."""
        return Periodic("storage encryption", POLL_S, self._round, wait_first=False)

    async def _round(self) -> Pause | None:
        started_s, has_more = monotonic_s(), False
        if self._seeds != self._wallet.generations.seeds:
            self._seeds, self._remaining_files = self._wallet.generations.seeds, []
            self._due_s = dict.fromkeys(self._steps, 0.0)
        if started_s >= self._recount_s:
            counts = self._damaged_rows | {OBJECTS: self._old_versions + self._damaged_objects}
            self._due_s = {name: 0.0 for name, count in counts.items() if count} | self._due_s
        for name in [name for name, due_s in self._due_s.items() if due_s <= started_s]:
            try:
                is_finished = await asyncio.to_thread(self._steps[name])
            except Exception as error:  # noqa: BLE001 - The status shows it, and the other stores continue.
                is_expected = isinstance(error, Refused | StoreFailed | OSError)
                if not is_expected and name not in self._problems:
                    _log.error("jobs.item_failed", job="storage encryption", store=name, exc_info=error)
                self._problems[name] = str(error) if is_expected else repr(error)
                self._due_s[name] = monotonic_s() + POLL_S
                continue
            self._problems.pop(name, None)
            if is_finished:
                del self._due_s[name]
            elif name == DATABASE:  # It waits for a backup or a reader.
                self._due_s[name] = monotonic_s() + POLL_S
            else:
                has_more = True
        pause_s = max(PAUSE_S_MIN, PAUSE_FACTOR * (monotonic_s() - started_s))
        return Pause(min(pause_s, PAUSE_S_MAX)) if has_more else None

    def _migrate_rows(self, name: str, store: EncryptedStore) -> bool:
        if not store.migrate_step():
            return False
        self._damaged_rows[name], self._recount_s = store.count_damaged(), monotonic_s() + RECOUNT_S
        return True

    def _migrate_files(self) -> bool:
        data_dir, encrypted_files = self._config.data_dir, EncryptedFiles(self._wallet)
        paths = self._remaining_files or [
            data_dir / PATIENTS_FOLDER / KEY_FILE,
            *paths_in(data_dir / "emergency/summaries", f"*{SUFFIX}"),
        ]
        for path in paths[:STEP_FILES_MAX]:
            encrypted_files.migrate(path)
        self._remaining_files = paths[STEP_FILES_MAX:]
        return not self._remaining_files

    def _rewrap_database_key(self) -> bool:
        """Rewrap the key once a backup has the new wallet, so that a restored folder opens a surviving database."""
        if not self._database.was_created:
            return True
        keys = self._database().keys  # Opening replaces the wrapping of an earlier release.
        return not (self._seeds and backup_status.lacks_keys(self._config)) and keys.rewrap()

    def _migrate_objects(self, vault: S3Vault) -> bool:
        if not vault.migrate_step():
            return False
        self._damaged_objects = vault.retry_skipped()
        self._old_versions = vault.count_exposed_versions()
        self._recount_s = monotonic_s() + RECOUNT_S
        return True
