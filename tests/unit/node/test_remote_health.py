"""A member without a node takes its health from the validators' listeners."""

from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from consilium.node.remote.api import RemoteApi

NOW_MS = 1_800_000_000_000
WORKING = SimpleNamespace(url="north", problem="", status={"outage_since_ms": None})
WAITING = SimpleNamespace(url="west", problem="", status={"outage_since_ms": NOW_MS})
DOWN = SimpleNamespace(url="south", problem="refused", status={})


@pytest.mark.parametrize(
    ("listeners", "health"),
    [
        ([WORKING, WAITING], (True, "")),
        ([WORKING, DOWN], (True, "south: refused")),
        ([WAITING, DOWN], (False, "the validators are waiting for a quorum; south: refused")),
    ],
)
def test_a_remote_member_is_unhealthy_while_no_listener_has_a_quorum(listeners, health):
    ledger = Mock(validators=SimpleNamespace(listeners=listeners, tip=SimpleNamespace(time_ms=NOW_MS)))
    api = RemoteApi(Mock(), Mock(), ledger, Mock(), Mock(), Mock(), lambda: NOW_MS, dict)
    assert api.healthy() == health
