"""The metrics of key share repair, which repeat the status section `repair`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe


class RepairCollector(Collector):
    """Collects the counts of missing shares, of epochs that must move, and of all pending repairs."""

    def __init__(self, status: Callable[[], Mapping[str, Any]]) -> None:
        self._status = status

    def collect(self) -> Iterator[GaugeMetricFamily]:
        status = self._status()
        yield GaugeMetricFamily(*describe("consilium_shares_missing"), value=status["missing_shares"])
        yield GaugeMetricFamily(*describe("consilium_resharings_pending"), value=status["moving"])
        yield GaugeMetricFamily(*describe("consilium_repairs_pending"), value=status["pending"])
