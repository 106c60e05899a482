"""Find the tables that a restore or an erasure would miss, and that give no reason for it."""

from __future__ import annotations

from collections.abc import Iterator

import sqlalchemy as sa

from consilium.database.schema import PATIENT


def gaps_of(table: sa.Table) -> Iterator[str]:
    """Yield a sentence for each guarantee that a table lacks. It says what the table's author must change."""
    options = table.info
    if not options.get("backed_up", True):
        if not options.get("short_lived"):
            yield "It is not backed up. Remove `backed_up=False`, or replace it with a reason in `short_lived`."
    elif not options.get("journaled") and not options.get("cache"):
        yield (
            "It is not journaled, so a restore loses its changes since the backup. Remove `journaled=False` and use "
            "no floating-point column in its primary key, or give a reason in `cache`."
        )
    if options.get("unowned") is None:
        if PATIENT not in table.c:
            yield "Its rows have no owner. Add `patient_column()`, or give a reason and a period in `unowned`."
        elif table.c[PATIENT].nullable:
            yield "Its rows can lack an owner. Give a reason and a period for those rows in `unowned`."
