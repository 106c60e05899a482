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


async def test_a_part_that_fails_starts_again_and_is_said() -> None:
    supervisor = Supervisor()
    part = Part(OSError(24, "Too many open files"), InvariantBroken("a share is gone"))
    task = asyncio.create_task(supervisor.keep("eraser", part.run))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    (said,) = supervisor.status()
    assert (said["part"], said["reason"], said["times"]) == ("eraser", "a share is gone", 2)
    supervisor.works("eraser")
    assert supervisor.status() == []
    task.cancel()


async def test_what_finds_a_contradiction_in_the_chain_may_end_the_node() -> None:
    keeping = Supervisor().keep("housekeeper", Part(OSError(), InvariantBroken("rot")).run, halts=True)
    with pytest.raises(InvariantBroken, match="rot"):
        await asyncio.wait_for(keeping, TIMEOUT_S)


async def test_a_disk_that_cannot_be_read_now_is_no_contradiction() -> None:
    full = InvariantBroken("no more files")
    full.code = "store.too_many_files"
    part = Part(full)
    task = asyncio.create_task(Supervisor().keep("housekeeper", part.run, halts=True))
    await asyncio.wait_for(part.works.wait(), TIMEOUT_S)
    task.cancel()


async def test_one_that_may_be_through_is_not_begun_again() -> None:
    async def run() -> None: ...

    await asyncio.wait_for(Supervisor().keep("snapshots", run, ends=True), TIMEOUT_S)


async def test_a_call_that_fails_apart_fails_nobody_else() -> None:
    supervisor = Supervisor()
    with supervisor.apart("metrics"):
        raise ZeroDivisionError
    assert [one["part"] for one in supervisor.status()] == ["metrics"]
    with pytest.raises(Refused), supervisor.apart("metrics", (Refused,)):
        raise Refused("rpc.busy")
