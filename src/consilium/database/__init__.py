"""The institution's database, which holds all of its off-chain state in SQLite or PostgreSQL.

Each name is imported on first use, so that a command that needs no database does not import SQLAlchemy.
docs/internals/database.md explains how to write a store.
"""

from typing import TYPE_CHECKING, Final

from consilium.database import errors  # noqa: F401 (declares the package's error codes)
from consilium.runtime.lazy_exports import lazy_exports

if TYPE_CHECKING:
    from consilium.database import filings, lost_operations
    from consilium.database.connection import Database, DatabaseTransaction
    from consilium.database.errors import TRANSIENT
    from consilium.database.keys import PatientRef
    from consilium.database.legacy import read_sqlite
    from consilium.database.lost_operations import CommittedOperation
    from consilium.database.opening import open_at, open_database
    from consilium.database.schema import StoreSchema, Unowned, patient_column

__all__: Final = [
    "TRANSIENT",
    "CommittedOperation",
    "Database",
    "DatabaseTransaction",
    "PatientRef",
    "StoreSchema",
    "Unowned",
    "filings",
    "lost_operations",
    "open_at",
    "open_database",
    "patient_column",
    "read_sqlite",
]

MODULE_MEMBERS: Final[dict[str, tuple[str, ...]]] = {
    "filings": ("SCHEMA", "ChangedChart", "changed", "clear"),
    "lost_operations": ("SCHEMA", "named", "wait_until_known"),
}

__getattr__ = lazy_exports(__name__)
