"""Import the patient index that release ef180154 kept in `data/patients/directory.sqlite`."""

from __future__ import annotations

from pathlib import Path

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.node.services.patient_index import directory
from consilium.node.services.patient_index.api import LookupLogEntry
from consilium.node.services.patient_index.key_file import LEGACY_INDEX_FILE, PATIENTS_FOLDER


def paths(config: Config) -> list[Path]:
    """Return the path of the earlier index."""
    return [config.data_dir / PATIENTS_FOLDER / LEGACY_INDEX_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the registrations and the lookup log."""
    database = transaction.database
    with read_sqlite(path) as legacy_database:
        database.keys.create(
            database.patient_ref(row[0]) for row in legacy_database.execute("SELECT patient FROM person")
        )
        for locator, *entry_fields in legacy_database.execute(
            "SELECT locator, patient, sealed, agreed, since_ms FROM person"
        ):
            directory.add_entry(transaction, locator, directory.IndexEntry(*entry_fields))
        for row in legacy_database.execute("SELECT * FROM question"):
            log_entry = LookupLogEntry(row["at_ms"], row["institution"], row["asker"])
            directory.add_request(transaction, row["digest"], row["kind"], log_entry)
            if row["patient"] is not None:
                directory.add_match(transaction, row["patient"], row["digest"], log_entry)
