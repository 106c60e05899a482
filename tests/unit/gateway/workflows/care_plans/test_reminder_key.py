"""A gateway without the node's key leaves reminders to another one, and says so if there is none."""

import asyncio
from unittest import mock

import pytest

from consilium.client.operations.identity import identity
from consilium.database import care_plans
from consilium.database.jobs.status_reports import reporting_job
from consilium.gateway.workflows.care_plans import progress_routes, reminder_key, reminders
from consilium.ledger.errors import Refused
from consilium.runtime.jobs import JobProgress, JobRunner
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import empty_network
from tests.unit.gateway.workflows.care_plans.clinic import ADA, GUARDIAN, clinic as clinic
from tests.unit.node.custody.local_reads.clinic_fixtures import Clinic


@pytest.fixture
def node_read():
    with mock.patch.object(reminder_key, "read_own", side_effect=Refused("readings.not_employed")) as read:
        yield read


async def turn_on(clinic):
    routes = progress_routes.ProgressRoutes(clinic.services, None, None, mock.AsyncMock())
    routes._charts.require_patient.return_value = ADA
    with (
        mock.patch.object(routes, "_authenticate"),
        mock.patch.object(progress_routes, "read_value", return_value=progress_routes.ReminderChoice(True)),
    ):
        await routes._set_reminders(mock.MagicMock())


async def test_staff_cannot_turn_on_reminders_until_some_gateway_can_send_them(clinic, node_read):
    clinic.go_to(0)
    other_gateway = JobRunner([clinic.job])
    report = reporting_job(clinic.database, other_gateway, "gateway")
    await report.run_once()
    with pytest.raises(Refused, match="no running gateway can send reminders"):
        await turn_on(clinic)
    with pytest.raises(Refused, match="no running gateway can send reminders"):
        await reminder_key.check_sender(clinic.session, clinic.database)
    assert not care_plans.find(clinic.database, ADA).has_screening
    other_gateway._progress_by_name[clinic.job.name].note_success()
    await report.run_once()
    await turn_on(clinic)
    await reminder_key.check_sender(clinic.session, clinic.database)
    assert care_plans.find(clinic.database, ADA).has_screening


async def test_a_gateway_claims_no_reminder_until_it_has_the_nodes_key(clinic, node_read, monkeypatch):
    monkeypatch.setattr(reminders, "KEY_CHECK_INTERVAL_S", 0)
    clinic.go_to(0)
    progress, recipients = JobProgress(clinic.job.name), asyncio.Queue()
    clinic.notify.side_effect = lambda _, recipient, **options: recipients.put_nowait(recipient) or True

    async def accept_the_third_probe(*arguments, **options):
        assert (clinic.read_count, progress.status.last_success_ms) == (0, None)
        if node_read.await_count < 3:
            raise Refused("readings.not_employed")

    node_read.side_effect = accept_the_third_probe
    async with asyncio.TaskGroup() as group:
        job = group.create_task(clinic.job.run(progress))
        assert [await recipients.get(), await recipients.get()] == [ADA, GUARDIAN]
        job.cancel()
    assert node_read.await_count == 3


async def test_the_node_tells_its_own_key_from_another_without_logging_a_read(monkeypatch):
    async with empty_network() as network:
        other_wallet = wallet_of("gateway")
        await identity.add_key(network.north, other_wallet)
        await network.tick()
        node = Clinic(network, b"")
        node.serve(monkeypatch, "readings.page")
        assert await reminder_key.has_node_key(network.north)
        assert not await reminder_key.has_node_key(
            network.session(other_wallet.speaking_for(network.north.identity))
        )
        assert node.desk.log.count == 0
