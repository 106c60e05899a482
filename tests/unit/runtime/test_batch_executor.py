"""Calls share a round where one is on its way, and each has its own answer."""

from __future__ import annotations

import asyncio
import threading

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime.batch_executor import BatchExecutor, call_each


@pytest.mark.integration
async def test_queued_requests_are_batched_and_fail_independently():
    rounds, go_on = [], threading.Event()

    def work(questions):
        go_on.wait(20)
        rounds.append(list(questions))
        return [Refused("rpc.busy", "odd") if one % 2 else 10 * one for one in questions]

    asking = BatchExecutor("rounds tried", "rpc.busy", work)
    first = asyncio.create_task(asking.submit(0))
    await asyncio.sleep(0)
    others = [asyncio.create_task(asking.submit(number)) for number in (1, 2, 3, 4)]
    await asyncio.sleep(0)
    others.pop(2).cancel()
    go_on.set()
    assert await first == 0
    assert [str(one) for one in await asyncio.gather(*others, return_exceptions=True)] == [
        str(Refused("rpc.busy", "odd")),
        "20",
        "40",
    ]
    assert rounds == [[0], [1, 2, 4]]
    assert await asking.submit(6) == 60  # after a pause, too


async def test_an_unexpected_exception_fails_its_batch_but_not_the_next():
    def work(questions):
        return call_each(questions)

    def broken():
        raise ZeroDivisionError

    asking = BatchExecutor("rounds tried", "rpc.busy", work)
    with pytest.raises(ZeroDivisionError):
        await asking.submit(broken)
    assert await asking.submit(lambda: 1) == 1
