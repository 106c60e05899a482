"""The privacy hooks of the answer store. `client.commit` logs the disclosures, and the store shows none."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.questions.database.schema import MEMBERS, USED_VALUES
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the tables that include the patient, and the patient's values from which a mean was released."""
    for row in transaction.rows_of(MEMBERS, patient):
        yield "tables", {"table": row.table_id}
    for row in transaction.rows_of(USED_VALUES, patient):
        yield "values", {"table": row.table_id, "values": transaction.unpack(row.used, dict[str, object])}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
