"""A group of nodes is ready once its validators are connected and have certified their transactions."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from consilium.testkit.cluster import readiness

OBSERVER = 4


def key(node):
    return bytes([node + 1] * 32).hex()


def status(node, height=1, absent=(), healthy=True):
    validators = [
        {"key": key(one), "institution": key(one)[:32], "connected": one not in absent} for one in range(4)
    ]
    return {"node_id": key(node), "height": height, "healthy": healthy, "validators": validators}


async def test_wait_connected_returns_only_after_the_last_validator_link_opens():
    missing = [status(0, absent=[2]), status(1), status(2), status(3)]
    whole = [status(node) for node in range(4)]
    read = AsyncMock(side_effect=[missing, missing, whole])
    assert await readiness.wait_connected(read) == whole


async def test_stopped_validators_and_observers_are_not_awaited():
    group = [status(0, absent=[3]), status(1, absent=[3]), status(OBSERVER, absent=[1, 2, 3])]
    assert await readiness.wait_connected(AsyncMock(side_effect=[group])) == group


async def test_wait_connected_gives_up_if_a_validator_link_never_opens():
    group = [status(0, absent=[1]), status(1, absent=[0])]
    assert await readiness.wait_connected(AsyncMock(return_value=group)) == group


@pytest.mark.parametrize(
    ("others", "transactions", "expected"),
    [
        ([status(1), status(2)], [b"id"], 8),
        ([status(1), status(2)], [], 7),
        ([status(1), status(OBSERVER)], [b"id"], 7),
        ([status(1), status(2, healthy=False)], [b"id"], 7),
    ],
    ids=["quorum", "empty block", "no quorum", "a validator that cannot vote"],
)
async def test_the_sync_target_height_includes_the_block_that_certifies_the_newest_transactions(
    others, transactions, expected
):
    ahead = SimpleNamespace(block=AsyncMock(return_value=SimpleNamespace(transactions=transactions)))
    assert await readiness.level_height([None, None, ahead], [*others, status(0, height=7)]) == expected


@pytest.mark.parametrize(("is_empty", "expected"), [(False, 8), (True, 7)])
async def test_no_block_is_fetched_if_the_status_says_whether_it_is_empty(is_empty, expected):
    statuses = [status(1), status(2), status(0, height=7) | {"tip_is_empty": is_empty}]
    assert await readiness.level_height([None] * 3, statuses) == expected
