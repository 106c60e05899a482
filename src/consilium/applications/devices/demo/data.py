"""The monitoring nurse of `consilium demo`, and generated readings from four patients."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from decimal import Decimal
from functools import partial
from secrets import token_bytes
from typing import Final, NamedTuple

from consilium.appkit import DemoNetwork, DemoRole, DemoSite
from consilium.applications.devices import client, contract
from consilium.applications.devices.database import alerts, http_use
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.model.entries import SALT_BYTES
from consilium.applications.devices.model.measurements import MeasurementType
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.timestamps import DAY_MS, HOUR_MS
from consilium.applications.devices.workflows import assignment
from consilium.applications.devices.workflows.hub import Gateway
from consilium.applications.devices.workflows.zones import local_time_zone
from consilium.client import new_id

NURSE: Final = "monitoring-nurse"
DAYS: Final = 16
ESCALATION_MINUTES: Final = 30
ROLES: Final = (
    DemoRole(
        name=NURSE,
        person="Noor Haddad",
        site=DemoSite.HOSPITAL,
        page="alerts",
        staff_roles=("devices.monitoring-nurse",),
        licensed=True,
        title={"en": "Monitoring nurse", "de": "Pflegekraft im Telemonitoring"},
        description={
            "en": "Respond to alerts from home devices, and follow each patient's trend.",
            "de": "Reagieren Sie auf Alarme von Geräten zu Hause und verfolgen Sie die Messwerte.",
        },
    ),
)
PLANS: Final = {
    "Hypertension": "systolic blood pressure above 180 mmHg\nno reading for 2 days",
    "COPD": "oxygen saturation below 90 %\nno reading for 2 days",
}


class Case(NamedTuple):
    """A patient's device. `values` gives the measurements for the number of days before the last reading."""

    serial: str
    plan: str
    values: Callable[[int], Mapping[MeasurementType, float]]
    silent_hours: int = 1


def _pressure(systolic: float, rise: float, days_ago: int) -> dict[MeasurementType, float]:
    current_systolic = systolic - rise * days_ago + 3 * math.sin(2 * days_ago)
    return {measurements.SYSTOLIC: current_systolic, measurements.DIASTOLIC: 0.45 * current_systolic + 22}


def _oxygen(last_value: float, days_ago: int) -> dict[MeasurementType, float]:
    return {measurements.OXYGEN: min(94 + math.sin(days_ago), last_value + 3 * days_ago)}


CASES: Final = (
    Case("BP-20417", "Hypertension", partial(_pressure, 128, -0.8)),
    Case("BP-20452", "Hypertension", partial(_pressure, 184, 3)),
    Case("OX-7731", "COPD", partial(_oxygen, 87)),
    Case("BP-20388", "Hypertension", partial(_pressure, 136, 0), silent_hours=70),
)


async def seed(demo: DemoNetwork) -> None:
    """Define two plans, assign the devices and store their readings. The gateway then raises the alerts."""
    await demo.grant(NURSE, "messages.care-team")
    session = demo.session(DemoSite.HOSPITAL)
    now_ms, responders = session.clock_ms, [session.identity, demo.session(DemoSite.UNIVERSITY).identity]
    since_ms = now_ms - (DAYS + 4) * DAY_MS
    async with DeviceDatabase(demo.database(DemoSite.HOSPITAL)) as store:
        gateway = Gateway(session, store, await store.owner(session.identity, local_time_zone()))
        for name, rules in PLANS.items():
            plan = alerts.Plan(name, new_id(), token_bytes(SALT_BYTES), rules, responders, ESCALATION_MINUTES)
            await client.plan(
                session, plan.id, contract.rules_digest(plan.salt, rules), responders, plan.minutes
            )
            await store.change(partial(alerts.keep_plan, plan=plan))
        for case, patient in zip(CASES, demo.patients, strict=False):
            await assignment.assign(store, case.serial, Binding(patient.account, since_ms), now_ms)
            await store.change(
                partial(alerts.watch, who=patient.account, plan_name=case.plan, now_ms=since_ms)
            )
            await store.take([_reading(case, days_ago, now_ms) for days_ago in reversed(range(DAYS))], now_ms)
        await gateway.submit_alerts()
        await gateway.begin()
        await store.change(http_use.mark_used)
    demo.show_code(NURSE, {"en": "A serial number", "de": "Eine Seriennummer"}, CASES[1].serial)
    label = {"en": "A patient without a device", "de": "Eine Person ohne Gerät"}
    demo.show_code(NURSE, label, demo.patients[len(CASES)].name)


def _reading(case: Case, days_ago: int, now_ms: int) -> Reading:
    taken_ms = now_ms - case.silent_hours * HOUR_MS - days_ago * DAY_MS
    values = tuple(
        Value(
            kind=measurement_type.names(measurement_type.scale.default_unit),
            number=Decimal(round(number)),
            unit=measurement_type.scale.default_unit,
        )
        for measurement_type, number in case.values(days_ago).items()
    )
    sequence_number = DAYS - days_ago
    return Reading(
        device=(case.serial,),
        run=1,
        number=sequence_number,
        taken_ms=taken_ms,
        arrived_ms=taken_ms,
        values=values,
    )
