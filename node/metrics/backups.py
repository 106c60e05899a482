"""The metrics of the institution's backups. The ages are absent if no backup target is configured."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe

_AGE_METRICS: Final = (
    "consilium_backup_newest_age_seconds",
    "consilium_backup_age_seconds",
    "consilium_backup_journal_age_seconds",
)


class BackupCollector(Collector):
    """Collects the ages of the newest backups and of the journal, and whether a target is missing."""

    def __init__(
        self, ages_s: Callable[[], tuple[float, float, float] | None], lacks_target: Callable[[], bool]
    ) -> None:
        self._lacks_target = lacks_target
        self._ages_s = ages_s

    def collect(self) -> Iterator[GaugeMetricFamily]:
        ages_s = self._ages_s()
        for position, name in enumerate(_AGE_METRICS):
            yield GaugeMetricFamily(*describe(name), value=None if ages_s is None else ages_s[position])
        yield GaugeMetricFamily(*describe("consilium_backup_not_configured"), value=int(self._lacks_target()))
