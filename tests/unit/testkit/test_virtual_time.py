"""The default tier's event loop skips waits, and stops its clock while a thread works."""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from consilium.runtime.clock import monotonic_s
from consilium.runtime.threads import Bulkhead, in_thread
from consilium.testkit.virtual_time import START_S, VirtualTimeLoop

DAY_S = 86_400


def slow_work() -> str:
    """Take much longer in real time than the timeouts of these tests allow."""
    threading.Event().wait(0.02)
    return "done"


async def test_timers_fire_in_order_without_waiting() -> None:
    fired = []

    async def after(days: int) -> None:
        await asyncio.sleep(days * DAY_S)
        fired.append((monotonic_s() - START_S) / DAY_S)

    await asyncio.gather(after(3), after(1), after(2))
    assert fired == [1, 2, 3]


async def test_virtual_time_jumps_to_a_timeout_when_the_event_loop_is_idle() -> None:
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(asyncio.Event().wait(), DAY_S)
    assert monotonic_s() == START_S + DAY_S


@pytest.mark.parametrize("run", [asyncio.to_thread, in_thread, Bulkhead("vault", "rpc.busy").run])
async def test_a_timeout_does_not_fire_while_a_thread_works(run) -> None:
    async with asyncio.timeout(0.001):
        assert await run(slow_work) == "done"
        for _ in range(200):
            await run(int)
    assert monotonic_s() == START_S


async def test_the_clock_waits_for_the_thread_of_a_cancelled_caller() -> None:
    started = threading.Event()
    with ThreadPoolExecutor(1) as threads:
        work = threads.submit(lambda: started.set() or slow_work())
        started.wait()
        asyncio.wrap_future(work).cancel()
        await asyncio.sleep(1)
        assert work.result(timeout=0) == "done"


async def test_the_clock_continues_after_a_thread_fails() -> None:
    with pytest.raises(ZeroDivisionError):
        await asyncio.to_thread(divmod, 1, 0)
    await asyncio.sleep(DAY_S)
    assert monotonic_s() == START_S + DAY_S


def test_a_command_that_starts_its_own_loop_runs_on_virtual_time() -> None:
    async def command() -> float:
        await asyncio.to_thread(slow_work)
        await asyncio.sleep(DAY_S)
        return monotonic_s()

    assert asyncio.run(command()) == START_S + DAY_S


@pytest.mark.integration
async def test_an_integration_test_runs_on_a_real_time_loop() -> None:
    assert not isinstance(asyncio.get_running_loop(), VirtualTimeLoop)


async def test_timers_still_fire_after_a_year() -> None:
    await asyncio.sleep(365 * DAY_S)
    await asyncio.sleep(0.5)
    assert monotonic_s() - START_S == 365 * DAY_S + 0.5


async def test_waiting_for_a_finished_thread_lets_other_tasks_run():
    finished, calls = concurrent.futures.Future(), []
    finished.set_result(None)
    asyncio.get_running_loop().call_soon(calls.append, "other task")
    await asyncio.wrap_future(finished)
    assert calls == ["other task"]
