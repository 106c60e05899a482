"""Gauges that are read from sections of the node's status."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.node.metrics.descriptions import describe

_GAUGES: Final[Mapping[str, tuple[str, Callable[[Any], float]]]] = {
    "consilium_block_time_ahead_seconds": ("block_time", lambda section: section["ahead_ms"] / 1000),
    "consilium_fork_warning": ("forks", lambda section: int(bool(section["warning"]))),
    "consilium_member_licences_lapsed": ("licences", lambda section: len(section["lapsed"])),
    "consilium_recovery_needed": ("recovery", lambda section: int(section["halted"])),
    "consilium_recovery_unconfirmed": ("recovery", lambda section: int(bool(section["warning"]))),
}
"""The section and the value of each gauge."""


class SectionCollector(Collector):
    """Collects the gauges from the status providers, which are keyed by section name."""

    def __init__(self, sections: Mapping[str, Callable[[], Any]]) -> None:
        self._sections = sections

    def collect(self) -> Iterator[GaugeMetricFamily]:
        for name, (section, read_value) in _GAUGES.items():
            yield GaugeMetricFamily(*describe(name), value=read_value(self._sections[section]()))
