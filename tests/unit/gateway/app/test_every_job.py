"""Every job that the gateway declares survives a bug, a final error, an outage, a crash and a second gateway.

If this fails for a new job, add its items to `job_cases.py`, or list it below if it has none.
"""

import asyncio
from contextlib import contextmanager, suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest import mock

import pytest
from structlog.testing import capture_logs

from consilium.config.sections.gateway import GatewaySection
from consilium.database import Database
from consilium.database.jobs import attempts, follower, item_loop, work_queue
from consilium.gateway.app import server
from consilium.gateway.app.running_jobs import run_beside, running_jobs
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.writes import filed_entries
from consilium.gateway.workflows.exchange.jobs import AfterVote
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobRunner, Periodic, code_of
from tests.support.jobs import failed_codes
from tests.unit.gateway.app.job_cases import CASES
from tests.unit.gateway.protocols.smart.directory_fixtures import with_directory

pytestmark = [pytest.mark.integration, pytest.mark.extended]

WITHOUT_ITEMS = {
    "audit.retention",
    "care_plans.reminder_key",
    "charts.expiry",
    "exports.expiry",
    "exports.leases",
    "images.cache",
    "inbox.absences",
    "inbox.undelivered",
    "jobs.status",
    "stores.expiry",
}
"""The periodic jobs whose round succeeds or fails as a whole."""
WITH_OWN_LOOP = {
    "charts.revocations": "A failure stops the gateway, which the last test here shows.",
    "subscriptions.delivery": "`subscriptions/test_news.py` and `cluster/test_several_gateways.py` cover it.",
}
CRITICAL = {"charts.expiry", "charts.revocations", "logins.expiry", "logins.unchecked"}
CLAIMS_EXPIRE_S = 121


class JobsDeclared(Exception):
    """Ends `serve` before any job runs."""


async def declared_jobs(north, folder):
    """Assemble a gateway, and return its jobs by name. The applications' own tests cover their jobs."""
    smart = north.smart
    context = server.InstitutionContext(north.care.north, [], "", mock.AsyncMock(), folder, {})
    arguments = (
        GatewaySection(),
        context,
        Hospital(north.database),
        smart.askers,
        smart.subscriber_access,
        smart,
    )
    with (
        mock.patch.object(server, "running_jobs", side_effect=JobsDeclared) as run_jobs,
        mock.patch.object(server.ApplicationRoutes, "jobs", return_value=[]),
        pytest.raises(JobsDeclared),
    ):
        await server.serve(*arguments, None, None, None)
    return {
        job.name: job.job if isinstance(job, AfterVote) else job for job in run_jobs.call_args.args[0].jobs
    }


@pytest.fixture(autouse=True)
def _no_rendered_tracebacks():
    with capture_logs():
        yield


@pytest.fixture
async def north(database, monkeypatch):
    monkeypatch.setattr("consilium.gateway.protocols.smart.wiring.SWEEP_INTERVAL_S", 3_600)
    async with with_directory(database) as north:
        yield north


@pytest.fixture(params=CASES)
async def site(request, north, database, tmp_path, monkeypatch):
    """Two gateways' instances of one job, with two waiting items."""
    jobs = [(await declared_jobs(north, tmp_path))[request.param] for _ in range(2)]
    jobs[1] = replace(jobs[1]) if jobs[0] is jobs[1] else jobs[1]
    site = SimpleNamespace(north=north, database=database, jobs=jobs, monkeypatch=monkeypatch)
    site.now_ms = lambda: north.care.north.clock_ms
    site.unfinished_count = await CASES[request.param](site)
    assert site.unfinished_count() == 2
    return site


@contextmanager
def first_item_fails(error):
    """Replace the work of the first attempt. Filing repeats a failed attempt at once, so it fails in both places."""

    async def fail():
        raise error

    def faulty_attempt():
        errors = [error]

        def attempt(work, timeout_s):
            if errors and errors.pop():
                work.close()
                work = fail()
            return attempts.attempt(work, timeout_s)

        return attempt

    with pytest.MonkeyPatch.context() as patch:
        for module in (follower, work_queue, item_loop, filed_entries):
            patch.setattr(module, "attempt", faulty_attempt())
        yield


@contextmanager
def crash_in_first_item():
    """From the first attempt on, nothing commits, as if the process had died."""
    write = Database.write

    @contextmanager
    def write_without_commit(database):
        with write(database) as transaction:
            yield transaction
            raise Refused("database.unreachable")

    def attempt(work, timeout_s):
        patch.setattr(Database, "write", write_without_commit)
        return attempts.attempt(work, timeout_s)

    with pytest.MonkeyPatch.context() as patch, suppress(Refused, ExceptionGroup):
        for module in (follower, work_queue, item_loop, filed_entries):
            patch.setattr(module, "attempt", attempt)
        yield


async def finishes_later(site, job):
    await site.north.forward(CLAIMS_EXPIRE_S)
    for _ in range(2):  # The second round forgets the failures of what the first has finished.
        await job.run_once()
    return (site.unfinished_count(), failed_codes(site.database)) == (0, [])


async def test_every_declared_job_is_covered(north, tmp_path):
    jobs = await declared_jobs(north, tmp_path)
    assert sorted(jobs) == sorted([*CASES, *WITHOUT_ITEMS, *WITH_OWN_LOOP])
    assert {name for name, job in jobs.items() if job.is_critical} == CRITICAL


@pytest.mark.parametrize("error", [KeyError("bug"), Refused("vault.deleted")], ids=["bug", "final error"])
async def test_a_bad_item_is_stored_and_stops_no_other(site, error):
    with first_item_fails(error):
        await site.jobs[0].run_once()
    assert (site.unfinished_count(), failed_codes(site.database)) == (1, [code_of(error)])
    assert await finishes_later(site, site.jobs[1])


async def test_an_outage_loses_no_item(site):
    with first_item_fails(Refused("rpc.unreachable")), suppress(Refused):
        await site.jobs[0].run_once()
    assert site.unfinished_count() > 0
    assert await finishes_later(site, site.jobs[0])


async def test_another_gateway_finishes_the_items_after_a_crash_before_the_commit(site):
    with crash_in_first_item():
        await site.jobs[0].run_once()
    assert site.unfinished_count() == 2
    assert await finishes_later(site, site.jobs[1])


async def test_two_gateways_finish_each_item_once(site):
    await asyncio.gather(*(job.run_once() for job in site.jobs))
    assert (site.unfinished_count(), failed_codes(site.database)) == (0, [])


async def test_two_gateways_run_each_job_without_items_at_the_same_time(north, tmp_path):
    gateways = [await declared_jobs(north, tmp_path) for _ in range(2)]
    for name in sorted(WITHOUT_ITEMS):
        assert await asyncio.gather(*(jobs[name].run_once() for jobs in gateways)) == [None, None]


async def test_only_a_critical_job_stops_the_gateway(north, tmp_path):
    for name, job in (await declared_jobs(north, tmp_path)).items():
        if isinstance(job, Periodic):
            assert await stops_gateway(job, KeyError("bug")) == (name in CRITICAL)
            assert await stops_gateway(job, Refused("vault.deleted")) == (name in CRITICAL)
            assert not await stops_gateway(job, Refused("database.unreachable"))
        elif name in CRITICAL:
            async with running_jobs(
                JobRunner([replace(job, serve=mock.AsyncMock(side_effect=KeyError))])
            ) as task:
                with pytest.raises(KeyError):
                    await run_beside(task, asyncio.Event().wait())


async def stops_gateway(job, error):
    """Return whether an error in one round of a job ends the process before the next round."""
    has_recovered, errors = asyncio.Event(), [error]

    async def work():
        if errors:
            raise errors.pop()
        has_recovered.set()

    async with running_jobs(JobRunner([replace(job, work=work, interval_s=0)])) as jobs_task:
        with suppress(type(error)):
            await run_beside(jobs_task, has_recovered.wait())
    return not has_recovered.is_set()
