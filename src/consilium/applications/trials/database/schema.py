"""The tables of a site's logs. The column `log` is a keyed hash of a log's name.

A participant's id is a pseudonym for one trial, and selects the key that encrypts their name and account. The
institution's key encrypts the entries, because an audit trail must stay complete. An invitation's recipients are
patients, so their own keys encrypt those rows.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

if TYPE_CHECKING:
    from alembic.operations import Operations

SCHEMA: Final = StoreSchema("trials", legacy="consilium.applications.trials.database.legacy")


def _table(
    name: str, *columns: sa.Column[bytes] | sa.Index, retainable: bool = True, unowned: Unowned | None = None
) -> sa.Table:
    return SCHEMA.table(
        name,
        sa.Column("log", sa.LargeBinary, primary_key=True),
        sa.Column("number", sa.BigInteger, primary_key=True),
        *columns,
        sa.Column("value", sa.LargeBinary, nullable=False),
        retainable=retainable,
        unowned=unowned,
    )


PEOPLE: Final = _table("people", patient_column(), sa.Column("account", sa.LargeBinary, index=True))
"""The participants. `account` is a keyed hash of a linked patient's id."""
ENTRIES: Final = _table(
    "entries",
    sa.Column("participant", sa.LargeBinary),  # a keyed hash of the participant's id
    sa.Index("ix_trials_entries_participant", "log", "participant", "number"),
    unowned=Unowned(
        "An audit trail must stay complete. An entry names only the trial's pseudonym.",
        until="the database is deleted",
    ),
)
BATCHES: Final = _table(
    "batches", unowned=Unowned("A batch holds only the hashes of entries.", until="the database is deleted")
)
INVITATIONS: Final = _table(
    "invitations",
    unowned=Unowned("An invitation's recipients have rows of their own.", until="the database is deleted"),
)
RECIPIENTS: Final = _table("recipients", patient_column(primary_key=True), retainable=False)
"""The recipients of the invitation that has the same number."""
RANKS: Final = SCHEMA.table(
    "ranks",
    sa.Column("log", sa.LargeBinary, primary_key=True),
    sa.Column("number", sa.BigInteger, primary_key=True),
    sa.Column("rank", sa.BigInteger, nullable=False, server_default="0"),
    sa.Column("ranked_ms", sa.BigInteger, nullable=False, server_default="0"),
    sa.Index("ix_trials_ranks_rank", "log", "rank", "number"),
    sa.Index("ix_trials_ranks_ranked", "log", "ranked_ms", "number"),
    short_lived="A restore lists the participants again, and a job ranks them.",
    unowned=Unowned(
        "A row holds only a position in the worklist.", until="the participant's name is deleted"
    ),
)
"""The urgency of each participant, under the number of their latest row in PEOPLE. A lower rank is more urgent.

The ranks only decide who is in a truncated worklist. A new participant has the rank 0.
"""


@SCHEMA.migration
def _index_entries_by_participant(operations: Operations, transaction: DatabaseTransaction) -> None:
    operations.add_column(ENTRIES.name, sa.Column("participant", sa.LargeBinary))
    import_module(f"{__package__}.tables").fill_entry_participants(transaction)
    transaction.rebuild_indexes(ENTRIES, "participant")


@SCHEMA.migration
def _add_ranks(operations: Operations, transaction: DatabaseTransaction) -> None:
    RANKS.create(transaction.connection, checkfirst=True)
    _reset_ranks(transaction, False)


@SCHEMA.after_restore
def _reset_ranks(transaction: DatabaseTransaction, was_replayed: bool) -> list[str]:
    latest_rows = sa.select(PEOPLE.c.log, sa.func.max(PEOPLE.c.number)).group_by(
        PEOPLE.c.log, PEOPLE.c.patient
    )
    transaction.execute(RANKS.delete())
    transaction.execute(RANKS.insert().from_select(["log", "number"], latest_rows))
    return []
