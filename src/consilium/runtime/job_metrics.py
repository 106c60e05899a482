"""The Prometheus gauges of background jobs, which the node and the gateway both serve."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final

from prometheus_client.core import GaugeMetricFamily
from prometheus_client.registry import Collector

from consilium.runtime.clock import wall_ms

AGE_GAUGES: Final = {
    "consilium_job_last_success_age_seconds": (
        "last_success_ms",
        "Time since a background job last worked, by `name`. A job that has not worked yet has no series.",
    ),
    "consilium_job_failing_seconds": (
        "failing_since_ms",
        "Time for which an error has kept a whole background job from working, by `name`.",
    ),
    "consilium_job_oldest_waiting_seconds": (
        "waiting_since_ms",
        "Time for which a background job's oldest unfinished item has been due, by `name`.",
    ),
}
"""The field of a job's status from which each gauge counts, and the gauge's help text."""


class JobCollector(Collector):
    """Collects the gauges from the JSON form of the jobs' status."""

    def __init__(self, read_jobs: Callable[[], Sequence[Mapping[str, Any]]]) -> None:
        self._read_jobs = read_jobs

    def collect(self) -> Iterator[GaugeMetricFamily]:
        jobs, now_ms = self._read_jobs(), wall_ms()
        for name, (field, help_text) in AGE_GAUGES.items():
            gauge = GaugeMetricFamily(name, help_text, labels=["name"])
            for job in jobs:
                if job[field] is not None or field != "last_success_ms":
                    gauge.add_metric([job["name"]], max(now_ms - (job[field] or now_ms), 0) / 1_000)
            yield gauge
        if counted_jobs := [job for job in jobs if "failed_items" in job]:
            gauge = GaugeMetricFamily(
                "consilium_job_failed_items", "Items that have failed.", labels=["name"]
            )
            for job in counted_jobs:
                gauge.add_metric([job["name"]], job["failed_items"])
            yield gauge
