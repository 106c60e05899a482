"""The connector's Prometheus metrics, which it serves at `/metrics` if `[follow] metrics_port` is set."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager
from typing import Any, Final

from aiohttp import hdrs, web
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from consilium.config import errors  # noqa: F401 (declares `config.port_taken`)
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.process_metrics import add_process_metrics

OUTCOMES: Final = {"taken": "imported", "taken_out": "retracted"}


class _StatusCollector(Collector):
    def __init__(self, status: Callable[[], Mapping[str, Any]]) -> None:
        self._status = status
        self._started_ms = wall_ms()

    def collect(self) -> Iterator[Metric]:
        status = self._status()
        age_s = (wall_ms() - (status["round_ms"] or self._started_ms)) / 1_000
        for name, description, value in (
            ("sync_age_seconds", "Time since the last complete sync cycle.", age_s),
            ("failing", "1 while the source server keeps failing.", bool(status["trouble"])),
            (
                "types_skipped",
                "Resource types that the last cycle could not read.",
                len(status["types_left_out"]),
            ),
            ("resources_skipped", "Recent resources that could not be imported.", len(status["left_out"])),
        ):
            yield GaugeMetricFamily(f"consilium_connector_{name}", description, value=value)
        changes_metric = CounterMetricFamily(
            "consilium_connector_changes", "Changes, by outcome.", labels=["outcome"]
        )
        for key, outcome in OUTCOMES.items():
            changes_metric.add_metric([outcome], status[key])
        yield changes_metric


@asynccontextmanager
async def serving_metrics(
    host: str, port: int, status: Callable[[], Mapping[str, Any]], backlog: BacklogMetrics
) -> AsyncIterator[None]:
    """Serve the metrics of a status report while the block runs. Raises Refused `config.port_taken`."""
    registry = CollectorRegistry()
    add_process_metrics(registry)
    registry.register(_StatusCollector(status))
    registry.register(backlog.registry)

    async def scrape(request: web.Request) -> web.Response:
        await backlog.refresh()
        return web.Response(body=generate_latest(registry), headers={hdrs.CONTENT_TYPE: CONTENT_TYPE_LATEST})

    app = web.Application()
    app.router.add_get("/metrics", scrape)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        try:
            await web.TCPSite(runner, host, port).start()
        except OSError as error:
            raise Refused("config.port_taken", f"[follow] metrics_port {port}: {error.strerror}") from None
        yield
    finally:
        await runner.cleanup()
