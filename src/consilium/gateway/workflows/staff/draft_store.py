"""A store of expiring items, each of which belongs to one practitioner and has a subject.

If the subject is a patient's id, the item is encrypted under that patient's key. Any other item is encrypted under the
key of every patient whose id it contains, so that the erasure of one of them destroys it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import msgspec
import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.gateway.shared.state import rows
from consilium.gateway.workflows.staff.schema import ITEMS, MENTIONS, SCHEMA
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

LAYERS_MAX: Final = 128
"""The maximum number of encryption layers.

An item that mentions more patients is encrypted only for the first ones, but erasing any of them still deletes it.
"""
_ID: Final = re.compile(r"\b[0-9a-f]{32}\b")


class Limits(NamedTuple):
    """A store's limits. Items expire `life_s` after their last write. `own_max` is the limit per owner."""

    life_s: int
    bytes_max: int
    own_max: int
    items_max: int


class DraftStore:
    """Stores the expiring items of one `kind`. The constructor and all methods do blocking I/O."""

    def __init__(
        self, database: Database, kind: str, limits: Limits, clock_s: Callable[[], float] = wall_s
    ) -> None:
        database.prepare(SCHEMA)
        self.database: Final = database
        self._kind = kind
        self._limits = limits
        self._clock_s = clock_s

    def put(self, owner_id: bytes, subject: str, content: bytes) -> None:
        """Create or replace an item. Raises Refused `staffroom.full`."""
        life_s, bytes_max, per_owner_max, items_max = self._limits
        if len(content) > bytes_max:
            raise Refused("staffroom.full", f"{len(content)} bytes; the limit is {bytes_max}")
        is_current = self._is_current()
        with self.database.write() as transaction:
            if rows.first(transaction, ITEMS, self._is_item(owner_id, subject), is_current) is None and (
                rows.count(transaction, ITEMS, self._belongs_to(owner_id), is_current) >= per_owner_max
                or rows.count(transaction, ITEMS, ITEMS.c.kind == self._kind, is_current) >= items_max
            ):
                raise Refused(
                    "staffroom.full", f"the limits are {per_owner_max} per person and {items_max} in total"
                )
            save_item(
                transaction, self._kind, owner_id, subject, content, int((self._clock_s() + life_s) * 1_000)
            )

    def find(self, owner: bytes, subject: str) -> bytes | None:
        """Return an item, or None if it is missing or has expired."""
        return self._read(self._is_item(owner, subject)).get(subject)

    def of(self, owner: bytes) -> dict[str, bytes]:
        """Return a practitioner's items by subject."""
        return self._read(self._belongs_to(owner))

    def drop(self, owner: bytes, subject: str) -> None:
        """Delete an item if it exists."""
        item_id = _item_id(self.database, self._kind, owner, subject)
        with self.database.write() as transaction:
            transaction.execute(ITEMS.delete().where(ITEMS.c.id == item_id))
            transaction.execute(MENTIONS.delete().where(MENTIONS.c.item == item_id))

    def _read(self, condition: sa.ColumnElement[bool]) -> dict[str, bytes]:
        with self.database.read() as transaction:
            item_rows = transaction.execute(ITEMS.select().where(condition, self._is_current())).all()
            transaction.load_keys([row.patient for row in item_rows if row.patient is not None])
            return dict(filter(None, (_decrypt(transaction, row) for row in item_rows)))

    def _is_item(self, owner: bytes, subject: str) -> sa.ColumnElement[bool]:
        return ITEMS.c.id == _item_id(self.database, self._kind, owner, subject)

    def _belongs_to(self, owner: bytes) -> sa.ColumnElement[bool]:
        return ITEMS.c.owner == self.database.lookup("workspace.owner", self._kind, owner)

    def _is_current(self) -> sa.ColumnElement[bool]:
        return ITEMS.c.until_ms > int(self._clock_s() * 1_000)


def save_item(
    transaction: DatabaseTransaction, kind: str, owner_id: bytes, subject: str, content: bytes, until_ms: int
) -> None:
    """Write an item's rows."""
    database, item_id = transaction.database, _item_id(transaction.database, kind, owner_id, subject)
    is_about_one_patient = _ID.fullmatch(subject) is not None
    patient_ids = (
        [subject] if is_about_one_patient else dict.fromkeys(_ID.findall(content.decode(errors="replace")))
    )
    patient_refs = [database.patient_ref(bytes.fromhex(patient_id)) for patient_id in patient_ids]
    layers: Sequence[PatientRef | None] = patient_refs[:LAYERS_MAX] if patient_refs else (None,)
    if len(patient_refs) > 1:
        transaction.require_admitted(MENTIONS, patient_refs)  # A refusal would not undo the new keys.
        database.keys.create(patient_refs[:LAYERS_MAX])
    ciphertext = msgspec.msgpack.encode((subject, content))
    for patient_ref in layers:
        ciphertext = transaction.encrypt(patient_ref, ciphertext)
    row = {
        "id": item_id,
        "kind": kind,
        "owner": database.lookup("workspace.owner", kind, owner_id),
        "patient": layers[-1],
        "layers": len(layers),
        "value": ciphertext,
        "until_ms": until_ms,
    }
    transaction.upsert(ITEMS, row)
    if not is_about_one_patient:
        transaction.execute(MENTIONS.delete().where(MENTIONS.c.item == item_id))
        transaction.insert(
            MENTIONS,
            [{"item": item_id, "patient": patient_ref, "until_ms": until_ms} for patient_ref in patient_refs],
        )


def _item_id(database: Database, kind: str, owner: bytes, subject: str) -> bytes:
    return database.lookup("workspace.item", kind, owner, subject)


def _decrypt(transaction: DatabaseTransaction, row: sa.Row[Any]) -> tuple[str, bytes] | None:
    """Return an item's subject and value, or None if it was restored from a backup and mentions an erased patient."""
    content: bytes = row.value
    try:
        for _ in range(row.layers):
            content = transaction.decrypt(content)
    except Refused as refusal:
        if refusal.code != "database.erased":
            raise
        return None
    return msgspec.msgpack.decode(content, type=tuple[str, bytes])
