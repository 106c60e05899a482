"""A node's jobs and isolated calls may fail. The node reports that, and restarts the jobs."""

from __future__ import annotations

import asyncio

import pytest

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app.tasks import is_contradiction
from consilium.runtime import jobs, threads
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.jobs import JobRunner, Periodic, Service

TIMEOUT_S = 10.0


class Part:
    """Fails as often as it is told, then works."""

    def __init__(self, *errors: Exception) -> None:
        self.errors = list(errors)
        self.works = asyncio.Event()

    async def run(self) -> None:
        if self.errors:
            raise self.errors.pop(0)
        self.works.set()
        await asyncio.Event().wait()


def supervise(job, failing_parts=None):
    return JobRunner([job], failing_parts=failing_parts or FailingParts()).keep_running(job)


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(jobs, "RESTART", jobs.RESTART._replace(first_s=0.001))


async def test_a_failed_task_is_restarted_and_reported() -> None:
    failing_parts = FailingParts()
    part = Part(OSError(24, "Too many open files"), InvariantBroken("a share is gone"))
    task = asyncio.create_task(supervise(Service("eraser", part.run), failing_parts))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    (failure,) = failing_parts.status()
    assert (failure["part"], failure["reason"], failure["times"]) == ("eraser", "a share is gone", 2)
    failing_parts.mark_healthy("eraser")
    assert failing_parts.status() == []
    task.cancel()


async def test_a_task_that_finds_an_inconsistent_chain_can_halt_the_node() -> None:
    keeping = supervise(
        Service("housekeeper", Part(OSError(), InvariantBroken("rot")).run, halts_on=is_contradiction)
    )
    with pytest.raises(InvariantBroken, match="rot"):
        await asyncio.wait_for(keeping, TIMEOUT_S)


async def test_a_temporary_disk_read_error_is_not_an_inconsistency() -> None:
    full = InvariantBroken("no more files")
    full.code = "store.too_many_files"
    part = Part(full)
    task = asyncio.create_task(supervise(Service("housekeeper", part.run, halts_on=is_contradiction)))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    task.cancel()


async def test_a_task_that_fails_while_the_node_stops_is_not_restarted() -> None:
    part = Part()

    async def run() -> None:
        if part.works.is_set():
            await part.run()
        try:
            await part.run()
        finally:
            raise Refused("vault.unavailable", "the disk is full")

    job = Service("snapshots", run, may_end=True)
    runner = JobRunner([job], failing_parts=FailingParts())
    task = asyncio.create_task(runner.keep_running(job))
    await part.works.wait()
    runner.stop_restarting()
    task.cancel()
    await asyncio.wait_for(task, TIMEOUT_S)


async def test_a_task_that_may_finish_is_not_restarted() -> None:
    async def run() -> None: ...

    await asyncio.wait_for(supervise(Service("snapshots", run, may_end=True)), TIMEOUT_S)


async def test_a_failed_round_restarts_its_job_in_its_own_thread_pool() -> None:
    steps, failing_parts = [], FailingParts()

    async def prepare() -> None:
        steps.append(threads._current_component.get())

    async def clean_up() -> None:
        steps.append("clean up")

    async def work() -> None:
        steps.append([failure["part"] for failure in failing_parts.status()])
        if len(steps) == 2:
            raise KeyError("bug")

    job = Periodic("licences", 1, work, wait_first=False, prepare=prepare, clean_up=clean_up)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(supervise(job, failing_parts), 1.5)
    assert steps == ["licences", [], "clean up", "licences", ["licences"], [], "clean up"]


async def test_an_error_in_an_isolated_call_does_not_propagate() -> None:
    failing_parts = FailingParts()
    with failing_parts.isolate("metrics"):
        raise ZeroDivisionError
    assert [one["part"] for one in failing_parts.status()] == ["metrics"]
    with pytest.raises(Refused), failing_parts.isolate("metrics", (Refused,)):
        raise Refused("rpc.busy")
