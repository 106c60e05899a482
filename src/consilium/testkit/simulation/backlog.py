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

PENDING_WRITES: Final = "\nconsilium_pending_writes {:.1f}\n"


class Backlogs:
    """One connection to each running gateway's database, because a new connection must parse the whole schema."""

    def __init__(self) -> None:
        self._connections: dict[Process | None, sqlite3.Connection] = {}

    def has_writes(self, member: Institution) -> bool:
        """Return whether a write is waiting. A chart entry that waits for a later batch does not count."""
        return bool(
            self._count(member, PARTS.name) or self._count(member, f"{WAITING.name} WHERE NOT is_batched")
        )

    def has_right_gauge(self, member: Institution, metrics: str) -> bool:
        """Return whether a gateway's metrics count exactly the entries that wait for a later batch."""
        return PENDING_WRITES.format(self._count(member, f"{WAITING.name} WHERE is_batched")) in metrics

    def _count(self, member: Institution, rows: str) -> int:
        with suppress(
            sqlite3.OperationalError
        ):  # A gateway that is starting may lack its database or a table.
            if member.gateway not in self._connections:
                uri = f"file:{member.folder / layout.FOLDER / layout.DATA_FILE}?mode=ro"
                self._connections[member.gateway] = sqlite3.connect(uri, uri=True)
            return int(
                self._connections[member.gateway].execute(f"SELECT count(*) FROM {rows}").fetchall()[0][0]
            )
        return 0

    def close(self) -> None:
        """Close all connections."""
        while self._connections:
            self._connections.popitem()[1].close()
