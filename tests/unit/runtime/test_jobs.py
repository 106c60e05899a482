"""The runner keeps a failure within its job, unless that job is critical."""

import asyncio

import pytest

from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobRunner, Periodic, Service


class Work:
    """Raises the given errors in turn, and then succeeds."""

    def __init__(self, *errors):
        self.errors, self.call_count = list(errors), 0

    async def __call__(self):
        self.call_count += 1
        if self.errors:
            raise self.errors.pop(0)


async def run_for(runner, seconds):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(runner.run(), seconds)


@pytest.mark.parametrize("error", [KeyError("Ada"), Refused("rpc.unreachable"), asyncio.CancelledError()])
async def test_a_failed_round_stops_neither_its_job_nor_another(error):
    failing_work, other_work = Work(error, error), Work()
    runner = JobRunner([Periodic("failing", 1, failing_work), Periodic("other", 1, other_work)])
    await run_for(runner, 3.5)
    assert (failing_work.call_count, other_work.call_count) == (3, 3)
    assert all(status.last_success_ms and not status.last_error for status in runner.status())


async def test_the_status_names_a_lasting_error_without_its_message():
    runner = JobRunner([Periodic("failing", 1, Work(*[KeyError("Ada")] * 9))])
    await run_for(runner, 3.5)
    (status,) = runner.status()
    assert (status.last_error, status.last_success_ms) == ("KeyError", None)
    assert status.failing_since_ms is not None


async def test_a_critical_job_survives_an_outage_and_stops_the_process_after_a_bug():
    work = Work(Refused("database.unreachable"), KeyError("bug"))
    with pytest.raises(KeyError):
        await JobRunner([Periodic("sweep", 1, work, is_critical=True), Periodic("other", 1, Work())]).run()
    assert work.call_count == 2


async def test_a_damaged_row_is_reported_by_a_critical_job_and_does_not_stop_the_process():
    work = Work(*[Refused("database.damaged")] * 9)
    runner = JobRunner([Periodic("sweep", 1, work, is_critical=True)])
    await run_for(runner, 3.5)
    assert (work.call_count, runner.status()[0].last_error) == (3, "database.damaged")


async def test_a_service_that_ends_is_restarted_unless_it_is_critical():
    work = Work()
    await run_for(JobRunner([Service("spool", work)]), 3.5)
    assert work.call_count == 3
    with pytest.raises(RuntimeError, match="ended unexpectedly"):
        await JobRunner([Service("watcher", work, is_critical=True)]).run()


async def test_a_job_whose_task_group_has_failed_is_restarted():
    work = Work(KeyError("bug"), KeyError("bug"))

    async def work_in_group():
        async with asyncio.TaskGroup() as group:
            group.create_task(work())

    await run_for(JobRunner([Periodic("group", 1, work_in_group)]), 3.5)
    assert work.call_count == 3


async def test_a_job_that_fails_while_it_is_cancelled_still_stops():
    async def fail_when_cancelled():
        try:
            await asyncio.sleep(100)
        finally:
            raise OSError("the connection is closed")

    await run_for(
        JobRunner([Periodic("round", 1, fail_when_cancelled), Service("loop", fail_when_cancelled)]), 5
    )


def test_two_jobs_cannot_share_a_name():
    with pytest.raises(ValueError, match="sweep"):
        JobRunner([Periodic("sweep", 1, Work()), Service("sweep", Work())])


@pytest.mark.parametrize("is_periodic", [True, False])
async def test_a_job_that_handles_its_own_error_shows_no_success_until_it_has_passed(is_periodic):
    problems = ["vault.unavailable"]
    options = {"problem": lambda: "".join(problems)}
    job = (
        Periodic("job", 1, Work(), **options)
        if is_periodic
        else Service("job", asyncio.Event().wait, **options)
    )
    runner = JobRunner([job])
    task = asyncio.create_task(runner.run())
    for expected_error in ("vault.unavailable", ""):
        await asyncio.sleep(45)
        (status,) = runner.status()
        assert (status.last_error, bool(status.failing_since_ms)) == (expected_error, bool(expected_error))
        problems.clear()
    task.cancel()
