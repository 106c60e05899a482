"""Run queries in a subprocess (`counting_process`) with a time limit."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from importlib.util import find_spec
from typing import Any, Final

import msgspec

from consilium.applications.questions.errors import BUSY, NOT_INSTALLED
from consilium.applications.questions.formats.counting_process import (
    EXIT_NOT_INSTALLED,
    EXIT_OUT_OF_MEMORY,
    MEMORY_MB,
    Alike,
    Counted,
    Task,
)
from consilium.applications.questions.model.design import Design, with_earlier_questions

MODULE: Final = "consilium.applications.questions.formats.counting_process"
COUNT_S_MAX: Final = 120.0


def is_installed() -> bool:
    """Return whether the `questions` extra is installed."""
    return all(find_spec(name) is not None for name in ("duckdb", "opendp"))


async def exact(
    design: Design,
    column_values: Sequence[Sequence[Any]],
    earlier_answers: Sequence[Sequence[int | None]] = (),
    earlier_designs: Sequence[Design] = (),
) -> Counted:
    """Answer a list of questions exactly, withholding counts that could identify a patient.

    Args:
        column_values: The table's columns.
        earlier_answers: Earlier answers, aligned with the end of the combined cells of `earlier_designs` and `design`.
        earlier_designs: Other question lists about some of the same patients.
    """
    combined_design, earlier_question_count = (
        with_earlier_questions(design, earlier_designs),
        sum(len(earlier_design.questions) for earlier_design in earlier_designs),
    )
    task = Task(
        combined_design,
        [list(column) for column in column_values],
        "exact",
        told=[list(counts) for counts in earlier_answers],
        before=earlier_question_count,
    )
    return await _run(task, Counted)


async def noisy(design: Design, column_values: Sequence[Sequence[Any]], cost: int) -> Counted:
    """Answer the questions with noise, at a total privacy cost in micro-rho."""
    return await _run(Task(design, [list(column) for column in column_values], "noisy", cost), Counted)


async def alike(design: Design, column_values: Sequence[Sequence[Any]]) -> Alike:
    """Compute k-anonymity statistics for the design's quasi-identifier (`alike`) columns."""
    return await _run(Task(design, [list(column) for column in column_values], "alike"), Alike)


async def _run[T: (Alike, Counted)](task: Task, result_type: type[T]) -> T:
    """Run a task in the subprocess. Raises `questions.not_installed` or `questions.too_long`."""
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", MODULE),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(COUNT_S_MAX):
            stdout, stderr = await process.communicate(msgspec.json.encode(task))
    except TimeoutError:
        raise BUSY(f"after {COUNT_S_MAX:.0f} s") from None
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode == EXIT_NOT_INSTALLED:
        raise NOT_INSTALLED(stderr.decode(errors="replace").strip())
    if process.returncode == EXIT_OUT_OF_MEMORY:
        raise BUSY(f"the query needed more than {MEMORY_MB} MB")
    if process.returncode != 0:
        raise RuntimeError(
            f"{MODULE} ended with {process.returncode}: {stderr.decode(errors='replace')[-500:]}"
        )
    return msgspec.json.decode(stdout, type=result_type)
