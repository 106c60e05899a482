"""Threads of a node give way to each other, and leave nothing open behind them."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import sys
import threading
from collections.abc import Iterator

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime import threads

TIMEOUT_S = 20.0


def test_share_interpreter_sets_the_thread_switch_interval() -> None:
    before = sys.getswitchinterval()
    try:
        threads.share_interpreter()
        assert sys.getswitchinterval() == threads.SWITCH_INTERVAL_S
    finally:
        sys.setswitchinterval(before)


@pytest.mark.integration
async def test_a_context_manager_is_exited_if_its_caller_is_cancelled_while_entering() -> None:
    """Such as a file that takes an upload: its client may go while it is opened."""
    begun, go_on = threading.Event(), threading.Event()
    said: list[str] = []

    @contextlib.contextmanager
    def slow() -> Iterator[None]:
        begun.set()
        go_on.wait(TIMEOUT_S)
        said.append("entered")
        yield
        said.append("left")

    async def use() -> None:
        async with threads.entered(slow):
            said.append("used")

    using = asyncio.create_task(use())
    assert await asyncio.to_thread(begun.wait, TIMEOUT_S)
    using.cancel()
    asyncio.get_running_loop().call_later(0.05, go_on.set)
    with pytest.raises(asyncio.CancelledError):
        await using
    assert said == ["entered", "left"]


async def test_an_error_while_entering_a_context_manager_reaches_the_caller() -> None:
    @contextlib.contextmanager
    def broken() -> Iterator[None]:
        raise ValueError("no room")
        yield

    with pytest.raises(ValueError, match="no room"):
        async with threads.entered(broken):
            pass


@pytest.mark.integration
async def test_a_blocked_component_does_not_use_up_the_threads_of_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A store that is silent, and a name server that is, each asked by more callers than there are threads."""
    go_on = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *given: go_on.wait(TIMEOUT_S))
    loop = asyncio.get_running_loop()
    shared = threads.ComponentExecutor()
    loop.set_default_executor(shared)
    stuck = [asyncio.ensure_future(loop.getaddrinfo("node.example", 1)) for _ in range(50)]
    with threads.own_threads("replication"):
        stuck += [asyncio.ensure_future(asyncio.to_thread(go_on.wait, TIMEOUT_S)) for _ in range(50)]
    try:
        assert await asyncio.wait_for(asyncio.to_thread(lambda: "free"), TIMEOUT_S) == "free"
        with threads.own_threads("eraser"):
            assert await asyncio.wait_for(asyncio.to_thread(lambda: "free"), TIMEOUT_S) == "free"
    finally:
        go_on.set()
        await asyncio.gather(*stuck)


@pytest.mark.integration
async def test_a_component_executor_limits_the_number_of_waiting_calls() -> None:
    go_on = threading.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(threads.ComponentExecutor())
    with threads.own_threads("replication"):
        stuck = [loop.run_in_executor(None, go_on.wait, TIMEOUT_S) for _ in range(threads.OWN_WAITING_MAX)]
        with pytest.raises(BlockingIOError):  # the threads may have taken some of them
            stuck += [
                loop.run_in_executor(None, go_on.wait, TIMEOUT_S) for _ in range(threads.OWN_THREADS + 1)
            ]
    go_on.set()
    await asyncio.gather(*stuck)


@pytest.mark.integration
async def test_a_bulkhead_times_out_and_limits_waiters_when_a_call_hangs() -> None:
    go_on = threading.Event()
    disk = threads.Bulkhead("disk", "rpc.timeout", timeout_s=0.05, waiting_max=1)
    begun = threading.Event()

    def hang() -> None:
        begun.set()
        go_on.wait(TIMEOUT_S)

    hanging = asyncio.create_task(disk.run(hang))
    await asyncio.sleep(0)
    assert begun.wait(TIMEOUT_S)  # Block the loop, because a call that times out before it starts is dropped.
    with pytest.raises(Refused, match="has not answered"):
        await hanging
    with pytest.raises(Refused, match="are already waiting for the disk"):
        await disk.run(lambda: None)
    go_on.set()
    async with asyncio.timeout(TIMEOUT_S):
        while disk._running:  # noqa: ASYNC110  # nothing announces that a thread is through
            await asyncio.sleep(0.001)
    disk._timeout_s = TIMEOUT_S  # a thread may wait long for a processor
    assert await disk.run(lambda: 7) == 7
    with pytest.raises(ZeroDivisionError):
        await disk.run(lambda: 1 // 0)
