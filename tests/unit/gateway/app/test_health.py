"""What `/health` says of the endpoint's node."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.cli.doctor import database_checks
from consilium.gateway.app.health import GatewayHealth
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.ingest import backlog
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from tests.unit.ingest.queue.pipeline_fixtures import (
    ADA,
    database_setting as database_setting,
    delivery,
    opened as opened,
)


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (TimeoutError(), "the node does not answer in time"),
        (Refused("rpc.unreachable", "no way"), "the node does not answer: rpc.unreachable: no way"),
    ],
)
async def test_the_health_check_reports_why_the_node_does_not_answer(error, reason, database):
    async def status() -> None:
        raise error

    charts = OpenCharts([], clock_ms=lambda: 0)
    health = GatewayHealth(SimpleNamespace(status=status), charts, database, [], None)
    report = await health.report()
    await health.close()
    assert (report["healthy"], report["reason"]) == (False, reason)


async def test_stuck_writes_are_reported_but_leave_the_gateway_healthy(opened, monkeypatch):
    async def status() -> dict[str, bool]:
        return {"healthy": True}

    async def report(database) -> tuple[bool, int | None]:
        health = GatewayHealth(SimpleNamespace(status=status), charts, database, [], None)
        body = await health.report()
        await health.close()
        return body["healthy"], body.get("stuck_writes")

    charts = OpenCharts([], clock_ms=lambda: 0)
    charts.is_receiving_events = True
    async with opened(records=False) as hospital:
        await hospital.road.take(delivery(ADA))
        assert await report(hospital.database) == (True, None)
        node = SimpleNamespace(config=hospital.database.config)
        assert not list(database_checks.backlog(node))
        monkeypatch.setattr(backlog, "wall_ms", lambda: wall_ms() + backlog.STUCK_AFTER_MS + 1)
        assert await report(hospital.database) == (True, 1)
        (finding,) = database_checks.backlog(node)
        assert (finding.code, finding.detail) == (
            "receiving.stuck",
            "1 of 1 have waited for more than 10 minutes",
        )
