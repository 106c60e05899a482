"""Count the writes that a gateway has acknowledged but not recorded, as its metric of pending writes does."""

from __future__ import annotations

import sqlite3
from contextlib import suppress
from typing import Final

from consilium.database import layout
from consilium.database.chart_entries import WAITING
from consilium.ingest.queue.tables import PARTS
from consilium.testkit.simulation.loop import Process
from consilium.testkit.simulation.network import Institution

_QUEUED: Final = f"SELECT 1 FROM {PARTS.name} LIMIT 1"
_FILED: Final = f"SELECT 1 FROM {WAITING.name} WHERE NOT is_batched LIMIT 1"


class Backlogs:
    """One connection to each running gateway's database, because a new connection must parse the whole schema."""

    def __init__(self) -> None:
        self._connections: dict[Process | None, sqlite3.Connection] = {}

    def has_writes(self, member: Institution) -> bool:
        """Return whether a write is waiting. A chart entry that waits for a later batch does not count."""
        if member.gateway not in self._connections:
            uri = f"file:{member.folder / layout.FOLDER / layout.DATA_FILE}?mode=ro"
            self._connections[member.gateway] = sqlite3.connect(uri, uri=True)
        connection = self._connections[member.gateway]
        with suppress(sqlite3.OperationalError):  # The first filed entry creates this table.
            if connection.execute(_FILED).fetchall():
                return True
        return bool(connection.execute(_QUEUED).fetchall())

    def close(self) -> None:
        """Close all connections."""
        while self._connections:
            self._connections.popitem()[1].close()
