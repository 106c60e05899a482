"""Erase an institution's data about a patient, including the link from their ledger account to the person.

The ledger holds only pseudonyms. The institution's database and any wallet file outside it link a pseudonym to a
person. The operator must deal with copies of such files in snapshots and backups (docs/concepts/erasure.md).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

from consilium.contracts.records.tombstones import Tombstones
from consilium.database import Database, StoreSchema, wallet_folder
from consilium.ingest.queue import erasure
from consilium.ledger.errors import Refused
from consilium.runtime.files import names_in, sync_folder


@dataclass(frozen=True, slots=True)
class IdentityErasureResult:
    """What was erased: the journal's person entry, the number of import entries, and the wallet."""

    person: bool
    imports: int
    wallet: Path | None


def apply_erasure(
    database: Database,
    schemas: Iterable[StoreSchema],
    institution: bytes,
    patient: bytes,
    tombstones: Tombstones,
    retained: Collection[StoreSchema] = (),
) -> None:
    """Apply the ledger's erasure of a whole patient to the database. It is idempotent.

    If the institution's legal hold spares its records, only the patient's pending records are deleted.
    The stores in `retained` keep their rows under a retention rule.

    Raises:
        Refused: `database.*`.
    """
    if all(institution in tombstone.spared for tombstone in tombstones.stones):
        erasure.stop_ingestion(database, patient)
    else:
        database.erase(patient, schemas, retained)


def destroy_mapping(
    database: Database,
    schemas: Iterable[StoreSchema],
    identity: bytes,
    wallets: Path | None = None,
    retained: Collection[StoreSchema] = (),
) -> IdentityErasureResult:
    """Erase an account from the database, and delete its file in the folder `wallets`. It is safe to repeat.

    The first result also reports what the node has already erased automatically. The stores in `retained` keep
    their rows.

    Raises:
        Refused: `database.*` or `wallet.unwritable`.
    """
    database.erase(identity, schemas, retained)
    report, config = erasure.report_of(database, identity), database.config
    managed_folder = None if config is None else wallet_folder.folder_of(config)
    wallet_path = managed_folder / identity.hex() if managed_folder is not None and report.wallet else None
    if wallets is not None:
        wallet_path = _remove_files(database, wallets, identity, report.file_mark) or wallet_path
    erasure.forget_report(database, identity)
    return IdentityErasureResult(report.person, report.imports, wallet_path)


def _remove_files(database: Database, folder: Path, identity: bytes, wallet_file_hash: bytes) -> Path | None:
    removed_path = None
    try:
        for name_match in filter(None, map(wallet_folder.WALLET_NAME.fullmatch, names_in(folder))):
            is_marked = (
                name_match["key"]
                and erasure.wallet_file_mark(database, identity, name_match["key"]) == wallet_file_hash
            )
            if is_marked or name_match["account"] == identity.hex():
                removed_path = folder / name_match.string
                removed_path.unlink(missing_ok=True)
                sync_folder(folder)
    except OSError as error:
        raise Refused("wallet.unwritable", f"{removed_path or folder}: {error.strerror}") from None
    return removed_path
