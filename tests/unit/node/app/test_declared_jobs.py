"""Every job that a node declares meets a bug, a final error and an outage."""

import dataclasses
from types import SimpleNamespace
from unittest import mock

import msgspec
import pytest
from structlog.testing import capture_logs

from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.contracts.erasure.erasure_types import CARRIED
from consilium.contracts.erasure.retention_rules import DeclareRetention
from consilium.database.jobs import failed_items
from consilium.database.managed_wallets import ManagedWallets
from consilium.ledger.errors import Refused
from consilium.node.app.retention_expiry import RetentionExpiry
from consilium.node.app.tasks import Tasks
from consilium.node.services.claimed_accounts import ClaimedAccounts
from consilium.runtime import jobs
from consilium.runtime.jobs import Periodic, code_of
from consilium.runtime.retry import Retry
from consilium.testkit.contracts import DAY_MS, NORTH, PAUL, PETRA, ContractHarness
from tests.support.jobs import failed_codes
from tests.support.servers.notification_servers import notification_servers
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.node.app.retention_expiry_fixtures import chain_of
from tests.unit.node.app.wiring_fixtures import folder as folder, started

pytestmark = [pytest.mark.integration, pytest.mark.extended]

ERRORS = [KeyError("bug"), Refused("database.damaged"), Refused("database.unreachable")]
POLL = Retry(first_s=0.1, within_s=30)


@pytest.fixture
def logs():
    """Capture the log, because rendering every job's traceback would block the event loop."""
    with capture_logs() as entries:
        yield entries


async def test_every_job_reports_each_error_and_recovers_while_the_node_commits(folder, monkeypatch, logs):
    declared_names, fault = set(), SimpleNamespace(error=ERRORS[0])
    start = Tasks._start

    def with_fault(job):
        declared_names.add(job.name)

        async def work():
            if fault.error is not None:
                raise fault.error.with_traceback(None)
            return await (job.work if isinstance(job, Periodic) else job.serve)()

        if isinstance(job, Periodic):
            return dataclasses.replace(
                job, work=work, wait_first=False, backoff=job.backoff and Retry(first_s=0.2)
            )
        return dataclasses.replace(job, serve=work)

    async def names_without(code):
        status = await rpc.status()
        return declared_names - {job["name"] for job in status["jobs"] if job["last_error"] == code}

    monkeypatch.setattr(Tasks, "_start", lambda tasks, *declared: start(tasks, *map(with_fault, declared)))
    monkeypatch.setattr(jobs, "RESTART", Retry(first_s=0.2))
    monkeypatch.setattr(jobs, "RECOVERED_AFTER_S", 0.5)
    async with notification_servers() as servers:
        config = folder.config()
        notifications = msgspec.structs.replace(config.notifications, **servers.settings)
        monkeypatch.setattr(
            type(folder), "config", lambda _: msgspec.structs.replace(config, notifications=notifications)
        )
        async with started(folder) as (node, rpc):
            for fault.error in ERRORS:
                await records.enrol(node.session(rpc), "practitioner", Wallet.create("one"))
                assert (
                    await POLL.poll(lambda: names_without(code_of(fault.error)), lambda names: not names)
                    == set()
                )
                assert {part["part"] for part in (await rpc.status())["failing"]} >= declared_names
            fault.error = None
            assert await POLL.poll(lambda: names_without(""), lambda names: not names) == set()
            status = await rpc.status()
    assert declared_names >= {"housekeeper", "lost erasure requests", "notification delivery"}
    for event in ("node.part_failed", "node.part_recovered"):
        assert {entry["part"] for entry in logs if entry["event"] == event} >= declared_names
    assert all(job["last_success_ms"] for job in status["jobs"])
    assert declared_names.isdisjoint(part["part"] for part in status["failing"])


def retention_job(handle, database, clock_ms):
    world = ContractHarness().populate()
    world.ok(NORTH, DeclareRetention("accounts", "legal-obligation", DAY_MS))
    for number, patient in enumerate((PETRA, PAUL)):
        world.ok(patient, erasing(str(number), patient=patient))
    chain = chain_of(world, world.state, CARRIED)
    chain.tip = SimpleNamespace(height=1, time_ms=world.time_ms + DAY_MS)
    return RetentionExpiry(chain, NORTH.id, handle).job(database, clock_ms)


def claimed_accounts_job(handle, database, clock_ms):
    claims = [SimpleNamespace(subjects=[patient.id]) for patient in (PETRA, PAUL)]
    chain = SimpleNamespace(
        base=0,
        tip=SimpleNamespace(height=1),
        events_of_kinds=lambda cursor, *_: ([claims.pop() for _ in range(len(claims))], cursor),
        state_rows=lambda *_: [],
    )
    accounts = ClaimedAccounts(chain, database, clock_ms)
    accounts._drop_secrets = handle
    return accounts.job()


@pytest.mark.parametrize("error", ERRORS, ids=code_of)
@pytest.mark.parametrize("declare", [retention_job, claimed_accounts_job])
async def test_a_failing_patient_is_stored_and_tried_again_without_a_new_block(database, declare, error):
    handled, faults, clock = [], {PETRA.id: error}, SimpleNamespace(now_ms=1)

    def handle(patient):
        if patient in faults:
            raise faults[patient]
        handled.append(patient)

    def open_database():
        return database

    def stored_codes():
        with database.read() as transaction:
            return [item.code for item in failed_items.oldest(transaction, job.name, 0, 10)]

    open_database.was_created = True
    job = declare(handle, open_database, lambda: clock.now_ms)
    if error is ERRORS[-1]:
        with pytest.raises(Refused, match="unreachable"):
            await job.run_once()
    await job.run_once()
    assert (handled, stored_codes()) == ([PAUL.id], [code_of(error)])
    faults.clear()
    clock.now_ms += DAY_MS
    await job.run_once()
    assert (handled, stored_codes()) == ([PAUL.id, PETRA.id], [])


@pytest.mark.parametrize(("code", "failed_count"), [("wallet.wrong_passphrase", 0), ("wallet.damaged", 1)])
async def test_a_private_passphrase_is_logged_and_only_damage_is_a_failed_item(
    database, logs, code, failed_count
):
    chain = SimpleNamespace(
        base=0,
        tip=SimpleNamespace(height=1),
        state=ContractHarness().populate().state,
        events_of_kinds=lambda cursor, *_: ([SimpleNamespace(subjects=[PETRA.id])], cursor),
        state_rows=lambda *_: [],
    )
    accounts = ClaimedAccounts(chain, mock.Mock(return_value=database, was_created=True), lambda: 1)
    with mock.patch.object(ManagedWallets, "drop_secrets", side_effect=Refused(code)):
        await accounts.job().run_once()
    assert failed_codes(database) == [code] * failed_count
    assert [entry["code"] for entry in logs if entry["event"] == "wallets.secrets_kept"] == [code]
