"""Import `data/following`, where release ef180154 kept a folder with an SQLite file for each source server."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.protocols.connector.erasure import erase_blocked_subjects
from consilium.gateway.protocols.connector.state_store import (
    ROWS_PER_STATEMENT,
    STATUS,
    UNLINKED,
    ResourceState,
    SyncStateStore,
    SyncStatus,
    source_id,
)
from consilium.ledger.errors import Refused

FOLDER: Final = "following"
STATE_FILE: Final = "known.sqlite"


def paths(config: Config) -> list[Path]:
    """Return the folder of all servers' state."""
    return [config.data_dir / FOLDER]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import each server's resources, pending batches and sync positions."""
    database = transaction.database
    for file in sorted(path.glob(f"*/{STATE_FILE}")):
        with read_sqlite(file) as legacy_database:
            if legacy_database.execute("SELECT 1 FROM sqlite_master WHERE name = 'thing'").fetchone() is None:
                continue  # The earlier release stopped while it created the file.
            try:
                state_values = {
                    state_key: json.loads(value)
                    for state_key, value in legacy_database.execute("SELECT what, value FROM said")
                }
                status = state_values.pop(STATUS, {})
                store = SyncStateStore(database, source_id(database, file.parent.name), status.get("url", ""))
                store.register()
                resources = legacy_database.execute("SELECT name, patient, mark, fate, times FROM thing")
                while page := resources.fetchmany(ROWS_PER_STATEMENT):
                    store.save_states(
                        [
                            ResourceState._make((*row[:3], SyncStatus(row["fate"]), row["times"]))
                            for row in page
                        ]
                    )
                for batch_id, names in legacy_database.execute("SELECT delivery, names FROM handed"):
                    if states := list(store.find(json.loads(names)).values()):
                        store.track(batch_id, json.loads(names), states[0].subject)
                for state_key, value in (state_values | {UNLINKED: "url" not in status}).items():
                    store.set_value(state_key, value)
                if status:
                    store.save_status(status)
                erase_blocked_subjects(transaction)
            except ValueError as error:
                raise Refused("following.unusable", f"{file}: {error}") from None
