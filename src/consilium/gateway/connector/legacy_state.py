"""Import `data/following`, where release ef180154 kept a folder with an SQLite file for each source server."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.gateway.connector.erasure import erase_blocked_subjects
from consilium.gateway.connector.state_store import (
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
        with read_sqlite(file) as old:
            if old.execute("SELECT 1 FROM sqlite_master WHERE name = 'thing'").fetchone() is None:
                continue  # The earlier release stopped while it created the file.
            try:
                values = {
                    what: json.loads(value) for what, value in old.execute("SELECT what, value FROM said")
                }
                status = values.pop(STATUS, {})
                store = SyncStateStore(database, source_id(database, file.parent.name), status.get("url", ""))
                store.register()
                resources = old.execute("SELECT name, patient, mark, fate, times FROM thing")
                while page := resources.fetchmany(ROWS_PER_STATEMENT):
                    store.note(
                        [
                            ResourceState._make((*row[:3], SyncStatus(row["fate"]), row["times"]))
                            for row in page
                        ]
                    )
                for delivery, names in old.execute("SELECT delivery, names FROM handed"):
                    if states := list(store.find(json.loads(names)).values()):
                        store.track(delivery, json.loads(names), states[0].subject)
                for what, value in (values | {UNLINKED: "url" not in status}).items():
                    store.say(what, value)
                if status:
                    store.save_status(status)
                erase_blocked_subjects(transaction)
            except ValueError as error:
                raise Refused("following.unusable", f"{file}: {error}") from None
