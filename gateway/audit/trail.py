"""Store audit events in the outbox, from which `feed` delivers them."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import Any, Final

import msgspec
import structlog
from prometheus_client import CollectorRegistry, Counter

from consilium.database import Database
from consilium.gateway.audit import syslog
from consilium.gateway.audit.events import Activity, activity_events
from consilium.gateway.audit.outbox import AuditOutbox
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

STORE_WAIT_S: Final = 1.0
"""How long the audited work waits for its event to be stored. After that, the event is stored in the background."""

_log: Final = structlog.get_logger("gateway")


class AuditTrail:
    """Stores one process's audit events. Creating it blocks on the database.

    A full outbox or a failed database never stops the audited work. The loss is counted and logged.
    """

    def __init__(self, database: Database, institution: bytes) -> None:
        self.outbox = AuditOutbox(database)
        self.institution = institution
        self.metrics = CollectorRegistry()
        self._database = database
        self._storing: set[asyncio.Task[None]] = set()
        """The events on their way into the database, whose own queue and timeout bound this set."""
        self._lost = Counter(
            "consilium_gateway_audit_lost", "Audit events that were not stored.", registry=self.metrics
        )

    async def record(self, activity: Activity) -> None:
        """Store the events for an activity that has just ended."""
        await self.store(activity_events(activity, self.institution, wall_ms()))

    async def store(self, events: Iterable[dict[str, Any]]) -> None:
        """Store AuditEvents, and wait for that for at most STORE_WAIT_S."""
        task = asyncio.create_task(self._store(list(events)), name="gateway.audit_event")
        self._storing.add(task)
        task.add_done_callback(self._storing.discard)
        await asyncio.wait([task], timeout=STORE_WAIT_S)

    async def _store(self, events: list[dict[str, Any]]) -> None:
        messages = [syslog.message(event["recorded"], msgspec.json.encode(event)) for event in events]
        try:
            reason = "" if await self._database.run(self.outbox.add, messages) else "the queue is full"
        except Refused as refusal:
            reason = str(refusal)
        if reason:
            self._lost.inc()
            _log.warning("gateway.audit_lost", activity=events[0]["outcomeDesc"], reason=reason)
