"""The metrics of record replication, which repeat the status section `replication`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe


class ReplicationCollector(Collector):
    """Collects whether the network replicates, and the counts of under-replicated records and missing envelopes."""

    def __init__(self, status: Callable[[], dict[str, Any]]) -> None:
        self._status = status

    def collect(self) -> Iterator[Metric]:
        status = self._status()
        yield GaugeMetricFamily(*describe("consilium_replicated"), value=status["replicated"])
        yield GaugeMetricFamily(
            *describe("consilium_records_under_replicated"), value=status["under_replicated"]
        )
        yield GaugeMetricFamily(*describe("consilium_envelopes_missing"), value=status["missing"])
        yield CounterMetricFamily(*describe("consilium_envelopes_fetched"), value=status["fetched"])
