"""Give an application the terminology tables of its institution."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, cast

from consilium.appkit.cli.nodes import Node, folder_of
from consilium.appkit.cli.stores import LazyStore, StoreLocation
from consilium.database.layout import ID_FILE
from consilium.formats.terminology import Tables
from consilium.runtime.files import exists

if TYPE_CHECKING:
    from consilium.client.session import Session
    from consilium.database import Database
    from consilium.formats.terminology.tables import Table

_SCHEMA: Final = "consilium.database.terminology"


async def terminology_of(source: Node | Database, session: Session | None = None) -> Tables:
    """Return the tables of a command's node, or of a staff action's database.

    A node that is given by its address has no tables. If `session` signs as the institution, the node's wallet is not
    opened again.

    Raises:
        Refused: As `StoreLocation.open` does.
    """
    location: StoreLocation | Database
    if not hasattr(source, "institution"):
        location = source
    else:
        node = cast("Node", source)
        folder = folder_of(node)
        if folder is None or not exists(folder / ID_FILE):
            return Tables()
        location = StoreLocation(folder / "terminology", node, session.wallet if session else None)
    from consilium.database.terminology import load

    return await LazyStore(location, _SCHEMA).run(load)


async def load_table(database: Database, table: Table) -> None:
    """Store a table, as `consilium terminology load` does. It replaces a table of the same name."""
    from consilium.database.terminology import save

    await LazyStore(database, _SCHEMA).run(lambda transaction: save(transaction, table), write=True)
