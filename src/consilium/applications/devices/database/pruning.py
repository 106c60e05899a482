"""Delete expired data, a small part each minute so that other writers are not delayed.

The readings remain in the charts. A pruned entry can no longer be proved, and neither can the others in its batch.
A reading that arrives after its day was pruned gets a separate record in the chart.
"""

from __future__ import annotations

from datetime import date
from typing import TYPE_CHECKING, Final

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database.days import Days
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.timestamps import DAY_MS
from consilium.formats import day_of

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

KEPT_MS: Final = 400 * DAY_MS
KEPT_MS_MIN: Final = 35 * DAY_MS
ROWS_AT_ONCE: Final = 50_000
_ORDINAL_OF_1970: Final = date(1970, 1, 1).toordinal()


def prune(
    transaction: DatabaseTransaction, now_ms: int, retention_ms: int, *, keeps_unrecorded: bool = False
) -> None:
    """Delete the next part of the data that is older than `retention_ms`.

    With `keeps_unrecorded`, the readings around a day stay while it awaits its record.
    """
    before_ms = now_ms - retention_ms
    readings, entries, batches, days = tables.READINGS, tables.ENTRIES, tables.BATCHES.c, tables.DAYS
    cutoff_day = day_of(before_ms, Days.of(transaction).zone).toordinal()
    is_unrecorded = sa.or_(days.c.due_ms.is_not(None), days.c.going.is_not(None))
    utc_day = readings.c.moment_ms // DAY_MS + _ORDINAL_OF_1970
    is_own_day = days.c.day.between(
        utc_day - 1, utc_day + 1
    )  # The institution's day is at most one day apart.
    awaits_record = sa.exists().where(days.c.patient == readings.c.patient, is_own_day, is_unrecorded)
    expired_query = sa.select(readings.c.entry).where(readings.c.moment_ms < before_ms)
    if keeps_unrecorded:
        expired_query = expired_query.where(~awaits_record)
    transaction.execute(readings.delete().where(readings.c.entry.in_(expired_query.limit(ROWS_AT_ONCE))))

    anchored_query = (
        sa.select(batches.last_entry).where(batches.is_anchored).order_by(batches.last_entry.desc())
    )
    last_anchored = transaction.execute(anchored_query.limit(1)).scalar() or 0
    oldest_entry = transaction.execute(entries.select().order_by(entries.c.number).limit(1)).first()
    if oldest_entry is not None and oldest_entry.minute < before_ms // MINUTE_MS:
        is_expired = sa.and_(
            entries.c.number <= min(last_anchored, oldest_entry.number + ROWS_AT_ONCE),
            entries.c.minute < before_ms // MINUTE_MS,
        )
        number_query = sa.select(entries.c.number).where(is_expired)
        transaction.execute(tables.CONTENTS.delete().where(tables.CONTENTS.c.entry.in_(number_query)))
        transaction.execute(entries.delete().where(is_expired))

    transaction.execute(days.delete().where(days.c.day < cutoff_day, ~is_unrecorded))
