"""`consilium demo devices`: a home sensor with gaps in its readings, an alert, and a reassigned device."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from decimal import Decimal
from functools import partial
from typing import Any, Final
from zoneinfo import ZoneInfo

from consilium.appkit import PATIENT, SECOND_PATIENT, Stage, Teller, demo_actors
from consilium.applications.devices import client, contract
from consilium.applications.devices.cli import output
from consilium.applications.devices.database import alerts, assignments, device_names
from consilium.applications.devices.database.alerts import Plan
from consilium.applications.devices.database.days import StoredReading, gaps, readings
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.model.acceptance import Binding, Outcome
from consilium.applications.devices.model.descriptions import measured
from consilium.applications.devices.model.measurements import OXYGEN
from consilium.applications.devices.model.readings import ClockNote, Reading, Value
from consilium.applications.devices.model.timestamps import DAY_MS
from consilium.applications.devices.workflows import daily_record
from consilium.applications.devices.workflows.hub import Gateway, sync_alerts
from consilium.applications.devices.workflows.recording import record_due
from consilium.client import Session, Wallet, charts, new_id
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import Refused, codec

INSTITUTIONS: Final = ("Harbour Clinic", "Night Service", "Linden Practice", "Medical Board")
CLINIC, NIGHT = range(2)
NURSE: Final = "Nurse Lee"
SENSOR: Final = "4711"
RULE: Final = "oxygen saturation below 90 % in three readings in a row"
MINUTE_MS: Final = contract.MINUTE_MS
ZONE: Final = ZoneInfo("UTC")


@dataclass
class Ward:
    """The clinic with its local database and gateway. The demo's timeline starts at `began_ms`, an hour ago."""

    session: Session
    store: DeviceDatabase
    owner: Owner
    gateway: Gateway
    began_ms: int

    async def send(
        self, sequence_number: int, saturation: int, after_minutes: int | None, ahead_ms: int = 0
    ) -> Outcome:
        """Send a reading from a sensor whose clock is `ahead_ms` fast. If `after_minutes` is None, it is taken now."""
        taken_ms = self.gateway.now_ms
        if after_minutes is not None:
            taken_ms = self.began_ms + after_minutes * MINUTE_MS + ahead_ms
        values = (Value(kind=OXYGEN.names("%"), number=Decimal(saturation), unit="%"),)
        reading = Reading(device=(SENSOR,), run=1, number=sequence_number, taken_ms=taken_ms, values=values)
        (outcome,) = await self.gateway.ingest([reading])
        if outcome is None:
            raise Refused("demo.failed", "the gateway returned no outcome for a reading")
        return outcome

    async def assign_sensor(self, patient_id: bytes, since_ms: int) -> None:
        """Assign the sensor to a patient from `since_ms`."""

        def write(transaction: Any) -> None:
            existing_device = device_names.device_of(transaction, (SENSOR,))
            device_id = (
                device_names.new_device(transaction, (SENSOR,))
                if existing_device is None
                else existing_device
            )
            if existing_device is not None:
                assignments.release(transaction, device_id, since_ms, since_ms)
            assignments.bind(transaction, device_id, Binding(patient_id, since_ms), since_ms)

        await self.store.change(write)


async def tell(stage: Stage) -> None:
    """Run the demo, printing each step after it has happened."""
    teller, clinic = stage.teller, stage.sessions[CLINIC]
    async with _ward(clinic) as ward:
        first_patient, second_patient = [
            await demo_actors.patient(clinic, name) for name in (PATIENT, SECOND_PATIENT)
        ]
        nurse = await demo_actors.practitioner(clinic, NURSE)
        await ward.assign_sensor(first_patient.identity, ward.began_ms)

        teller.heading(f"{PATIENT} measures at home")
        await _measure(ward)
        teller.tell(
            f"{INSTITUTIONS[CLINIC]} gave her a pulse oximeter. Its clock is two hours fast, one reading "
            "arrived twice, and one never arrived. This is what a nurse sees:"
        )
        await _show(teller, ward, first_patient.identity)

        teller.heading("An alert is raised")
        await _plan(ward, first_patient.identity, [nurse.identity, stage.sessions[NIGHT].identity])
        for number, saturation in enumerate((89, 88, 87), 9):
            await ward.send(number, saturation, 5 * number)
        await ward.gateway.submit_alerts()
        (alert,) = await sync_alerts(clinic, ward.store)
        teller.tell(
            f"{RULE[0].upper()}{RULE[1:]}: this matches the clinic's alert rule. {NURSE} is asked first, and "
            f"after 15 minutes the alert escalates to {INSTITUTIONS[NIGHT]}. The ledger records who responds "
            f"and when, but not the patient. {output.NO_PAGING_NOTICE}"
        )
        nurse_session = demo_actors.acting_as(clinic, nurse)
        await client.answer(nurse_session, alert.id)
        await client.close(nurse_session, alert.id)
        await sync_alerts(clinic, ward.store)
        teller.answer(f"{NURSE} has acknowledged and closed the alert", allowed=True)

        teller.heading(f"The sensor goes to {SECOND_PATIENT}")
        await ward.assign_sensor(second_patient.identity, ward.gateway.now_ms)
        new_outcome, late_outcome = await ward.send(12, 97, None), await ward.send(8, 92, 40)
        if (
            late_outcome.holder is None
            or new_outcome.holder is None
            or late_outcome.holder.person == new_outcome.holder.person
        ):
            raise Refused("demo.failed", "a reading went into the wrong chart")
        teller.tell(
            f"Two readings arrive: a new one from {SECOND_PATIENT}, and a delayed one that {PATIENT} took "
            "earlier. Each goes into the chart of the patient who had the sensor at the time of measurement."
        )

        teller.heading("Her daily record is added to her chart")
        await _record(teller, ward, first_patient)


async def _measure(ward: Ward) -> None:
    ahead_ms = 120 * MINUTE_MS
    clock_comparison = ClockNote(
        device=(SENSOR,), device_ms=ward.began_ms + ahead_ms, gateway_ms=ward.began_ms
    )
    await ward.gateway.ingest([clock_comparison])
    for number in (1, 2, 2, 3, 5, 6, 7):
        await ward.send(number, 95 - number % 3, 5 * number, ahead_ms)
    corrected_comparison = ClockNote(device=(SENSOR,), device_ms=ward.began_ms, gateway_ms=ward.began_ms)
    await ward.gateway.ingest([corrected_comparison])  # she corrects the clock


async def _show(teller: Teller, ward: Ward, patient_id: bytes) -> None:
    def load_readings(transaction: Any) -> tuple[list[StoredReading], list[Any]]:
        patient_readings = readings(
            transaction, assignments.person_of(transaction, patient_id), 0, codec.UINT_MAX
        )
        return patient_readings, gaps(transaction, patient_readings)

    stored_readings, reading_gaps = await ward.store.ask(load_readings)
    if [gap.first for gap in reading_gaps] != [4]:
        raise Refused("demo.failed", "the gap for the lost reading was not reported")
    for stored_reading in stored_readings:
        preceding_gap = next((gap for gap in reading_gaps if gap.last + 1 == stored_reading.number), None)
        if preceding_gap is not None:
            teller.row(f"             reading {preceding_gap.first} is missing")
        repeat_note = f", received {stored_reading.times} times" if stored_reading.times > 1 else ""
        teller.row(
            f"{output.clock(stored_reading.moment_ms, ZONE)[11:]}  {measured(stored_reading.reading)}{repeat_note}"
        )


async def _plan(ward: Ward, patient_id: bytes, responders: list[bytes]) -> None:
    plan = Plan("oxygen", new_id(), bytes(ID_BYTES), RULE, responders, 15)
    await client.plan(ward.session, plan.id, contract.rules_digest(plan.salt, RULE), responders, plan.minutes)
    await ward.store.change(partial(alerts.keep_plan, plan=plan))
    await ward.store.change(partial(alerts.watch, who=patient_id, plan_name=plan.name, now_ms=ward.began_ms))


async def _record(teller: Teller, ward: Ward, patient_session: Session) -> None:
    """Write the daily records now, as the gateway would after midnight."""
    recorded_days = await record_due(ward.session, ward.store, ward.owner, ward.gateway.now_ms + 2 * DAY_MS)
    if any(recorded_day.refusal is not None for recorded_day in recorded_days):
        raise Refused("demo.failed", "a daily record was rejected")
    await ward.gateway.tick(is_last=True)
    chart_records = await charts.read_chart(
        patient_session, [ward.session.rpc], "PATRQT", patient_session.identity
    )
    teller.tell(
        f"After midnight the day's readings become one encrypted record, which {PATIENT} can read like any "
        "other. The network received one hash per minute for all patients together. That is enough to prove "
        "any reading later and to detect a missing minute."
    )
    if not any(record.header.fields.media_type == daily_record.MEDIA_TYPE for record in chart_records):
        raise Refused("demo.failed", "the day is not in the chart")


@asynccontextmanager
async def _ward(clinic: Session) -> AsyncIterator[Ward]:
    async with demo_actors.temporary_stores(DeviceDatabase, 1) as (store,):
        owner = await store.owner(clinic.identity)
        gateway_wallet = Wallet.create("gateway", "application")
        await client.enrol(clinic, gateway_wallet)
        gateway = Gateway(demo_actors.acting_as(clinic, gateway_wallet), store, owner)
        await gateway.begin()
        yield Ward(clinic, store, owner, gateway, gateway.now_ms - 60 * MINUTE_MS)
