"""Import an earlier release's folder of patient lists."""

from __future__ import annotations

from pathlib import Path

from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.protocols.bulk.wards.list_store import member_rows, save_list
from consilium.gateway.protocols.rest.responses import decode
from consilium.gateway.shared.state.legacy import endpoint_paths, require_stopped
from consilium.ingest.matching.journal import IntakeJournal


def paths(config: Config) -> list[Path]:
    """Return the path of the legacy folder of lists, which may not exist."""
    return endpoint_paths(config, "lists")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the lists. Other files are remains of interrupted writes."""
    require_stopped(path)
    config = transaction.database.config
    systems = () if config is None else config.intake.record_number_systems
    known_patients = IntakeJournal(transaction.database, is_prepared=True)
    for file in path.glob("*.json"):
        list_type, _, identifier = file.stem.partition("-")
        try:
            resource = decode(file.read_bytes())
        except ValueError as error:
            raise ValueError(f"{file.name}: {error}") from None
        if not isinstance(resource, dict):
            raise ValueError(f"{file.name} is not a FHIR resource")
        members = member_rows(transaction.database, resource, known_patients, systems)
        save_list(transaction, list_type, identifier, resource, members)
