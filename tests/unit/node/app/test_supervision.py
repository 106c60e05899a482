"""What works beside agreement may fail: it is said, and starts again."""

from __future__ import annotations

import asyncio

import pytest

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.node.app import supervision
from consilium.node.app.supervision import Supervisor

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


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(supervision, "RESTART", supervision.RESTART._replace(first_s=0.001))


async def test_a_failed_task_is_restarted_and_reported() -> None:
    supervisor = Supervisor()
    part = Part(OSError(24, "Too many open files"), InvariantBroken("a share is gone"))
    task = asyncio.create_task(supervisor.supervise("eraser", part.run))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    (said,) = supervisor.status()
    assert (said["part"], said["reason"], said["times"]) == ("eraser", "a share is gone", 2)
    supervisor.mark_healthy("eraser")
    assert supervisor.status() == []
    task.cancel()


async def test_a_task_that_finds_an_inconsistent_chain_can_halt_the_node() -> None:
    keeping = Supervisor().supervise("housekeeper", Part(OSError(), InvariantBroken("rot")).run, halts=True)
    with pytest.raises(InvariantBroken, match="rot"):
        await asyncio.wait_for(keeping, TIMEOUT_S)


async def test_a_temporary_disk_read_error_is_not_an_inconsistency() -> None:
    full = InvariantBroken("no more files")
    full.code = "store.too_many_files"
    part = Part(full)
    task = asyncio.create_task(Supervisor().supervise("housekeeper", part.run, halts=True))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    task.cancel()


async def test_a_task_that_fails_while_the_node_stops_is_not_restarted() -> None:
    supervisor, part = Supervisor(), Part()

    async def run() -> None:
        if part.works.is_set():
            await part.run()
        try:
            await part.run()
        finally:
            raise Refused("vault.unavailable", "the disk is full")

    task = asyncio.create_task(supervisor.supervise("release reporter", run))
    await part.works.wait()
    supervisor.stop_restarting()
    task.cancel()
    await asyncio.wait_for(task, TIMEOUT_S)


async def test_a_task_that_may_finish_is_not_restarted() -> None:
    async def run() -> None: ...

    await asyncio.wait_for(Supervisor().supervise("snapshots", run, ends=True), TIMEOUT_S)


async def test_an_error_in_an_isolated_call_does_not_propagate() -> None:
    supervisor = Supervisor()
    with supervisor.isolate("metrics"):
        raise ZeroDivisionError
    assert [one["part"] for one in supervisor.status()] == ["metrics"]
    with pytest.raises(Refused), supervisor.isolate("metrics", (Refused,)):
        raise Refused("rpc.busy")
