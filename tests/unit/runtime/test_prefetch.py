"""Work goes on in threads while the caller is busy, in order and within bounds."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import aclosing

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime.prefetch import AHEAD_MAX, in_threads

WAIT_S = 30


async def test_results_come_in_order_whichever_is_ready_first() -> None:
    second_is_done = threading.Event()

    def work(number: int) -> int:
        if number == 0:
            assert second_is_done.wait(WAIT_S)
        second_is_done.set()
        return -number

    assert [one async for one in in_threads(work, range(5))] == [(number, -number) for number in range(5)]


async def test_prefetching_runs_ahead_and_stops_when_the_caller_closes_it() -> None:
    taken: list[int] = []
    reached = threading.Event()

    def items() -> Iterator[int]:
        for number in range(100):
            taken.append(number)
            yield number

    tasks = asyncio.all_tasks()
    results = in_threads(lambda number: number == AHEAD_MAX and reached.set(), items())
    async with aclosing(results):
        await anext(results)
        assert await asyncio.to_thread(reached.wait, WAIT_S)
    assert taken == list(range(AHEAD_MAX + 1))
    assert asyncio.all_tasks() == tasks


async def test_an_error_is_raised_at_its_position_in_the_results() -> None:
    def work(number: int) -> int:
        if number:
            raise Refused("sealing.too_large", str(number))
        return number

    results = in_threads(work, range(5))
    assert await anext(results) == (0, 0)
    with pytest.raises(Refused) as refused:
        await anext(results)
    assert refused.value.detail == "1"
