"""What `/health` says of the endpoint's node."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.gateway.app.health import GatewayHealth
from consilium.gateway.charts.cache import OpenCharts
from consilium.ledger.errors import Refused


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
