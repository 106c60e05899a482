"""The network simulator compares a gateway's gauge of pending writes with the gateway's database."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, MagicMock

import pytest

from consilium.testkit.simulation.backlog import PENDING_WRITES, Backlogs
from consilium.testkit.simulation.world import World


@pytest.mark.parametrize(
    ("gauge", "batched_count", "has_backlog"), [(0, 0, False), (2, 2, False), (3, 2, True), (0, 2, True)]
)
async def test_a_gauge_that_differs_from_the_batched_entries_is_a_backlog(gauge, batched_count, has_backlog):
    member, backlogs = MagicMock(has_gateway=True), Backlogs()
    backlogs._count = lambda member, rows: batched_count
    http = MagicMock()
    http.get.return_value.__aenter__.return_value.text = AsyncMock(return_value=PENDING_WRITES.format(gauge))
    world = SimpleNamespace(
        network=SimpleNamespace(members=[member], faults=[], http=http), _backlogs=backlogs
    )
    assert bool(await World._wrong_gauge(world)) == has_backlog
