"""Prometheus metrics for the review queue, the pending writes and the critical results.

The endpoint and the connector both serve them.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

import sqlalchemy as sa
from prometheus_client import CollectorRegistry, Gauge

from consilium.database import Database, inbox, queued_patients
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
        self._critical_age_gauge = Gauge(
            "consilium_inbox_oldest_critical_seconds",
            "Age of the oldest critical result that no one has acknowledged.",
            registry=registry,
        )

    async def refresh(self) -> None:
        """Update the gauges. If the database does not respond, they keep their values; other metrics report the
        outage.
        """
        with contextlib.suppress(Refused, TimeoutError):
            async with asyncio.timeout(COUNT_TIMEOUT_S):
                # This gauge comes first, so that the slower count of a long queue cannot delay it.
                critical_ms = await self._database.query(self._oldest_critical_ms)
                critical_age_ms = 0 if critical_ms is None else max(0, wall_ms() - critical_ms)
                self._critical_age_gauge.set(critical_age_ms / 1_000)
                backlog = await self._database.query(backlog_in, self._database.backend)
            self._open_items_gauge.clear()
            for kind, count in (dict.fromkeys(KINDS, 0) | backlog.review.kinds).items():
                self._open_items_gauge.labels(kind).set(count)
            oldest_ms = backlog.review.oldest_ms
            self._oldest_age_gauge.set(0 if oldest_ms is None else (wall_ms() - oldest_ms) / 1_000)
            self._pending_gauge.set(backlog.pending)
            self._stuck_gauge.set(backlog.stuck)

    def _oldest_critical_ms(self) -> int | None:
        """Return since when a critical result has waited, either in the inbox or in the queue before it."""
        backend, queued_ms = self._database.backend, queued_patients.PATIENTS.c.critical_ms
        has_inbox, has_queue = (backend.has_table(table.name) for table in (inbox.ITEMS, queued_ms.table))
        queued_query = sa.select(sa.func.min(queued_ms)).where(queued_ms.is_not(None))
        with self._database.read() as transaction:
            times_ms = (
                inbox.oldest_critical_ms(transaction) if has_inbox else None,
                transaction.execute(queued_query).scalar() if has_queue else None,
            )
        return min((time_ms for time_ms in times_ms if time_ms is not None), default=None)
