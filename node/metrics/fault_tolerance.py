"""The metrics that repeat the status section `fault_tolerance`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe


class FaultToleranceCollector(Collector):
    """Collects whose votes are missing, and how many more validators may fail."""

    def __init__(self, status: Callable[[], dict[str, Any]]) -> None:
        self._status = status

    def collect(self) -> Iterator[GaugeMetricFamily]:
        status = self._status()
        if status["failures_tolerated"] is None:
            return
        yield GaugeMetricFamily(*describe("consilium_failures_tolerated"), value=status["failures_tolerated"])
        most_failures = status["failures_tolerated_max"]
        yield GaugeMetricFamily(*describe("consilium_failures_tolerated_max"), value=most_failures)
        missing_votes = GaugeMetricFamily(*describe("consilium_votes_missing"), labels=["validator"])
        for name, count in Counter(validator["name"] for validator in status["missing_votes"]).items():
            missing_votes.add_metric([name], count)
        yield missing_votes
