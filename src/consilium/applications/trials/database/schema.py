"""The tables of a site's logs. The column `log` is a keyed hash of a log's name.

A participant's id is a pseudonym for one trial, and selects the key that encrypts their name and account. The
institution's key encrypts the entries, because an audit trail must stay complete. An invitation's recipients are
patients, so their own keys encrypt those rows.

All tables are journaled, because restoring a backup must not lose entries whose Merkle roots are on the ledger.
"""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("trials", legacy="consilium.applications.trials.database.legacy")


def _table(name: str, *columns: sa.Column[bytes], retainable: bool = True) -> sa.Table:
    return SCHEMA.table(
        name,
        sa.Column("log", sa.LargeBinary, primary_key=True),
        sa.Column("number", sa.BigInteger, primary_key=True),
        *columns,
        sa.Column("value", sa.LargeBinary, nullable=False),
        journaled=True,
        retainable=retainable,
    )


PEOPLE: Final = _table("people", patient_column(), sa.Column("account", sa.LargeBinary, index=True))
"""The participants. `account` is a keyed hash of a linked patient's id."""
ENTRIES: Final = _table("entries")
BATCHES: Final = _table("batches")
INVITATIONS: Final = _table("invitations")
RECIPIENTS: Final = _table("recipients", patient_column(primary_key=True), retainable=False)
"""The recipients of the invitation that has the same number."""
