"""The repair task skips rounds while it is idle, and resumes as soon as there can be work."""

import asyncio
from unittest.mock import AsyncMock, MagicMock

import pytest

from consilium.contracts.custody.resharing import NoteRemoval
from consilium.contracts.registry import operation
from consilium.node.custody.resharing import service
from consilium.node.custody.resharing.report import RepairReport
from consilium.node.custody.resharing.service import IDLE_PAUSE_S, PAUSE_S, Repair, RepairPolicy
from consilium.runtime.jobs import JobRunner
from consilium.testkit.virtual_time import VirtualTimeLoop

IDLE = RepairReport(scanning=False, height=7)
UNUSED = ("wallet", "shares", "vault", "peers", "validators", "submitter", "confirm", "cache", "is_lost")
CHANGES = {
    "block": lambda repair, chain, survey: setattr(chain.tip, "height", IDLE.height + 1),
    "suspect share": lambda repair, chain, survey: repair.suspect(bytes(16), 0),
    "scan": lambda repair, chain, survey: setattr(survey, "is_scanning", True),
    "pending repair": lambda repair, chain, survey: setattr(repair, "report", IDLE._replace(pending=1)),
    "unused epoch": lambda repair, chain, survey: setattr(repair, "report", IDLE._replace(unused=1)),
}


@pytest.mark.parametrize("change", CHANGES.values(), ids=CHANGES)
def test_an_idle_task_resumes_after_a_change(change, monkeypatch):
    chain, survey = MagicMock(), MagicMock(is_scanning=False)
    chain.tip.height = IDLE.height
    monkeypatch.setattr(service, "Survey", lambda *_: survey)

    async def scenario():
        repair = Repair(
            chain=chain, is_current=lambda: True, policy=RepairPolicy(), **dict.fromkeys(UNUSED, MagicMock())
        )
        repair.report, repair.round = IDLE, AsyncMock(return_value=False)
        task = asyncio.create_task(JobRunner([repair.job()]).run())
        await asyncio.sleep(IDLE_PAUSE_S + PAUSE_S / 2)
        assert repair.round.await_count == 2
        change(repair, chain, survey)
        await asyncio.sleep(PAUSE_S)
        assert repair.round.await_count == 3
        task.cancel()

    with asyncio.Runner(loop_factory=VirtualTimeLoop) as runner:
        runner.run(scenario())


async def test_a_node_without_automatic_repair_still_reports_a_removed_member(monkeypatch):
    def survey_with_removal(chain, holder, handover, backlog, delay_ms):
        backlog.removals.add(bytes(32))
        return MagicMock(is_in_force=True)

    monkeypatch.setattr(service, "Survey", survey_with_removal)
    monkeypatch.setattr(Repair, "_advance_survey", lambda repair: False)
    submitter = AsyncMock()
    parts = dict.fromkeys(UNUSED, MagicMock()) | {"submitter": submitter}
    await Repair(chain=MagicMock(), is_current=lambda: True, policy=RepairPolicy(False), **parts).round()
    submitter.submit.assert_awaited_once_with(operation("custody.note_removal", NoteRemoval(bytes(32))))
