"""The privacy hooks of the answer store. It reports no disclosures, because the client logs them itself."""

from __future__ import annotations

from collections.abc import Iterator

from consilium.appkit import PrivacyHooks
from consilium.applications.questions.database.schema import MEMBERS, SECURE_ROWS, USED_VALUES
from consilium.applications.questions.database.values import UsedRow
from consilium.database import DatabaseTransaction


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield the query tables that include the patient, and the patient's values that were used in released means and
    secure aggregations.
    """
    for row in transaction.rows_of(MEMBERS, patient):
        yield "tables", {"table": row.table_id}
    for row in transaction.rows_of(USED_VALUES, patient):
        yield "values", {"table": row.table_id, "values": transaction.unpack(row.used, dict[str, object])}
    for row in transaction.rows_of(SECURE_ROWS, patient):
        _, used_row = transaction.unpack(row.content, tuple[bytes, UsedRow])
        yield "aggregated", {"source": row.source, "values": used_row.values}


PRIVACY = PrivacyHooks(erase=None, export=export, account=None)
