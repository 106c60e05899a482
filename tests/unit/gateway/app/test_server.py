"""What `/health` says of the endpoint's node."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from consilium.gateway.app.server import _health
from consilium.gateway.charts.cache import OpenCharts
from consilium.ledger.errors import Refused


@pytest.mark.parametrize(
    ("error", "told"),
    [
        (TimeoutError(), "the node does not answer in time"),
        (Refused("rpc.unreachable", "no way"), "the node does not answer: rpc.unreachable: no way"),
    ],
)
async def test_the_health_check_reports_why_the_node_does_not_answer(error: Exception, told: str) -> None:
    async def status() -> None:
        raise error

    found = await _health(SimpleNamespace(status=status), OpenCharts([], clock_ms=lambda: 0), None)
    assert (found["healthy"], found["reason"]) == (False, told)
