"""Concurrent calls share batches, and each caller gets its own result."""

import asyncio

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime import batching
from consilium.runtime.batching import Batcher, SharedThread


async def test_calls_are_batched_in_order_and_fail_separately():
    batches = []

    async def halve(numbers):
        batches.append(numbers)
        if 6 in numbers:
            raise OSError
        return [ValueError(one) if one % 2 else one // 2 for one in numbers]

    batcher = Batcher(halve, 3, "rpc.busy")
    results = await asyncio.gather(*map(batcher.call, range(8)), return_exceptions=True)
    assert batches == [[0, 1, 2], [3, 4, 5], [6, 7]]
    assert results[:6:2] == [0, 1, 2]
    assert [type(one) for one in (*results[1:6:2], *results[6:])] == [ValueError] * 3 + [OSError] * 2


async def test_functions_in_a_shared_thread_fail_separately():
    thread = SharedThread(8, "rpc.busy")
    calls = [thread.run(lambda divisor=divisor: 6 // divisor) for divisor in (1, 0, 2)]
    first, failed, last = await asyncio.gather(*calls, return_exceptions=True)
    assert (first, type(failed), last) == (6, ZeroDivisionError, 3)


async def test_new_calls_wait_for_the_next_batch_and_a_cancelled_caller_does_not_stop_its_batch(monkeypatch):
    monkeypatch.setattr(batching, "WAITING_CALLS_MAX", 2)
    started, finish, batches = asyncio.Event(), asyncio.Event(), []

    async def echo(items):
        batches.append(items)
        started.set()
        await finish.wait()
        return items

    batcher = Batcher(echo, 10, "rpc.busy")
    cancelled, *kept = (asyncio.create_task(batcher.call(one)) for one in "ab")
    await started.wait()
    cancelled.cancel()
    *later, refused = (asyncio.create_task(batcher.call(one)) for one in "cde")
    with pytest.raises(Refused, match=r"rpc\.busy"):
        await refused
    finish.set()
    assert await asyncio.gather(*kept, *later) == ["b", "c", "d"]
    assert batches == [["a", "b"], ["c", "d"]]
