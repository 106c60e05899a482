"""After a restore without the journal, no reading reaches a chart until staff have confirmed who has the device."""

import pytest

from consilium.applications.devices.database import alerts, assignments
from consilium.applications.devices.database.days import Day, Days, readings
from consilium.applications.devices.database.schema import SCHEMA
from consilium.applications.devices.model.acceptance import Binding, Verdict
from consilium.applications.devices.tests.file_import_fixtures import watch
from consilium.applications.devices.tests.home import MINUTE_MS, home
from consilium.applications.devices.workflows import assignment, recording
from consilium.contracts.api import GENERAL

NEXT_PATIENT = b"N" * 16


async def restore(ward, *, has_journal=False):
    return await ward.book.change(
        lambda transaction: [note for hook in SCHEMA.restore_hooks for note in hook(transaction, has_journal)]
    )


async def numbers_of(ward, patient):
    stored_readings = await ward.book.ask(
        lambda transaction: readings(transaction, assignments.person_of(transaction, patient), 0, 2**62)
    )
    return [stored.reading.number for stored in stored_readings]


async def test_a_reading_waits_until_the_lost_reassignment_is_repeated(tmp_path):
    async with home(tmp_path) as ward:
        await ward.measure(1)
        await ward.pass_time(5 * MINUTE_MS)
        reassigned_ms = ward.now_ms
        await restore(ward)
        await ward.pass_time(5 * MINUTE_MS)
        await ward.measure(2)
        assert await numbers_of(ward, ward.care.petra.identity) == [1]
        await ward.book.change(
            lambda transaction: assignments.release(transaction, 1, reassigned_ms, ward.now_ms)
        )
        await assignment.assign(ward.book, "D1", Binding(NEXT_PATIENT, reassigned_ms), ward.now_ms)
        assert await numbers_of(ward, ward.care.petra.identity) == [1]
        assert await numbers_of(ward, NEXT_PATIENT) == [2]


async def test_a_confirmation_files_the_waiting_readings_and_raises_their_alerts(tmp_path):
    async with home(tmp_path) as ward:
        await watch(ward, "blood glucose below 54 mg/dL")
        assert any("consilium devices confirm" in note for note in await restore(ward))
        assert (await ward.measure(1, 40)).refusal.code == "devices.unconfirmed"
        assert await assignment.confirm(ward.book) == (1, 1)
        assert [alert.is_for_chart for alert in await ward.book.ask(alerts.open_alerts)] == [False, True]
        assert (await ward.measure(2)).verdict is Verdict.KEPT
        assert await numbers_of(ward, ward.care.petra.identity) == [1, 2]
        assert await assignment.confirm(ward.book) == (0, 0)


async def test_staff_are_told_of_a_dangerous_reading_that_waits(tmp_path):
    async with home(tmp_path) as ward:
        await watch(ward, "blood glucose below 54 mg/dL")
        await ward.measure(1)
        await restore(ward)
        await ward.measure(2)
        assert await ward.book.ask(alerts.open_alerts) == []
        for number in (3, 4):
            await ward.measure(number, 40)
        (alert,) = await ward.book.ask(alerts.due)
        assert alert.rule.startswith("Unconfirmed device D1: blood glucose below 54 mg/dL.")

        def charted_alerts(transaction):
            alerts.mark_closed(transaction, alert.id, ward.now_ms)
            patient_ref = assignments.person_of(transaction, alert.person)
            day = Day(patient_ref, Days.of(transaction).number(alert.last_ms), GENERAL)
            return recording.content_of(transaction, day).alerts

        assert await ward.book.change(charted_alerts) == []
        await ward.pass_time(MINUTE_MS)
        await ward.measure(5, 35)
        assert len(await ward.book.ask(alerts.due)) == 1


@pytest.mark.parametrize(("has_journal", "verdict"), [(True, Verdict.KEPT), (False, Verdict.REFUSED)])
async def test_only_a_restore_without_the_journal_needs_a_confirmation(tmp_path, has_journal, verdict):
    async with home(tmp_path) as ward:
        await ward.measure(1)
        await restore(ward, has_journal=has_journal)
        assert (await ward.measure(1)).verdict is Verdict.REPEATED
        assert (await ward.measure(2)).verdict is verdict
