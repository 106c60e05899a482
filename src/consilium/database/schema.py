"""The declaration of a store: its tables, migrations and hooks. The layer's own tables are declared here too."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

import sqlalchemy as sa

if TYPE_CHECKING:
    from alembic.operations import Operations

    from consilium.database.transaction import DatabaseTransaction

    Migration: TypeAlias = Callable[[Operations, DatabaseTransaction], None]
    ErasureHook: TypeAlias = Callable[[DatabaseTransaction, bytes], None]
    RestoreHook: TypeAlias = Callable[[DatabaseTransaction, bool], list[str]]

PATIENT: Final = "patient"
"""The name of the column that assigns a row to a patient."""
NAME_CHARS_MAX: Final = 63
"""PostgreSQL's limit for the name of a table."""


def patient_column(*, primary_key: bool = False, nullable: bool = False) -> sa.Column[bytes]:
    """Return the column that holds a row's `PatientRef`.

    An erasure deletes the patient's rows in every table that has this column, and a backup encrypts them under the
    patient's key.
    """
    return sa.Column(PATIENT, sa.LargeBinary, primary_key=primary_key, nullable=nullable)


class StoreSchema:
    """A named group of tables that one part of the program owns. Its version is 1 plus its number of migrations.

    Args:
        name: The store's name, and the prefix of its tables.
        legacy: The full name of a module that imports an earlier release's files (`database.legacy`).
        after: The modules of the stores that must be prepared first, because this one reads their tables.
    """

    def __init__(self, name: str, *, legacy: str | None = None, after: tuple[str, ...] = ()) -> None:
        self.name = name
        self.legacy = legacy
        self.after = after
        self.metadata = sa.MetaData()
        self.migrations: list[Migration] = []
        self.erasure_hooks: list[ErasureHook] = []
        self.restore_hooks: list[RestoreHook] = []

    @property
    def version(self) -> int:
        """The version that this program writes."""
        return 1 + len(self.migrations)

    @property
    def tables(self) -> list[sa.Table]:
        """The store's tables."""
        return list(self.metadata.tables.values())

    def table(
        self,
        name: str,
        *items: sa.schema.SchemaItem,
        journaled: bool = False,
        backed_up: bool = True,
        retainable: bool = True,
    ) -> sa.Table:
        """Declare the table `<store>_<name>`, and index its patient column.

        Args:
            name: The table's name within the store.
            items: Its columns and indexes. It needs a primary key, and takes serial numbers from
                `DatabaseTransaction.next_number`. It cannot have foreign keys, because erasure and restore work
                table by table.
            journaled: Whether each change is shipped to the backup target at once. Use it for state that the ledger
                cannot reconstruct and that must never go back in time.
            backed_up: False for short-lived rows that a restore must not bring back, such as tokens and leases.
            retainable: False for rows that an erasure deletes even if a retention rule keeps the store's data.
        """
        info = {"journaled": journaled, "backed_up": backed_up, "retainable": retainable}
        table = sa.Table(f"{self.name}_{name}", self.metadata, *items, info=info, implicit_returning=False)
        if not table.primary_key or table.foreign_keys or len(table.name) > NAME_CHARS_MAX:
            raise ValueError(
                f"{table.name} needs a primary key, no foreign key and a name of at most {NAME_CHARS_MAX} characters"
            )
        for column in table.primary_key:
            column.autoincrement = False
        indexed_columns = [
            table.primary_key.columns[0].name,
            *(index.columns[0].name for index in table.indexes),
        ]
        if PATIENT in table.c and PATIENT not in indexed_columns:
            sa.Index(f"ix_{table.name}_{PATIENT}", table.c[PATIENT])
        return table

    def migration(self, step: Migration) -> Migration:
        """Register the next migration, which receives Alembic's operations. Never change or remove a released one."""
        self.migrations.append(step)
        return step

    def before_erasure(self, hook: ErasureHook) -> ErasureHook:
        """Register a function that receives the id of a patient whose rows are about to be deleted.

        It must be idempotent. Use it to correct totals, and to delete rows that have no patient column.
        """
        self.erasure_hooks.append(hook)
        return hook

    def after_restore(self, hook: RestoreHook) -> RestoreHook:
        """Register a function that runs after a restore, and returns sentences for the operator.

        Its second argument says whether the journal was replayed. If not, changes since the backup are unknown.
        """
        self.restore_hooks.append(hook)
        return hook


CORE: Final = StoreSchema("database")
IDENTITY: Final = CORE.table(
    "identity",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("moved_to", sa.Text),
    backed_up=False,
)
STORES: Final = CORE.table(
    "stores",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("version", sa.Integer, nullable=False),
    sa.Column("written_by", sa.Text, nullable=False),
    backed_up=False,
)
COUNTERS: Final = CORE.table(
    "counters",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.BigInteger, nullable=False),
    journaled=True,
)
WRITTEN_ROWS: Final = CORE.table(
    "written_rows",
    sa.Column("source", sa.Text, primary_key=True),
    sa.Column("rows", sa.BigInteger, nullable=False),
)
"""How many rows were ever inserted, updated or deleted in each table that only backups protect.

The journal's head has these numbers too, so a restore can say how many changes it has not brought back.
"""
SUSPENSIONS: Final = CORE.table("suspensions", sa.Column("kind", sa.Text, primary_key=True), journaled=True)
ERASURES: Final = CORE.table(
    "erasures",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    sa.Column("account", sa.LargeBinary, nullable=False),
    journaled=True,
)
"""The encrypted ids of the erased accounts. A restore repeats each erasure when it reaches its row in the journal."""
RETIRED_KEYS: Final = CORE.table("retired_keys", sa.Column("owner", sa.LargeBinary, primary_key=True))
"""The keys that await destruction because the values that they encrypted have been deleted."""
IMPORTED_FILES: Final = CORE.table(
    "imported_files",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    sa.Column("path", sa.LargeBinary, nullable=False),
    backed_up=False,
)
"""The encrypted paths of an earlier release's files that are imported and not yet destroyed."""


@CORE.migration
def _add_erasures(operations: Operations, transaction: DatabaseTransaction) -> None:
    ERASURES.create(transaction.connection)
