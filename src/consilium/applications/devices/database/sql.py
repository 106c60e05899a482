"""SQLAlchemy and this store's tables, imported on first use so that commands without a database start quickly."""

from typing import TYPE_CHECKING

from consilium.appkit import lazy_module

if TYPE_CHECKING:
    import sqlalchemy as sa

    from consilium.applications.devices.database import schema as tables
else:
    sa = lazy_module("sqlalchemy")
    tables = lazy_module("consilium.applications.devices.database.schema")

__all__ = ["sa", "tables"]
