"""Run queries in a subprocess (`counting_process`) with a time limit."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from typing import Any, Final, TypeVar

import msgspec

from consilium.applications.questions.errors import BUSY, NOT_INSTALLED
from consilium.applications.questions.formats.counting_process import (
    MEMORY_MB,
    MISSING,
    TOO_MUCH,
    Alike,
    Counted,
    Task,
)
from consilium.applications.questions.model.design import Design, with_earlier_questions

MODULE: Final = "consilium.applications.questions.formats.counting_process"
COUNT_S_MAX: Final = 120.0

_T = TypeVar("_T", Alike, Counted)


def is_installed() -> bool:
    """Return whether the `questions` extra is installed."""
    return all(find_spec(name) is not None for name in ("duckdb", "opendp"))


async def exact(
    design: Design,
    values: Sequence[Sequence[Any]],
    told: Sequence[Sequence[int | None]] = (),
    earlier: Sequence[Design] = (),
) -> Counted:
    """Answer a list of questions exactly, withholding counts that could identify a patient.

    Args:
        values: The table's columns.
        told: Earlier answers, aligned with the end of the combined cells of `earlier` and `design`.
        earlier: Other question lists about some of the same patients.
    """
    every, before = with_earlier_questions(design, earlier), sum(len(one.questions) for one in earlier)
    task = Task(
        every, [list(one) for one in values], "exact", told=[list(one) for one in told], before=before
    )
    return await _run(task, Counted)


async def noisy(design: Design, values: Sequence[Sequence[Any]], cost: int) -> Counted:
    """Answer the questions with noise, at a total privacy cost in micro-rho."""
    return await _run(Task(design, [list(one) for one in values], "noisy", cost), Counted)


async def alike(design: Design, values: Sequence[Sequence[Any]]) -> Alike:
    """Compute anonymity statistics for the design's `alike` columns."""
    return await _run(Task(design, [list(one) for one in values], "alike"), Alike)


async def _run(task: Task, kind: type[_T]) -> _T:
    """Run a task in the subprocess. Raises `questions.not_installed` or `questions.too_long`."""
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
