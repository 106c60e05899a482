"""The routes that list monitored patients, show their trends, and assign their devices."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from datetime import tzinfo
from functools import partial
from typing import TYPE_CHECKING, Annotated, Final

import msgspec

from consilium.appkit import Context, Request, Response, RouteError
from consilium.applications.devices.database import alerts, assignments, device_names, patients
from consilium.applications.devices.database.days import ReadingFlag, StoredReading, readings
from consilium.applications.devices.errors import NOT_A_PATIENT
from consilium.applications.devices.formats.labels import serial_in
from consilium.applications.devices.model import series
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.model.descriptions import measured
from consilium.applications.devices.model.measurements import KINDS
from consilium.applications.devices.model.readings import WORD_CHARS_MAX
from consilium.applications.devices.model.serial_numbers import printed
from consilium.applications.devices.model.units import display_unit
from consilium.applications.devices.routes.monitoring import open_store, start_monitoring
from consilium.applications.devices.workflows import assignment
from consilium.client import lacks_reason
from consilium.contracts.api import DAY_MS, GENERAL
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

ROWS_MAX: Final = 500
TREND_DAYS_MAX: Final = 90

Serial = Annotated[str, msgspec.Meta(pattern=r"\S", max_length=WORD_CHARS_MAX)]


class Device(msgspec.Struct, frozen=True, kw_only=True):
    """A row of the device list: a device and its patient. The `_today` counts are since midnight, and `silent_since_ms`
    is the time of the device's last contact.
    """

    serial: str
    patient: str | None
    patient_name: str
    silent_since_ms: int
    last_reading: str
    readings_today: int
    missing_today: int
    rejected_today: int
    open_alerts: int
    is_stopped: bool


class Devices(msgspec.Struct, frozen=True):
    """The device list and the names of the monitoring plans.

    Devices with open alerts or the longest silence come first. `total` also counts those that did not fit in the list.
    """

    devices: list[Device]
    total: int
    plans: list[str]
    now_ms: int


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The query parameters that select the last `days` days."""

    days: Annotated[int, msgspec.Meta(ge=1, le=TREND_DAYS_MAX)] = 30


class Trend(msgspec.Struct, frozen=True, kw_only=True):
    """One measurement of a patient. `out_of_range` counts the readings that the device could not quantify."""

    kind: str
    unit: str
    times_ms: Sequence[int]
    values: list[float]
    out_of_range: int
    mean: float | None
    direction: series.Trend


class Trends(msgspec.Struct, frozen=True):
    """A patient's measurements."""

    patient_name: str
    trends: list[Trend]


class Assignment(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to assign a device to a patient from now on.

    `patient` is a record number, `system|value` or `Patient/id`.
    """

    serial: Serial
    patient: Annotated[str, msgspec.Meta(max_length=WORD_CHARS_MAX)]
    plan: str = ""
    category: str = "general"
    is_cleared: bool = False


class Assigned(msgspec.Struct, frozen=True):
    """A stored assignment. `needs_clearing` means that the device may hold a previous patient's readings."""

    serial: str
    patient_name: str
    needs_clearing: bool
    is_unconfirmed: bool


class SerialNumber(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A device's serial number."""

    serial: Serial


class Scan(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A typed serial number, or a scanned GS1 label that contains one."""

    code: Serial


async def serial_number(context: Context, request: Request) -> SerialNumber:
    """Return the serial number of the known device that a typed or scanned code identifies."""
    (database, _), serial = await open_store(context), serial_in(request.parameters.code)
    return SerialNumber(
        await database.ask(
            lambda transaction: device_names.label_of(
                transaction, device_names.require_device(transaction, serial)
            )
        )
    )


async def list_devices(context: Context, request: Request) -> Response:
    """List the devices that are assigned or have sent data."""
    (database, _), now_ms = await open_store(context), context.session.clock_ms
    rows, total = await database.ask(partial(patients.rows, now_ms=now_ms, silent_ms=0, limit=ROWS_MAX))
    visible_patients = await context.visible(
        {row.status.person for row in rows if row.status.person}, completely=True
    )
    names_by_patient = await context.names(visible_patients)
    devices = [
        Device(
            serial=printed(row.status.name),
            patient=row.status.person.hex() if row.status.person else None,
            patient_name=names_by_patient.get(row.status.person or b"", ""),
            silent_since_ms=row.status.quiet_ms,
            last_reading=measured(row.last.reading) if row.last else "",
            readings_today=row.today,
            missing_today=row.missing,
            rejected_today=row.refused,
            open_alerts=row.open_alerts,
            is_stopped=row.status.revoked_ms is not None,
        )
        for row in rows
        if row.status.person is None or row.status.person in visible_patients
    ]
    plan_names = [plan.name for plan in await database.ask(alerts.plans)]
    return Response(
        Devices(devices, total - len(rows) + len(devices), plan_names, now_ms),
        patients=list(visible_patients),
    )


async def trends(context: Context, request: Request) -> Response:
    """Return a patient's measurements in a period."""
    database, owner = await open_store(context)
    patient = await context.account(request.path["id"])
    if patient is None or not await context.visible([patient], completely=True):
        raise RouteError(NOT_A_PATIENT("no such patient is visible to you"), 404)
    since_ms = context.session.clock_ms - request.parameters.days * DAY_MS
    accounts = sorted(await context.visible((await context.person(patient)).merged, completely=True))
    stored_readings = await database.ask(
        lambda transaction: [
            reading
            for account in accounts
            for reading in readings(
                transaction, assignments.person_of(transaction, account), since_ms, codec.UINT_MAX
            )
        ]
    )
    patient_trends = await asyncio.to_thread(_compute_trends, stored_readings, owner.time_zone)
    return Response(
        Trends((await context.names([patient])).get(patient, ""), patient_trends), patients=accounts
    )


def _compute_trends(stored_readings: Sequence[StoredReading], zone: tzinfo) -> list[Trend]:
    valid_readings = [
        msgspec.structs.replace(stored_reading.reading, taken_ms=stored_reading.moment_ms, clock_known=True)
        for stored_reading in stored_readings
        if ReadingFlag.CONTRADICTS not in stored_reading.marks
    ]
    patient_trends = []
    for kind in KINDS:
        if (kind_series := series.series_of(valid_readings, kind)).readings:
            overview = series.overview(kind_series, zone)
            patient_trends.append(
                Trend(
                    kind=kind.name,
                    unit=display_unit(kind_series.unit),
                    times_ms=kind_series.times_ms,
                    values=[float(number) for number in kind_series.numbers],
                    out_of_range=len(kind_series.off_low) + len(kind_series.off_high),
                    mean=None if overview.mean is None else float(overview.mean),
                    direction=overview.trend,
                )
            )
    return patient_trends


async def assign(context: Context, request: Request) -> Response:
    """Assign a device, and start monitoring its patient under a plan. Repeating it changes nothing."""
    body: Assignment = request.value
    session, (database, owner, _) = context.session, await start_monitoring(context)
    patient, category = await context.account(body.patient), assignment.category_code(body.category)
    if patient is None or not await context.visible([patient], completely=True):
        raise RouteError(NOT_A_PATIENT("no patient has this record number"), 422, field="patient")
    await assignment.require_patient(session, patient)
    if body.plan:
        await database.ask(partial(alerts.plan_of, name=body.plan))
    serial, now_ms = serial_in(body.serial), session.clock_ms
    current_binding = await database.ask(partial(_current_binding, serial=serial, now_ms=now_ms))
    binding = Binding(patient, now_ms, is_cleared=body.is_cleared, sensitivity=category)
    if current_binding is not None and current_binding.person == patient:
        # A request that only adds a plan or confirms the clearing must not reset the rest of the assignment.
        binding = binding._replace(
            is_cleared=body.is_cleared or current_binding.is_cleared,
            sensitivity=current_binding.sensitivity if category == GENERAL else category,
        )
    needs_clearing = False
    if current_binding is None or binding != current_binding._replace(since_ms=now_ms):
        new_assignment = await assignment.assign(database, serial, binding, now_ms)
        serial, needs_clearing = (
            new_assignment.serial,
            new_assignment.had_other_patient and not body.is_cleared,
        )
    if body.plan:
        await database.change(partial(alerts.watch, who=patient, plan_name=body.plan, now_ms=now_ms))
    names_by_patient, is_unconfirmed = (
        await context.names([patient]),
        await lacks_reason(session, owner.who, patient),
    )
    return Response(
        Assigned(serial, names_by_patient.get(patient, ""), needs_clearing, is_unconfirmed),
        patients=[patient],
    )


def _current_binding(transaction: DatabaseTransaction, serial: str, now_ms: int) -> Binding | None:
    """Return a device's current assignment, or None if the device is unassigned or stopped."""
    device_number = device_names.find_device(transaction, serial)
    if device_number is None or assignments.is_stopped(transaction, device_number):
        return None
    return next(
        (binding for binding in assignments.bindings_of(transaction, device_number) if binding.holds(now_ms)),
        None,
    )


async def release(context: Context, request: Request) -> None:
    """End a device's assignment now."""
    (database, _), now_ms = await open_store(context), context.session.clock_ms
    serial = serial_in(request.value.serial)
    await database.change(
        lambda transaction: assignments.release(
            transaction, device_names.require_device(transaction, serial), now_ms, now_ms
        )
    )
