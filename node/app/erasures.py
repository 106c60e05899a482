"""Apply the ledger's erasures to the institution's database."""

from __future__ import annotations

from collections.abc import Collection

from consilium.appkit import plugins
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel import keys
from consilium.contracts.records import records
from consilium.contracts.records.tombstones import ERASED_PATIENTS, Tombstones
from consilium.database import (
    Database,
    StoreSchema,
    care_relationships,
    following,
    imaging,
    inbox,
    recorded_deaths,
    referrals,
)
from consilium.database.exchange import registrations, schema as exchange_schema
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.ingest import identity_erasure, review_erasure
from consilium.node.app.retention_expiry import retention_ends
from consilium.storage.chain import ChainStore


def apply_erasure(database: Database, chain: ChainStore, institution: bytes, patient: bytes) -> None:
    """Erase a patient if the ledger has erased them, except where the institution's hold or retention rules apply.

    This function is idempotent, and blocks the calling thread.

    Raises:
        Refused: `database.*`.
    """
    if (tombstones := ERASED_PATIENTS.get(chain.state, patient)) is not None:
        ends_on_withdrawal = database.config is not None and database.config.database.erase_on_withdrawal
        ends_by_rule = retention_ends(chain, institution, patient, ends_on_withdrawal=ends_on_withdrawal)
        retained_schemas = plugins.retained_schemas(ends_by_rule, chain.tip.time_ms)
        erase_except(database, institution, patient, tombstones, retained_schemas)


def erase_except(
    database: Database,
    institution: bytes,
    patient: bytes,
    tombstones: Tombstones,
    retained_schemas: Collection[StoreSchema],
) -> None:
    """Erase a patient from every store except the retained ones. This blocks, and raises Refused `database.*`."""
    identity_erasure.apply_erasure(
        database, plugins.schemas(), institution, patient, tombstones, retained_schemas
    )


def erase_copies(database: Database, chain: ChainStore, patient: bytes) -> None:
    """Erase the gateway's and the applications' copies of a patient's erased records. It is idempotent, and blocks.

    The erasure of a whole patient is left to `apply_erasure`, because retention rules apply to it.

    Raises:
        Refused: `database.*`.
    """
    if ERASED_PATIENTS.get(chain.state, patient) is not None:
        return

    def is_erased(record_id: bytes) -> bool:
        record = records.RECORDS.get(chain.state, record_id)
        return record is not None and records.is_erased(chain.state, record)

    WriteStore(database).erase_versions(patient, is_erased)
    if database.wallet is not None:
        review_erasure.erase_copies(database, database.wallet.root, patient, is_erased)
    stores = (care_relationships, following, imaging, inbox, recorded_deaths, referrals)
    for store in (*stores, exchange_schema):
        database.prepare(store.SCHEMA)
    with database.write() as transaction:
        for store in (*stores, registrations):
            store.erase_copies(transaction, patient, is_erased)
    for application, hooks in plugins.privacy_hooks().items():
        if hooks.erase_copies is not None:
            for schema in plugins.schemas_of(application):
                database.prepare(schema)
            with database.write() as transaction:
                hooks.erase_copies(transaction, patient, is_erased)


def reapply_erasures(database: Database, chain: ChainStore, institution: bytes) -> int:
    """Apply every erasure in the chain's state again after a restore, and return the number of erased patients.

    It is idempotent, blocks, and reads the whole state. The running node applies the erasures of later blocks.

    Raises:
        Refused: `database.*`.
    """
    patient_ids, patients_with_erasures = [], set()
    for _, key, value in chain.state_rows():
        if key[:1] == keys.ERASED_PATIENT:
            patient_ids.append(key[1:])
        elif key[:1] == keys.ERASURE:
            patients_with_erasures.add(ERASURES.decode(value).patient)
    for patient_id in patient_ids:
        apply_erasure(database, chain, institution, patient_id)
    for patient_id in patients_with_erasures:
        erase_copies(database, chain, patient_id)
    return len(patient_ids)
