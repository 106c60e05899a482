"""Choose the key under which a backup encrypts an envelope, a key share or a patient's file.

This is the patient's key if the ledger names a patient. Other items, such as private data and envelopes that are not
anchored yet, each get a key of their own, which the first backup after their deletion destroys.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import sqlalchemy as sa

from consilium.contracts.records import records, tombstones
from consilium.database import Database, PatientRef, StoreSchema, Unowned
from consilium.database.keys import Key
from consilium.ledger.trie_proof import key_hash
from consilium.storage import schema
from consilium.storage.kv import KeyValueReader

SCHEMA: Final = StoreSchema("backup")
ITEM_KEYS: Final = SCHEMA.table(
    "item_keys",
    sa.Column("item", sa.LargeBinary, primary_key=True),
    unowned=Unowned(
        "A row names an item for which the ledger names no patient.",
        until="the first backup after the item's deletion",
    ),
)
"""The rows of the vault and the share store that are encrypted under a per-item key."""


class NewestState:
    """The newest state in a chain store."""

    def __init__(self, chain: KeyValueReader) -> None:
        self._chain = chain

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""
        row = self._chain.get(schema.STATE + key_hash(key))
        return None if row is None else schema.state_of(row)[1]


class Owners:
    """Finds or creates the key with which a backup encrypts each item.

    A result of None means that the item has been erased and must be left out. The class reads the live stores instead
    of their snapshots, so that it never creates a key after the erasure that should destroy it.
    """

    def __init__(
        self, database: Database, chain: KeyValueReader, vault: KeyValueReader, shares: KeyValueReader
    ) -> None:
        self._database, self._state = database, NewestState(chain)
        self._vault, self._shares = vault, shares

    def of_envelope(self, digest: bytes) -> Key | None:
        """Return the key for an envelope."""
        record_id = self._vault.get(schema.ANCHORED + digest) or b""
        record = records.RECORDS.get(self._state, record_id) if record_id else None
        if record is None:
            return self._of_item(schema.ENVELOPE_SIZE + digest)
        patient = records.patient_of(self._state, record)
        return self._of_patient(patient, lambda: records.is_erased(self._state, record))

    def of_share(self, row_key: bytes) -> Key | None:
        """Return the key for a row of the share store."""
        compartment_id, epoch_number = row_key[1:-8], int.from_bytes(row_key[-8:], "big")
        stored_compartment = records.COMPARTMENTS.get(self._state, compartment_id)
        if stored_compartment is None:
            return self._of_item(row_key)
        return self._of_patient(
            stored_compartment.patient,
            lambda: tombstones.shares_erased(
                self._state, stored_compartment.patient, compartment_id, epoch_number
            ),
        )

    def is_patient(self, identity_id: bytes) -> bool:
        """Return whether an id is that of a patient on the ledger."""
        return records.PATIENTS.get(self._state, identity_id) is not None

    def of_file(self, patient: bytes) -> Key | None:
        """Return the key for a file about a patient."""
        return self._of_patient(patient, lambda: tombstones.patient_erased(self._state, patient))

    def destroy_unused_keys(self, changed_items: Iterable[bytes] | None = None) -> None:
        """Destroy the per-item keys of the items that have been deleted. Check only `changed_items`, if given."""

        def is_deleted(item: bytes) -> bool:
            return (self._shares if item.startswith(schema.SHARE) else self._vault).get(item) is None

        with self._database.read() as transaction:
            if changed_items is None:
                deleted_row_keys = {
                    row.item for page in transaction.pages(ITEM_KEYS) for row in page if is_deleted(row.item)
                }
            else:
                query = ITEM_KEYS.select().where(ITEM_KEYS.c.item == sa.bindparam("row_key"))
                deleted_row_keys = {
                    item
                    for item in filter(is_deleted, changed_items)
                    if transaction.execute(query, {"row_key": item}).first() is not None
                }
        for row_key in sorted(deleted_row_keys):
            self._database.keys.destroy(self._item_ref(row_key))
            with self._database.write() as transaction:
                transaction.execute(ITEM_KEYS.delete().where(ITEM_KEYS.c.item == row_key))

    def _of_patient(self, patient: bytes, is_erased: Callable[[], bool]) -> Key | None:
        if is_erased():
            return None
        keys, patient_ref = self._database.keys, self._database.patient_ref(patient)
        if (key := keys.of_patient(patient_ref)) is not None:
            return key
        with self._database.write():  # An erasure destroys the key under this lock.
            return None if is_erased() else keys.require(patient_ref)

    def _of_item(self, row_key: bytes) -> Key:
        with self._database.write() as transaction:
            transaction.insert_new(ITEM_KEYS, {"item": row_key})
        return self._database.keys.require(self._item_ref(row_key))

    def _item_ref(self, row_key: bytes) -> PatientRef:
        return PatientRef(self._database.lookup("backup item", row_key))
