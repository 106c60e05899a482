"""Apply the ledger's erasures of whole patients to the institution's database."""

from __future__ import annotations

from consilium.appkit import plugins
from consilium.contracts.erasure.retention_rules import retained_by
from consilium.contracts.kernel import keys
from consilium.contracts.records.tombstones import ERASED_PATIENTS
from consilium.database import Database
from consilium.ingest import identity_erasure
from consilium.storage.chain import ChainStore


def apply_erasure(database: Database, chain: ChainStore, institution: bytes, patient: bytes) -> None:
    """Erase a patient if the ledger has erased them, except where the institution's hold or retention rules apply.

    This function is idempotent, and blocks the calling thread.

    Raises:
        Refused: `database.*`.
    """
    if (tombstones := ERASED_PATIENTS.get(chain.state, patient)) is not None:
        retained_schemas = plugins.retained_schemas(
            retained_by(chain.state, institution, patient), chain.tip.time_ms
        )
        identity_erasure.apply_erasure(
            database, plugins.schemas(), institution, patient, tombstones, retained_schemas
        )


def reapply_erasures(database: Database, chain: ChainStore, institution: bytes) -> int:
    """Apply every erasure in the chain's state again after a restore, and return the number of erased patients.

    It is idempotent, blocks, and reads the whole state. The running node applies the erasures of later blocks.

    Raises:
        Refused: `database.*`.
    """
    patient_ids = [key[1:] for _, key, _ in chain.state_rows() if key[:1] == keys.ERASED_PATIENT]
    for patient_id in patient_ids:
        apply_erasure(database, chain, institution, patient_id)
    return len(patient_ids)
