"""The declaration of a store: its tables, migrations and hooks. The layer's own tables are declared here too."""

from __future__ import annotations

import inspect
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import sqlalchemy as sa

if TYPE_CHECKING:
    from alembic.operations import Operations

    from consilium.database.transaction_port import TransactionPort

    # Every hook receives a `DatabaseTransaction`. This module cannot name that type, whose database prepares schemas.
    type Migration[T: TransactionPort] = Callable[[Operations, T], None]
    type ErasureHook[T: TransactionPort] = Callable[[T, bytes], None]
    type RestoreHook[T: TransactionPort] = Callable[[T, bool], list[str]]

PATIENT: Final = "patient"
"""The name of the column that assigns a row to a patient."""
NAME_CHARS_MAX: Final = 63
"""PostgreSQL's limit for the name of a table."""

_JOURNAL_KEY_TYPES: Final = (sa.LargeBinary, sa.String, sa.Integer, sa.Boolean, sa.Date, sa.Uuid)


@dataclass(frozen=True)
class Unowned:
    """Why a table has no patient column, and how long its rows are kept.

    `Unowned("A partner's message names no patient.", days=90, column="received_ms")` keeps each row for 90 days.
    `Unowned("A client is a program.", until="the operator removes the client")` names the event that ends the period.

    Attributes:
        reason: A sentence that says why the rows belong to no patient.
        days: The number of days for which a row is kept.
        column: The column with the time, in milliseconds since 1970, at which those days begin.
        until: The event at which the store itself deletes a row, as a clause that follows the word "until".
    """

    reason: str
    days: int | None = None
    column: str | None = None
    until: str | None = None

    def __post_init__(self) -> None:
        has_days = self.days is not None
        if not self.reason or has_days == bool(self.until) or has_days != bool(self.column):
            raise ValueError("Unowned needs a reason, and either `days` with `column`, or `until`")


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
        self.is_built_in = _is_declared_by_core()
        """Whether the store belongs to no application, so that no retention rule can keep it."""
        self.metadata = sa.MetaData()
        self.migrations: list[Migration[Any]] = []
        self.erasure_hooks: list[ErasureHook[Any]] = []
        self.unconditional_erasure_hooks: list[ErasureHook[Any]] = []
        self.restore_hooks: list[RestoreHook[Any]] = []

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
        cache: str | None = None,
        short_lived: str | None = None,
        unowned: Unowned | None = None,
        retainable: bool = True,
        journaled: bool | None = None,
        backed_up: bool = True,
    ) -> sa.Table:
        """Declare the table `<store>_<name>`, and index its patient column.

        The node journals the table's changes to the backup target, unless it is a `cache` or `short_lived`.

        Args:
            name: The table's name within the store.
            items: Its columns and indexes. It needs a primary key, and takes serial numbers from
                `DatabaseTransaction.next_number`. It cannot have foreign keys, because erasure and restore work
                table by table.
            cache: A sentence that says how the store rebuilds the rows. Backups include a cache and the journal does
                not, so a restore returns it to the time of the backup.
            short_lived: A sentence that says why a restore must not, or need not, bring the rows back, as for tokens
                and leases. Neither backups nor the journal include the table.
            unowned: The reason and the retention period of a table that has no patient column.
            retainable: False for rows that an erasure deletes even if a retention rule keeps the store's data.
            journaled: False has the effect of `cache`, but gives no reason.
            backed_up: False has the effect of `short_lived`, but gives no reason.
        """
        table = sa.Table(f"{self.name}_{name}", self.metadata, *items, implicit_returning=False)
        backed_up = backed_up and not short_lived
        if journaled is None:
            journaled = backed_up and not cache and _has_journal_key(table)
        table.info.update(
            journaled=journaled,
            backed_up=backed_up,
            retainable=retainable,
            store_key=self.name if retainable and not self.is_built_in else None,
            cache=cache,
            short_lived=short_lived,
            unowned=unowned,
        )
        if unowned is not None and unowned.column is not None and unowned.column not in table.c:
            raise ValueError(f"{table.name} has no column {unowned.column} for its retention period")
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

    def migration[T: TransactionPort](self, step: Migration[T]) -> Migration[T]:
        """Register the next migration, which receives Alembic's operations. Never change or remove a released one."""
        self.migrations.append(step)
        return step

    def before_erasure[T: TransactionPort](self, hook: ErasureHook[T]) -> ErasureHook[T]:
        """Register a function that receives the id of a patient whose rows are about to be deleted.

        It must be idempotent. Use it to correct totals, and to delete rows that have no patient column.
        """
        self.erasure_hooks.append(hook)
        return hook

    def before_any_erasure[T: TransactionPort](self, hook: ErasureHook[T]) -> ErasureHook[T]:
        """Register a function like `before_erasure` does, but run it even if a retention rule keeps the store.

        Use it to correct the totals of a table that is not `retainable`.
        """
        self.unconditional_erasure_hooks.append(hook)
        return hook

    def after_restore[T: TransactionPort](self, hook: RestoreHook[T]) -> RestoreHook[T]:
        """Register a function that runs after a restore, and returns sentences for the operator.

        Its second argument says whether the journal was replayed. If not, changes since the backup are unknown.
        """
        self.restore_hooks.append(hook)
        return hook


def _is_declared_by_core() -> bool:
    """Return whether the module that is calling `StoreSchema` is part of Consilium, and not of an application."""
    frame = inspect.currentframe()
    while (
        frame is not None
        and frame.f_globals.get("__name__") == __name__
        and frame.f_code.co_name != "<module>"
    ):
        frame = frame.f_back
    module_name = "" if frame is None else str(frame.f_globals.get("__name__"))
    return module_name.startswith("consilium.") and not module_name.startswith("consilium.applications.")


def _has_journal_key(table: sa.Table) -> bool:
    """Return whether the journal can find a row from the text of its primary key. A float or a time is not exact."""
    return all(
        isinstance(column.type, _JOURNAL_KEY_TYPES) and not isinstance(column.type, sa.Enum)
        for column in table.primary_key
    )


CORE: Final = StoreSchema("database")
IDENTITY: Final = CORE.table(
    "identity",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("moved_to", sa.Text),
    short_lived="A restore writes the id from the backup's key store.",
    unowned=Unowned("The row describes the database.", until="the database is deleted"),
)
STORES: Final = CORE.table(
    "stores",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("version", sa.Integer, nullable=False),
    sa.Column("written_by", sa.Text, nullable=False),
    short_lived="A restore writes the versions from the backup's manifest.",
    unowned=Unowned("A row describes a store.", until="the database is deleted"),
)
COUNTERS: Final = CORE.table(
    "counters",
    sa.Column("name", sa.Text, primary_key=True),
    sa.Column("value", sa.BigInteger, nullable=False),
    unowned=Unowned("A counter holds only a number.", until="the database is deleted"),
)
WRITTEN_ROWS: Final = CORE.table(
    "written_rows",
    sa.Column("source", sa.Text, primary_key=True),
    sa.Column("rows", sa.BigInteger, nullable=False),
    cache="The journal's head has the current numbers.",
    unowned=Unowned("A row counts the changes to a table.", until="the database is deleted"),
)
"""How many rows were ever inserted, updated or deleted in each table that only backups protect.

The journal's head has these numbers too, so a restore can say how many changes it has not brought back.
"""
SUSPENSIONS: Final = CORE.table(
    "suspensions",
    sa.Column("kind", sa.Text, primary_key=True),
    unowned=Unowned("A row names a suspended function.", until="the operator confirms the function"),
)
ERASURES: Final = CORE.table(
    "erasures",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    sa.Column("account", sa.LargeBinary, nullable=False),
    unowned=Unowned(
        "A restore needs the account to repeat its erasure, which has destroyed the patient's key.",
        until="the database is deleted",
    ),
)
"""The encrypted ids of the erased accounts, each followed by the names of the stores that a retention rule kept.

A restore repeats each erasure when it reaches its row in the journal.
"""
RETIRED_KEYS: Final = CORE.table(
    "retired_keys",
    sa.Column("owner", sa.LargeBinary, primary_key=True),
    unowned=Unowned("A row holds only the keyed hash that names a key.", until="the key is destroyed"),
)
"""The keys that await destruction because the values that they encrypted have been deleted."""
IMPORTED_FILES: Final = CORE.table(
    "imported_files",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    sa.Column("path", sa.LargeBinary, nullable=False),
    short_lived="The paths belong to this machine.",
    unowned=Unowned("A row names a file.", until="the file is destroyed"),
)
"""The encrypted paths of an earlier release's files that are imported and not yet destroyed."""


@CORE.migration
def _add_erasures(operations: Operations, transaction: TransactionPort) -> None:
    ERASURES.create(transaction.connection)
