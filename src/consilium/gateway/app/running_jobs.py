"""Run a process's background jobs beside its main work."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

from consilium.runtime.jobs import JobRunner


@asynccontextmanager
async def running_jobs(runner: JobRunner) -> AsyncIterator[asyncio.Task[None]]:
    """Run the jobs for the duration of the context. The yielded task ends early only if a critical job fails."""
    jobs_task = asyncio.create_task(runner.run(), name="jobs")
    try:
        yield jobs_task
    finally:
        await end_task(jobs_task)


async def run_beside[Result](jobs_task: asyncio.Task[None], work: Coroutine[Any, Any, Result]) -> Result:
    """Return the result of the main work. If a critical job fails first, cancel the work and raise the job's error."""
    work_task = asyncio.create_task(work, name="main")
    try:
        await asyncio.wait((work_task, jobs_task), return_when=asyncio.FIRST_COMPLETED)
        if jobs_task.done():
            jobs_task.result()
        return await work_task
    finally:
        await end_task(work_task)


async def end_task(task: asyncio.Task[Any]) -> None:
    """Cancel a task and wait for it to finish."""
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)
