"""Prometheus metrics and alarms for emergency access."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from prometheus_client import CollectorRegistry, Counter, Gauge

from consilium.contracts.access import emergency, summaries
from consilium.ledger.execution import Event
from consilium.node.custody.emergency.api import Alarms
from consilium.node.metrics.descriptions import describe

LABELS_BY_EVENT: Final = {
    emergency.DECLARED.name: "declared",
    emergency.REVIEWED.name: "reviewed",
    emergency.OVERDUE.name: "review_overdue",
    emergency.RATE_ALARM.name: "rate_alarm",
    summaries.OPENED.name: "summary_opened",
}


class EmergencyMetrics:
    """The emergency access metrics in a node's registry."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._events = Counter(*describe("consilium_emergency_events"), ["kind"], registry=registry)
        self._open = Gauge(*describe("consilium_emergency_reviews_open"), registry=registry)
        self._overdue = Gauge(*describe("consilium_emergency_reviews_overdue"), registry=registry)
        self._unreported = Gauge(*describe("consilium_summary_openings_unreported"), registry=registry)
        self._alarm = Gauge(*describe("consilium_summary_log_alarm"), registry=registry)

    def committed(self, events: Iterable[Event]) -> None:
        """Count a block's emergency events."""
        for kind in filter(LABELS_BY_EVENT.__contains__, map(attrgetter("kind"), events)):
            self._events.labels(LABELS_BY_EVENT[kind]).inc()

    def record_alarms(self, alarms: Alarms) -> None:
        """Update the gauges from the current alarms."""
        self._open.set(sum(backlog.open for backlog in alarms.institutions))
        self._overdue.set(sum(len(backlog.overdue) for backlog in alarms.institutions))
        self._unreported.set(alarms.unreported)
        self._alarm.set(int(alarms.is_overdue or alarms.is_damaged))
