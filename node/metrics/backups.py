"""The metrics of the institution's backups. The ages are absent if no backup target is configured."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe


class BackupCollector(Collector):
    """Collects the ages of the newest verified backup and of the journal, and whether a target is missing."""

    def __init__(
        self, ages_s: Callable[[], tuple[float, float] | None], lacks_target: Callable[[], bool]
    ) -> None:
        self._lacks_target = lacks_target
        self._ages_s = ages_s

    def collect(self) -> Iterator[GaugeMetricFamily]:
        backup_age_metric = GaugeMetricFamily(*describe("consilium_backup_age_seconds"))
        journal_age_metric = GaugeMetricFamily(*describe("consilium_backup_journal_age_seconds"))
        if (ages_s := self._ages_s()) is not None:
            backup_age_metric.add_metric([], ages_s[0])
            journal_age_metric.add_metric([], ages_s[1])
        yield backup_age_metric
        yield journal_age_metric
        yield GaugeMetricFamily(*describe("consilium_backup_not_configured"), value=int(self._lacks_target()))
