"""Requests wait for a wave only while many others run, and never for longer than the limit."""

import asyncio

from consilium.runtime import waves
from consilium.runtime.waves import BUSY_REQUESTS, Waves


class Requests:
    def __init__(self, count):
        self.waves = Waves()
        self.started = [asyncio.Event() for _ in range(count)]
        self.finish = [asyncio.Event() for _ in range(count)]
        self.tasks = [asyncio.create_task(self._run(number)) for number in range(count)]

    async def _run(self, number):
        async with self.waves.joined():
            self.started[number].set()
            await self.finish[number].wait()

    async def end(self):
        for one in self.finish:
            one.set()
        await asyncio.gather(*self.tasks, return_exceptions=True)


async def test_waiting_requests_start_together_when_a_running_one_ends(monkeypatch):
    monkeypatch.setattr(waves, "WAIT_MAX_S", 3_600)
    requests = Requests(3 * BUSY_REQUESTS)
    await requests.started[BUSY_REQUESTS - 1].wait()
    assert sum(one.is_set() for one in requests.started) == BUSY_REQUESTS
    requests.tasks[BUSY_REQUESTS].cancel()
    requests.tasks[0].cancel()
    await requests.started[-1].wait()
    assert [number for number, one in enumerate(requests.started) if not one.is_set()] == [BUSY_REQUESTS]
    await requests.end()


async def test_requests_that_never_end_do_not_block_the_others():
    requests = Requests(BUSY_REQUESTS + 1)
    await requests.started[-1].wait()
    assert not any(one.done() for one in requests.tasks)
    await requests.end()
