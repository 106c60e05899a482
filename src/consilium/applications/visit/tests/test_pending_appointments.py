"""A pending appointment waits for its booking in block time, so an outage of any length does not lose it."""

from unittest.mock import AsyncMock, Mock, PropertyMock, patch

import pytest

from consilium.appkit import hooks
from consilium.applications.visit import database as store
from consilium.applications.visit.model.appointment import Appointment
from consilium.applications.visit.tests.clinic import REGION, SLIP, clinic
from consilium.applications.visit.workflows import appointments
from consilium.client import Session
from consilium.contracts.api import DAY_MS
from consilium.ledger.api import Refused

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)]


@pytest.fixture
async def here(database, monkeypatch):
    monkeypatch.setattr(hooks.LISTED_SERVICES, "providers", list)
    async with clinic() as opened:
        pending = appointment_at(opened)
        await appointments.write(
            database, lambda transaction: appointments.save(transaction, pending, pending.created_ms)
        )
        yield opened


def appointment_at(here):
    patient = here.care.patient.identity
    return Appointment(id=b"n" * 16, visit=SLIP.visit, patient=patient, created_ms=here.north.clock_ms)


async def statuses(database):
    stored = await appointments.read(database, lambda transaction: store.of_visits(transaction, [SLIP.visit]))
    return [appointment.status for appointment in stored]


async def test_a_booking_that_commits_after_a_halt_keeps_its_appointment(here, database, monkeypatch):
    async def for_each(entries, update, item_id):
        for entry in entries:
            await update(entry)

    monkeypatch.setattr(appointments, "JobItems", Mock(return_value=Mock(for_each=for_each)))
    with patch.object(Session, "clock_ms", PropertyMock(return_value=here.north.clock_ms + 3 * DAY_MS)):
        await appointments.follow_ledger(Mock(session=here.north, database=database, state={}))
    assert await statuses(database) == ["pending"]
    await here.book()
    await here.care.catch_up()
    await appointments.refresh(here.north, database, [SLIP.visit])
    assert await statuses(database) == ["booked"]


async def test_an_appointment_whose_booking_can_no_longer_commit_is_deleted(here, database):
    await here.pass_days(0.1)
    await appointments.refresh(here.north, database, [SLIP.visit])
    assert await statuses(database) == []


async def test_a_node_that_catches_up_during_the_check_keeps_the_appointment(here, database, monkeypatch):
    await here.book()
    await here.pass_days(0.1)
    with patch.object(Session, "states", AsyncMock(return_value=[None])):
        await appointments.refresh(here.north, database, [SLIP.visit])
    assert await statuses(database) == ["booked"]


async def test_a_repeated_booking_waits_again(here, database, monkeypatch):
    await here.pass_days(0.1)
    monkeypatch.setattr(appointments, "reserve_slot", AsyncMock(side_effect=Refused("rpc.timeout")))
    with pytest.raises(Refused, match=r"rpc\.timeout"):
        await appointments.book(
            here.north, database, appointment_at(here), here.hours, 0, SLIP, region=REGION
        )
    await appointments.refresh(here.north, database, [SLIP.visit])
    assert await statuses(database) == ["pending"]
