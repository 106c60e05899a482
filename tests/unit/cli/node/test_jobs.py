"""A failed item appears in `consilium jobs`, the doctor, the health report and the metrics, and can be retried."""

from types import SimpleNamespace

import msgspec
import pytest

from consilium.cli.doctor import database_checks
from consilium.config.layout import node_config
from consilium.database.jobs import failed_items, status_reports
from consilium.database.jobs.failed_items import JobItem
from consilium.database.jobs.overview import overview_in
from consilium.gateway.app.health import GatewayHealth
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.job_metrics import JobCollector
from consilium.runtime.jobs import JobRunner, JobStatus, Periodic
from tests.unit.cli.node.database_fixtures import new_node, opened, run

HOUR_MS = 3_600_000


def store_items(database):
    """Store a failed check of an hour ago with another behind it, and a delayed notice of now."""
    database.prepare(failed_items.SCHEMA)
    check = JobItem("inbox.checks", b"first", database.patient_ref(bytes(16)), order_key=b"ada")
    with database.write() as transaction:
        failed_items.record(transaction, check, KeyError("Ada"), wall_ms() - HOUR_MS)
        failed_items.record(transaction, check._replace(key=b"second"), None, wall_ms())
        notice = JobItem("notices", b"third", is_discardable=True)
        failed_items.record(transaction, notice, Refused("rpc.unreachable"), wall_ms())


@pytest.fixture
def folder(tmp_path):
    folder = new_node(tmp_path / "node")
    with opened(folder) as database:
        store_items(database)
    return folder


def due_times(folder):
    with opened(folder) as database, database.read() as transaction:
        rows = transaction.execute(failed_items.ITEMS.select().order_by("number")).all()
    return [row.due_ms for row in rows]


@pytest.mark.integration
def test_the_list_counts_items_although_no_process_runs(folder):
    jobs = run("jobs", "list", "--node", folder)
    counts = [(job["name"], job["failed_items"], job["delayed_items"]) for job in jobs]
    assert counts == [("inbox.checks", 1, 1), ("notices", 0, 1)]
    assert "Ada" not in str(jobs)


def test_an_operator_lists_and_retries_items(folder):
    items = run("jobs", "items", "--node", folder)
    assert [(item["id"], item["state"], item["code"]) for item in items] == [
        (1, "failed", "KeyError"),
        (2, "held", ""),
        (3, "delayed", "rpc.unreachable"),
    ]
    assert run("jobs", "items", "--job", "inbox.checks", "--after", "1", "--node", folder) == items[1:2]
    assert run("jobs", "retry", "--job", "inbox.checks", "--node", folder) == {"requested": 1}
    first_ms, held_ms, notice_ms = due_times(folder)
    assert (first_ms, held_ms, notice_ms > 0) == (0, None, True)
    for selection in (["9"], ["--job", "inbox"], ["1", "--job", "notices"]):
        assert "jobs.unknown_item" in str(run("jobs", "retry", *selection, "--node", folder, status=1))


def test_an_operator_discards_only_what_its_job_allows(folder):
    assert "jobs.not_discardable" in str(run("jobs", "discard", "1", "--node", folder, status=1))
    assert run("jobs", "discard", "3", "--node", folder) == {"id": 3, "job": "notices"}
    states = [item["state"] for item in run("jobs", "items", "--node", folder)]
    assert states == ["failed", "held", "discarded"]


def test_the_doctor_reports_failed_items_and_lasting_problems(folder):
    long_ago_ms = wall_ms() - HOUR_MS
    node_jobs = [
        JobStatus("backups", last_error="database.full", failing_since_ms=long_ago_ms),
        JobStatus("licences", last_error="rpc.busy", failing_since_ms=wall_ms()),
        JobStatus("reminders", waiting_since_ms=long_ago_ms),
    ]
    node = SimpleNamespace(
        config=node_config(folder), folder=folder, status={"jobs": msgspec.to_builtins(node_jobs)}
    )
    assert [(finding.code, finding.detail.split()[0]) for finding in database_checks.jobs(node)] == [
        ("jobs.failing", "backups"),
        ("jobs.items_failed", "inbox.checks"),
        ("jobs.behind", "reminders"),
    ]


async def test_a_failed_item_is_reported_but_leaves_the_gateway_healthy(database):
    async def status():
        return {"healthy": True}

    store_items(database)
    charts, runner = OpenCharts([], clock_ms=lambda: 0), JobRunner([Periodic("sweep", 1, status)])
    charts.is_receiving_events = True
    health = GatewayHealth(SimpleNamespace(status=status), charts, database, [], None, jobs=runner)
    report = await health.report()
    await health.close()
    assert report["healthy"]
    values = {
        (sample.name.removeprefix("consilium_job_"), sample.labels["name"]): sample.value
        for gauge in JobCollector(lambda: report["jobs"]).collect()
        for sample in gauge.samples
    }
    assert (values["failed_items", "inbox.checks"], values["failed_items", "sweep"]) == (1, 0)
    assert (
        values["oldest_waiting_seconds", "inbox.checks"] >= 3_600 > values["oldest_waiting_seconds", "sweep"]
    )
    assert ("last_success_age_seconds", "sweep") not in values


async def test_the_reports_of_two_gateways_are_combined_until_they_stop(database, monkeypatch):
    statuses = [JobStatus("sweep", last_success_ms=7), JobStatus("sweep", False, 5, "KeyError", 6)]
    for status in statuses:
        runner = SimpleNamespace(status=lambda status=status: [status])
        await status_reports.reporting_job(database, runner, "gateway").run_once()
    (job,) = overview_in(database.backend)
    assert (job.process, job.last_success_ms, job.last_error, job.failing_since_ms) == (
        "gateway",
        7,
        "KeyError",
        6,
    )
    monkeypatch.setattr(status_reports, "wall_ms", lambda: wall_ms() + status_reports.CURRENT_FOR_MS + 1)
    assert overview_in(database.backend) == []
