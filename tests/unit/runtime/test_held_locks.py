"""The locks of a task follow its work into threads and batches."""

import asyncio
import threading

import pytest

from consilium.runtime import held_locks
from consilium.runtime.batching import Batcher
from consilium.runtime.threads import Bulkhead


def current_locks():
    return {hold.release for hold in held_locks.current()}


async def test_a_batch_works_under_the_locks_of_its_own_callers():
    async def work(items):
        return [await Bulkhead("test", "database.locked").run(current_locks)] * len(items)

    async def call_holding(release):
        with held_locks.holding(release):
            return await batcher.call(None)

    batcher, releases = Batcher(work, 2, "database.locked"), [threading.Event().set for _ in range(3)]
    found = await asyncio.gather(*map(call_holding, releases))
    assert found == [set(releases[:2]), set(releases[:2]), {releases[2]}]


async def test_a_task_that_outlives_the_block_does_not_work_under_the_lock():
    async def later():
        return current_locks()

    with held_locks.holding(lambda: None):
        task = asyncio.create_task(later())
    assert await task == set()


async def test_a_running_call_keeps_the_lock_of_its_cancelled_caller():
    started, may_end, released = threading.Event(), threading.Event(), threading.Event()

    def work():
        started.set()
        may_end.wait()

    async def hold():
        with held_locks.holding(released.set):
            await Bulkhead("test", "database.locked").run(work)

    task = asyncio.create_task(hold())
    await asyncio.to_thread(started.wait)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    was_released = released.is_set()
    may_end.set()
    await asyncio.to_thread(released.wait)
    assert not was_released
