"""The gateway's Prometheus metrics at `/metrics`. They need no token, so no label names a patient, a user or a path."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import hdrs, web
from prometheus_client import CollectorRegistry, Counter, Gauge, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_LATEST

from consilium.gateway.protocols.rest.addresses import is_from_worker
from consilium.gateway.shared.core.backlog_metrics import BacklogMetrics
from consilium.runtime.job_metrics import JobCollector
from consilium.runtime.process_metrics import add_process_metrics


def add_metrics(
    app: web.Application,
    health: Callable[[], Awaitable[dict[str, Any]]],
    backlog: BacklogMetrics,
    *other_registries: CollectorRegistry,
) -> None:
    """Add a `/metrics` route that reports response counts, health, the backlog, the jobs and the other registries."""
    registry = CollectorRegistry()
    add_process_metrics(registry)
    for other_registry in (backlog.registry, *other_registries):
        registry.register(other_registry)
    jobs: list[dict[str, Any]] = []
    registry.register(JobCollector(lambda: jobs))
    responses = Counter(
        "consilium_gateway_responses", "HTTP responses, by status code.", ["status"], registry=registry
    )
    gauges = {
        "healthy": Gauge("consilium_gateway_healthy", "1 if charts can be opened.", registry=registry),
        "charts": Gauge("consilium_gateway_open_charts", "Charts in memory.", registry=registry),
        "memory_bytes": Gauge("consilium_gateway_chart_bytes", "Memory that charts use.", registry=registry),
    }

    async def count_response(request: web.Request, response: web.StreamResponse) -> None:
        if not is_from_worker(request):  # That worker counts the response.
            responses.labels(str(response.status)).inc()

    async def scrape(request: web.Request) -> web.StreamResponse:
        health_status, _ = await asyncio.gather(health(), backlog.refresh())
        jobs[:] = health_status.get("jobs", ())
        for name, gauge in gauges.items():
            gauge.set(health_status[name])
        return web.Response(body=generate_latest(registry), headers={hdrs.CONTENT_TYPE: CONTENT_TYPE_LATEST})

    app.on_response_prepare.append(count_response)
    app.router.add_get("/metrics", scrape)
