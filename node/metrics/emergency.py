"""Prometheus metrics and alarms for emergency access."""

from __future__ import annotations

from collections.abc import Iterable
from operator import attrgetter
from typing import Final

from prometheus_client import CollectorRegistry, Counter, Gauge

from consilium.contracts.access import emergency, summaries
from consilium.ledger.execution import Event
from consilium.node.custody.emergency.api import Alarms
from consilium.node.metrics.descriptions import named

COUNTED: Final = {
    emergency.DECLARED.name: "declared",
    emergency.REVIEWED.name: "reviewed",
    emergency.OVERDUE.name: "review_overdue",
    emergency.RATE_ALARM.name: "rate_alarm",
    summaries.OPENED.name: "summary_opened",
}


class EmergencyMetrics:
    """The emergency access metrics in a node's registry."""

    def __init__(self, registry: CollectorRegistry) -> None:
        self._events = Counter(*named("consilium_emergency_events"), ["kind"], registry=registry)
        self._open = Gauge(*named("consilium_emergency_reviews_open"), registry=registry)
        self._overdue = Gauge(*named("consilium_emergency_reviews_overdue"), registry=registry)
        self._unreported = Gauge(*named("consilium_summary_openings_unreported"), registry=registry)
        self._alarm = Gauge(*named("consilium_summary_log_alarm"), registry=registry)

    def committed(self, events: Iterable[Event]) -> None:
        """Count a block's emergency events."""
        for kind in filter(COUNTED.__contains__, map(attrgetter("kind"), events)):
            self._events.labels(COUNTED[kind]).inc()

    def looked(self, alarms: Alarms) -> None:
        """Update the gauges from the current alarms."""
        self._open.set(sum(owed.open for owed in alarms.institutions))
        self._overdue.set(sum(len(owed.overdue) for owed in alarms.institutions))
        self._unreported.set(alarms.unreported)
        self._alarm.set(int(alarms.is_overdue or alarms.is_damaged))
