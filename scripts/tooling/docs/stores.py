"""Generate the reference of the database's tables, with their owners and retention periods."""

from __future__ import annotations

from collections import defaultdict

import sqlalchemy as sa

from consilium.appkit import plugins
from consilium.database.schema import PATIENT
from scripts.tooling.docs.markdown import code, prose, table


def page() -> str:
    """Return one row for each group of a store's tables that have the same declaration."""
    rows = []
    for schema in sorted(plugins.schemas(), key=lambda schema: schema.name):
        names_by_cells: dict[tuple[str, ...], list[str]] = defaultdict(list)
        for store_table in schema.tables:
            names_by_cells[_cells(store_table)].append(store_table.name.removeprefix(f"{schema.name}_"))
        rows += [(f"`{schema.name}`", code(names), *cells) for cells, names in names_by_cells.items()]
    return table(("Store", "Tables", "Owner", "Rows without an owner are kept", "A restore"), rows)


def _cells(store_table: sa.Table) -> tuple[str, ...]:
    unowned, cache, short_lived = (store_table.info[key] for key in ("unowned", "cache", "short_lived"))
    restore = "Recovers it."
    if cache or short_lived:
        restore = f"Returns it to the backup. {cache}" if cache else f"Empties it. {short_lived}"
    if unowned is None:
        return "The patient.", "", prose(restore)
    owner = "The patient, if there is one." if PATIENT in store_table.c else "None."
    period = f"Until {unowned.until}." if unowned.days is None else f"For {unowned.days} days."
    if unowned.days == 0:
        period = "Until they expire."
    elif unowned.days == 1:
        period = "For one day."
    return prose(f"{owner} {unowned.reason}"), prose(period), prose(restore)
