"""Every job of every application lets a bad item stop only itself, and loses no item.

If `test_every_job_has_a_case_or_a_reason` fails for a new job, add it to `job_cases.py`.
"""

import asyncio
import sys
from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from consilium.appkit import ItemId, Job, JobItems, Retry, Routes, plugins
from consilium.applications.claims.database.queue import QueueTables
from consilium.applications.claims.database.schema import SCHEMA as CLAIMS_SCHEMA
from consilium.applications.claims.database.values import QueuedClaim
from consilium.applications.claims.workflows import intake, sync
from consilium.applications.devices.database import days, schema
from consilium.applications.devices.workflows import recording
from consilium.applications.messages.routes import notifier
from consilium.applications.prescription.routes import decision_effects
from consilium.applications.visit import database as appointments
from consilium.client import RefusedByLedger
from consilium.contracts.kernel.classes import GENERAL
from consilium.database.jobs import failed_items
from consilium.gateway.protocols.applications import wiring
from consilium.gateway.protocols.applications.wiring import ApplicationRoutes
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ledger.errors import Refused
from tests.architecture.docs_fixtures import code_blocks
from tests.unit.gateway.protocols.applications.job_cases import ADA, BEN, CASES, CLINIC, WITHOUT_ITEMS

LOCAL_POLL = Retry(first_s=0.05, within_s=60)
DAY_MS = 86_400_000
APPLICATIONS = with_built_in(plugins.routes())
every_list = pytest.mark.parametrize("name", CASES)


def job_of(list_name):
    return ".".join(list_name.split(".")[:2])


class Work:
    """One item each for Ada and Ben. Ada's first awaits `obstacle`, if there is one."""

    def __init__(self, database, folder, monkeypatch):
        self.database, self.folder, self.monkeypatch = database, folder, monkeypatch
        self.finished, self.obstacle, self.settings = [], None, None
        self.session = SimpleNamespace(identity=CLINIC, clock_ms=20_000 * DAY_MS, rpc=None, wallet=None)
        self.session.tip_ms = AsyncMock(side_effect=lambda: self.session.clock_ms)
        database.prepare(failed_items.SCHEMA)
        monkeypatch.setattr(wiring, "IDLE_ROUND_S", 0)  # The cases keep their items outside the stores.
        # A database thread can hold a round's lock for a moment after that round, and the next would be skipped.
        self.lock_wait_s, exclusive = 60, database.exclusive
        monkeypatch.setattr(database, "exclusive", lambda name, _: exclusive(name, self.lock_wait_s))

    def prepare(self, name):
        return CASES[name](self, self.monkeypatch.setattr)

    def waiting(self):
        return [patient for patient in (ADA, BEN) if patient not in self.finished]

    async def do(self, patient, result=None):
        if patient == ADA and self.obstacle:
            await self.obstacle()
        self.finished.append(patient)
        return result

    def gateway(self, name):
        """Return the function that runs one round of a list's job in a new gateway."""
        services = SimpleNamespace(session=self.session, database=self.database, folder=self.folder)
        routes = ApplicationRoutes(APPLICATIONS, services, tokens=None)
        routes._require_running = AsyncMock(return_value=frozenset(APPLICATIONS))
        self.monkeypatch.setattr(type(routes._shared.settings), "of", lambda *_: self.settings)
        return next(
            job.run_once for job in routes.jobs("https://example.org/fhir") if job.name == job_of(name)
        )

    def failures(self):
        with self.database.read() as transaction:
            return failed_items.oldest(transaction, "", 0, 10)

    def recover(self):
        """Remove the obstacle, and wait longer than any job's delay."""
        self.obstacle = None
        self.session.clock_ms += 32 * DAY_MS


@pytest.fixture
def work(database, tmp_path, monkeypatch):
    monkeypatch.setattr("consilium.runtime.jobs._log", Mock())  # Rendering a traceback takes a second.
    return Work(database, tmp_path, monkeypatch)


async def test_a_job_without_work_runs_only_after_a_longer_pause(work, monkeypatch):
    monkeypatch.setattr(wiring, "IDLE_ROUND_S", 60)
    monkeypatch.setattr(wiring, "monotonic_s", lambda: now_s)
    run_job, has_work, run_counts = AsyncMock(), Mock(), []
    routes = Routes(permissions={}, routes=(), jobs=(Job("notify", 2, run_job, has_work),))
    monkeypatch.setitem(APPLICATIONS, "messages", routes)
    run = work.gateway("messages.notify")
    for now_s, has_work.return_value in ((1, False), (3, False), (5, True), (7, False), (70, False)):
        await run()
        run_counts.append((now_s, run_job.await_count))
    assert run_counts == [(1, 1), (3, 1), (5, 2), (7, 2), (70, 3)]


def test_every_job_has_a_case_or_a_reason():
    declared = {f"{name}.{job.name}" for name, routes in APPLICATIONS.items() for job in routes.jobs}
    assert sorted(declared) == sorted([*{job_of(name) for name in CASES}, *WITHOUT_ITEMS])


@every_list
@pytest.mark.parametrize("error", [KeyError("a bug"), Refused("rpc.request_too_large")], ids=["bug", "final"])
async def test_a_bad_item_stops_only_itself_and_is_tried_again(work, name, error):
    work.prepare(name)
    run, work.obstacle = work.gateway(name), AsyncMock(side_effect=error)
    await run()
    await run()
    assert (work.finished, work.obstacle.await_count) == ([BEN], 1)
    assert [(item.job, item.state) for item in work.failures()] == [(name, "failed")]
    work.recover()
    await run()
    assert (work.finished.count(ADA), work.failures()) == (1, [])


@every_list
async def test_an_outage_pauses_the_job_and_fails_no_item(work, name):
    work.prepare(name)
    run, work.obstacle = work.gateway(name), AsyncMock(side_effect=Refused("rpc.unreachable"))
    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await run()
    assert [item.state for item in work.failures()] == ["delayed"]
    await run()  # The outage may concern one other member, so the other item does not wait for it.
    assert work.finished == [BEN]
    work.recover()
    await run()
    assert (work.finished.count(ADA), work.failures()) == (1, [])


@every_list
async def test_a_second_gateway_waits_for_the_first_and_continues_after_its_crash(work, name):
    has_started = asyncio.Event()

    async def hang():
        has_started.set()
        await asyncio.Event().wait()

    work.prepare(name)
    work.lock_wait_s = 0
    work.obstacle, run_second = AsyncMock(side_effect=hang), work.gateway(name)
    first_round = asyncio.create_task(work.gateway(name)())
    await has_started.wait()
    await run_second()
    assert work.obstacle.await_count == 1
    first_round.cancel()
    await asyncio.wait([first_round])
    work.obstacle = None
    await LOCAL_POLL.poll(
        run_second, lambda _: ADA in work.finished
    )  # A write in progress still holds the lock.
    assert (work.finished.count(ADA), BEN in work.finished, work.failures()) == (1, True, [])


@pytest.mark.parametrize(
    "name", ["prescription.decisions", "prescription.decisions.notices", "devices.gateway.alerts"]
)
async def test_urgent_work_continues_soon_after_a_long_suspension(work, name):
    work.prepare(name)
    run, work.obstacle = work.gateway(name), AsyncMock(side_effect=Refused("identity.suspended"))
    for _ in range(6):
        work.session.clock_ms += DAY_MS
        await run()
    work.obstacle = None
    work.session.clock_ms += 10_000
    await run()
    assert (work.finished.count(ADA), work.failures()) == (1, [])


async def test_an_operator_can_give_up_a_daily_record_that_is_always_rejected(work, monkeypatch):
    read_due_days = recording._due_days
    work.prepare("devices.gateway.days")
    monkeypatch.setattr(recording, "_due_days", read_due_days)
    work.database.prepare(schema.SCHEMA)
    with work.database.write() as transaction:
        day = days.Day(work.database.patient_ref(ADA), 1, GENERAL)
        transaction.insert_new(schema.DAYS, days.day_row(transaction, day, due_ms=1))
    run, work.obstacle = (
        work.gateway("devices.gateway.days"),
        AsyncMock(side_effect=Refused("erasure.erased")),
    )
    await run()
    (item,) = work.failures()
    with work.database.write() as transaction:
        failed_items.request_discard(transaction, item.id)
    for _ in range(2):
        await run()
    assert (work.failures(), work.obstacle.await_count) == ([], 1)


async def test_a_recovery_that_the_ledger_rejects_is_no_failed_item_and_is_tried_later(work):
    work.prepare("recovery.complete")
    run = work.gateway("recovery.complete")
    work.obstacle = AsyncMock(side_effect=RefusedByLedger("recovery.too_few_approvals"))
    for _ in range(2):
        await run()
        assert (work.finished, work.failures(), work.obstacle.await_count) == ([BEN], [], 1)
    work.recover()
    await run()
    assert work.finished == [BEN, ADA]


@pytest.mark.parametrize("name", ["claims.decisions", "claims.payments", "datasets.payouts"])
async def test_turning_a_job_off_forgets_its_failed_items(work, name):
    work.prepare(name)
    run, work.obstacle = work.gateway(name), AsyncMock(side_effect=KeyError)
    await run()
    assert len(work.failures()) == 1
    work.settings = SimpleNamespace(unattended=None, collect_orders=False)
    await run()
    assert (work.failures(), work.obstacle.await_count) == ([], 1)


async def test_failed_restrictions_do_not_fill_the_page(work, monkeypatch):
    work.prepare("prescription.decisions")
    monkeypatch.setattr(decision_effects, "BATCH_ITEMS", 1)
    run, work.obstacle = work.gateway("prescription.decisions"), AsyncMock(side_effect=KeyError)
    for _ in range(2):
        await run()
    assert work.finished == [BEN]
    assert [item.is_discardable for item in work.failures()] == [False]


async def test_the_claims_of_a_failed_card_do_not_fill_the_page(work, monkeypatch):
    async def run(step):
        with work.database.write() as transaction:
            return step(SimpleNamespace(queue=QueueTables(transaction, work.database.patient_ref)))

    work.prepare("claims.queue")
    work.database.prepare(CLAIMS_SCHEMA)
    monkeypatch.setattr(intake, "BATCH_MAX", 2)
    claims = [
        QueuedClaim(str(number), card, "", "", "new", "", b"")
        for number, card in enumerate([ADA] * 5 + [BEN])
    ]
    await run(lambda tables: tables.queue.add(claims))
    book = SimpleNamespace(query=run, change=run, exclusive=lambda *_: nullcontext())
    work.obstacle = AsyncMock(side_effect=KeyError)
    for _ in range(2):
        await intake.submit_batch(
            SimpleNamespace(session=None, book=book), None, JobItems(work, "claims.queue")
        )
    assert work.finished == [BEN]


async def test_an_appointment_whose_update_has_failed_does_not_expire(work):
    work.prepare("visit.appointments")
    work.database.prepare(appointments.SCHEMA)
    patient = work.database.patient_ref(ADA)
    with work.database.write() as transaction:
        row = {"visit": ADA, "patient": patient, "status": "booked", "last_day": 1}
        transaction.insert(appointments.APPOINTMENTS, row | {"appointment": transaction.pack(patient, 0)})
    run, work.obstacle = work.gateway("visit.appointments"), AsyncMock(side_effect=KeyError)
    for row_count in (1, 0):
        await run()
        with work.database.read() as transaction:
            assert len(transaction.execute(appointments.APPOINTMENTS.select()).all()) == row_count
        work.recover()


async def test_an_undelivered_notification_waits_for_the_operator_instead_of_expiring(work, monkeypatch):
    work.prepare("messages.notify")
    monkeypatch.setattr(notifier, "notify", AsyncMock(side_effect=lambda _, patient, **__: patient == BEN))
    run = work.gateway("messages.notify")
    await run()
    assert [item.code for item in work.failures()] == ["institutions.unreached"]
    work.session.clock_ms += 2 * DAY_MS
    await run()
    (item,) = work.failures()
    assert (item.state, item.code) == ("failed", "messages.not_notified")
    with work.database.write() as transaction:
        failed_items.request_discard(transaction, item.id)
    for _ in range(2):
        await run()
    assert (work.failures(), notifier.notify.await_count) == ([], 3)


async def test_a_claim_whose_reading_meets_a_bug_is_shown_and_stops_no_other(work):
    sync_result = sync.SyncResult()
    with sync._recording_failure(b"claim", sync_result):
        raise KeyError("a bug")
    assert sync_result.unread[b"claim"].code == "cli.internal"
    work.prepare("claims.queue").read_bugs = sync_result.bugs
    await work.gateway("claims.queue")()
    assert [(item.job, item.code) for item in work.failures()] == [("claims.queue.reading", "KeyError")]
    assert work.waiting() == []


async def test_a_long_outage_does_not_copy_the_whole_queue(work):
    unreachable = AsyncMock(side_effect=Refused("rpc.unreachable"))
    with pytest.raises(Refused, match=r"rpc\.unreachable"):
        await JobItems(work, "test.queue").for_each(range(9), unreachable, ItemId, items_at_once=3)
    assert (unreachable.await_count, len(work.failures())) == (3, 1)


async def test_the_tutorials_job_waits_for_a_passing_error_and_hands_a_final_one_to_staff(work, monkeypatch):
    errors = {ADA: Refused("quota.patient_full"), BEN: Refused("records.not_a_patient")}

    async def remind(_, patient):
        raise errors[patient]

    recalls = AsyncMock(Recall=object, remind=remind)
    recalls.due.return_value = [SimpleNamespace(id=patient, patient=patient) for patient in errors]
    recalls.has_declined.return_value = False
    work.person = AsyncMock(side_effect=lambda patient: SimpleNamespace(survivor=patient, accounts=[patient]))
    monkeypatch.setitem(sys.modules, "notary", SimpleNamespace(recalls=recalls))
    module = {"__name__": "notary.routes", "__package__": "notary"}
    exec(code_blocks("docs/tutorials/your-first-application.md", "python")[-1], module)
    await module["ROUTES"].jobs[0].run(work)
    assert [call.args[1].patient for call in recalls.ask_staff_to_call.await_args_list] == [BEN]
    assert [(item.job, item.state) for item in work.failures()] == [("notary.recalls", "delayed")]
