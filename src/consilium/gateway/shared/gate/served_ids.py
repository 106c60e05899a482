"""Remember the patient of each resource that this network's ledger cannot locate.

For example, an auditor finds an AuditEvent by a search, and reads it by its id after a restart. Its id is a digest that
names no patient. The same holds for another network's record. A row only says which chart to open, and grants nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Final

import sqlalchemy as sa
import structlog

from consilium.database import Database, StoreSchema, patient_column
from consilium.ledger.errors import Refused

SAVE_TIMEOUT_S: Final = 2.0

SCHEMA: Final = StoreSchema("served_ids")
IDS: Final = SCHEMA.table(
    "ids",
    sa.Column("id", sa.LargeBinary, primary_key=True),  # a keyed hash
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)

_log = structlog.get_logger("gateway")


class ServedIds:
    """The ids that the institution's gateways have served. The constructor blocks."""

    def __init__(self, database: Database) -> None:
        database.prepare(SCHEMA)
        self._database = database

    async def save(self, patient: bytes, resource_ids: Iterable[str]) -> None:
        """Store the ids that are new. A failure does not fail the read, and the chart's next opening tries again."""
        database, patient_ref = self._database, self._database.patient_ref(patient)

        def find_new_keys() -> set[bytes]:
            keys = {self._key(resource_id) for resource_id in resource_ids}
            with database.read() as transaction:
                stored_keys = transaction.execute(sa.select(IDS.c.id).where(IDS.c.patient == patient_ref))
                return keys - {row.id for row in stored_keys.all()}

        def insert(keys: set[bytes]) -> None:
            with database.write() as transaction:
                if transaction.admits(IDS, patient_ref):
                    row = {"patient": patient_ref, "value": transaction.encrypt(patient_ref, patient)}
                    transaction.upsert(IDS, [{"id": key, **row} for key in sorted(keys)])

        try:
            async with asyncio.timeout(SAVE_TIMEOUT_S):
                if new_keys := await database.query(find_new_keys):
                    await database.run(insert, new_keys)
        except (Refused, TimeoutError) as error:
            _log.warning(
                "gateway.refused", code=getattr(error, "code", "database.locked"), detail=SCHEMA.name
            )

    async def patient_of(self, resource_id: str) -> bytes | None:
        """Return the patient whose chart had this id, or None. Raises Refused `database.*`."""

        def find() -> bytes | None:
            query = sa.select(IDS.c.value).where(IDS.c.id == self._key(resource_id))
            with self._database.read() as transaction:
                value = transaction.execute(query).scalar()
                return None if value is None else transaction.decrypt(value)

        return await self._database.query(find)

    def _key(self, resource_id: str) -> bytes:
        return self._database.lookup("gateway.served id", resource_id)
