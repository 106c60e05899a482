"""Prometheus metrics for the review queue and the pending writes, which the endpoint and the connector both serve."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from prometheus_client import CollectorRegistry, Gauge

from consilium.database import Database
from consilium.ingest.backlog import backlog_in
from consilium.ingest.review.items import KINDS
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

COUNT_TIMEOUT_S: Final = 2.0


class BacklogMetrics:
    """The gauges in `registry`, which `refresh` updates before each scrape."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self.registry = registry = CollectorRegistry()
        self._open_items_gauge = Gauge(
            "consilium_review_open_items", "Open review items.", ["kind"], registry=registry
        )
        self._oldest_age_gauge = Gauge(
            "consilium_review_oldest_age_seconds", "Age of the oldest open item.", registry=registry
        )
        self._pending_gauge = Gauge(
            "consilium_pending_writes", "Writes that await the ledger.", registry=registry
        )
        self._stuck_gauge = Gauge(
            "consilium_pending_writes_stuck", "Writes that have waited too long.", registry=registry
        )

    async def refresh(self) -> None:
        """Update the gauges. If the database does not respond, they keep their values; other metrics report the
        outage.
        """
        with contextlib.suppress(Refused, TimeoutError):
            async with asyncio.timeout(COUNT_TIMEOUT_S):
                backlog = await self._database.query(backlog_in, self._database.backend)
            self._open_items_gauge.clear()
            for kind, count in (dict.fromkeys(KINDS, 0) | backlog.review.kinds).items():
                self._open_items_gauge.labels(kind).set(count)
            oldest_ms = backlog.review.oldest_ms
            self._oldest_age_gauge.set(0 if oldest_ms is None else (wall_ms() - oldest_ms) / 1_000)
            self._pending_gauge.set(backlog.pending)
            self._stuck_gauge.set(backlog.stuck)
