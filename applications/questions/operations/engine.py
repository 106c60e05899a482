"""Has a table counted in a process of its own (`counting`), which ends with the answer, or when its time is over."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Any, Final, TypeVar

import msgspec

from consilium.applications.questions.errors import BUSY, NOT_INSTALLED
from consilium.applications.questions.model.design import Design, after
from consilium.applications.questions.operations.counting_process import (
    MEMORY_MB,
    MISSING,
    TOO_MUCH,
    Alike,
    Counted,
    Task,
)

MODULE: Final = "consilium.applications.questions.operations.counting_process"
COUNT_S_MAX: Final = 120.0

_T = TypeVar("_T", Alike, Counted)


async def exact(
    design: Design,
    values: Sequence[Sequence[Any]],
    told: Sequence[Sequence[int | None]] = (),
    earlier: Sequence[Design] = (),
) -> Counted:
    """The answers to a list of questions, without those that would single somebody out. `values` are the table's
    columns; `earlier` are other lists about some of the same persons; `told` are counts that were answered before, and
    end where the cells of `earlier` and `design` together end.
    """
    every, before = after(design, earlier), sum(len(one.questions) for one in earlier)
    task = Task(
        every, [list(one) for one in values], "exact", told=[list(one) for one in told], before=before
    )
    return await _run(task, Counted)


async def noisy(design: Design, values: Sequence[Sequence[Any]], cost: int) -> Counted:
    """Answers with noise, for so many micro-rho."""
    return await _run(Task(design, [list(one) for one in values], "noisy", cost), Counted)


async def alike(design: Design, values: Sequence[Sequence[Any]]) -> Alike:
    """How alike the rows are by the design's columns `alike`."""
    return await _run(Task(design, [list(one) for one in values], "alike"), Alike)


async def _run(task: Task, kind: type[_T]) -> _T:
    """Raises Refused `questions.not_installed`, `questions.too_long`."""
    running = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", MODULE),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(COUNT_S_MAX):
            out, error = await running.communicate(msgspec.json.encode(task))
    except TimeoutError:
        raise BUSY(f"after {COUNT_S_MAX:.0f} s") from None
    finally:
        if running.returncode is None:
            running.kill()
            await running.wait()
    if running.returncode == MISSING:
        raise NOT_INSTALLED(error.decode(errors="replace").strip())
    if running.returncode == TOO_MUCH:
        raise BUSY(f"it took more than {MEMORY_MB} MB")
    if running.returncode != 0:
        raise RuntimeError(
            f"{MODULE} ended with {running.returncode}: {error.decode(errors='replace')[-500:]}"
        )
    return msgspec.json.decode(out, type=kind)
