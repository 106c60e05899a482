"""Store audit events in the outbox, from which `feed` delivers them, and in the privacy officers' log."""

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
from consilium.gateway.audit.log import AuditLog
from consilium.gateway.audit.outbox import AuditOutbox
from consilium.gateway.audit.requests import without_query
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.rate_limit import RateLimiter

STORE_WAIT_S: Final = 1.0
"""How long the audited work waits for its event to be stored. After that, the event is stored in the background."""
ANONYMOUS_PER_MINUTE_MAX: Final = 120
"""The log stores at most this many requests per minute that lack a valid token, so that they cannot fill the database.
"""

_log: Final = structlog.get_logger("gateway")


class AuditTrail:
    """Stores one process's audit events. Creating it blocks on the database.

    A full outbox or a failed database never stops the audited work. The loss is counted and logged.
    `has_feed` and `has_log` say whether the events go to the outbox and to the log.
    """

    def __init__(
        self, database: Database, institution: bytes, *, has_feed: bool = True, has_log: bool = False
    ) -> None:
        self._has_feed = has_feed
        self._log = AuditLog(database) if has_log else None
        self._anonymous_limiter = RateLimiter(ANONYMOUS_PER_MINUTE_MAX)
        self.outbox = AuditOutbox(database)
        self.institution = institution
        self.metrics = CollectorRegistry()
        self._database = database
        self._store_tasks: set[asyncio.Task[None]] = set()
        """The tasks that are storing events. The database's own queue and timeout limit the size of this set."""
        self._lost_counter = Counter(
            "consilium_gateway_audit_lost", "Audit events that were not stored.", registry=self.metrics
        )

    async def record(self, activity: Activity) -> None:
        """Store the events for an activity that has just ended."""
        await self.store(activity_events(activity, self.institution, wall_ms()))

    async def store(self, events: Iterable[dict[str, Any]], *, is_anonymous: bool = False) -> None:
        """Store AuditEvents, and wait for that for at most STORE_WAIT_S."""
        task = asyncio.create_task(self._store(events, is_anonymous), name="gateway.audit_event")
        self._store_tasks.add(task)
        task.add_done_callback(self._store_tasks.discard)
        await asyncio.wait([task], timeout=STORE_WAIT_S)

    async def _store(self, new_events: Iterable[dict[str, Any]], is_anonymous: bool) -> None:
        events = log_events = list(new_events)
        if is_anonymous:  # Such a request can name any id, and each patient in the log gets a key.
            log_events = (
                []
                if self._anonymous_limiter.take()
                else [
                    {
                        field_name: field_value
                        for field_name, field_value in events[0].items()
                        if field_name != "entity"
                    }
                ]
            )
        try:
            loss_reason = await self._database.run(self._save, events, log_events)
        except Refused as refusal:
            loss_reason = str(refusal)
        if loss_reason:
            self._lost_counter.inc()
            _log.warning("gateway.audit_lost", activity=events[0]["outcomeDesc"], reason=loss_reason)

    def _save(self, events: list[dict[str, Any]], log_events: list[dict[str, Any]]) -> str:
        """Store events for the feed and for the log. Return the reason for a loss, or an empty string."""
        loss_reason = ""
        if self._has_feed:
            messages = [
                syslog.message(event["recorded"], msgspec.json.encode(without_query(event)))
                for event in events
            ]
            loss_reason = "" if self.outbox.add(messages) else "the queue is full"
        if self._log is not None and log_events:
            self._log.add(log_events)
        elif self._log is not None:
            loss_reason = loss_reason or "there are too many requests without a valid token"
        return loss_reason
