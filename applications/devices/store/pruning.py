"""Delete expired data from the local database, a small part each minute so that senders are not delayed.

The readings remain in the charts. A pruned entry can no longer be proved, and neither can the others in its batch.
A reading that arrives after its day was pruned gets a separate record in the chart.
"""

from __future__ import annotations

import sqlite3
from typing import Final

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.model.timestamps import DAY_MS
from consilium.applications.devices.store.days import Days
from consilium.formats import day_of

KEPT_MS: Final = 400 * DAY_MS
KEPT_MS_MIN: Final = 35 * DAY_MS
DEVICES_AT_ONCE: Final = 1_000
ENTRIES_AT_ONCE: Final = 50_000


def prune(file: sqlite3.Connection, now_ms: int, kept_ms: int, turn: int) -> None:
    """Delete the next part of the data that is older than `kept_ms`. `turn` counts the calls."""
    before_ms = now_ms - kept_ms
    (last,) = file.execute("SELECT COALESCE(MAX(id), 0) FROM devices").fetchone()
    first = turn * DEVICES_AT_ONCE % (last + 1)
    said = "DELETE FROM readings WHERE device >= ? AND device < ? AND moment_ms < ?"
    file.execute(said, (first, first + DEVICES_AT_ONCE, before_ms))
    (oldest,) = file.execute("SELECT COALESCE(MIN(number), 0) FROM entries").fetchone()
    said = """DELETE FROM entries WHERE number < ? AND minute < ?
        AND number <= (SELECT COALESCE(MAX(end), 0) FROM minutes WHERE is_anchored)"""
    file.execute(said, (oldest + ENTRIES_AT_ONCE, before_ms // MINUTE_MS))
    day = day_of(before_ms, Days.of(file).zone).toordinal()
    file.execute("DELETE FROM days WHERE day < ? AND due_ms IS NULL AND going IS NULL", (day,))
