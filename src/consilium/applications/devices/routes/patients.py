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
from consilium.applications.devices.model.units import shown
from consilium.applications.devices.routes.monitoring import opened, started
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
    """A device and its patient. The counts are since midnight, and `silent_since_ms` is its last contact."""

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
    """The first devices of `total`, those with open alerts or the longest silence first, and the plans' names."""

    devices: list[Device]
    total: int
    plans: list[str]
    now_ms: int


class Period(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The number of days up to now."""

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
    """A device for a patient, from now on. `patient` is a record number, `system|value` or `Patient/id`."""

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
    """Return the serial number of the known device that a code names."""
    (book, _), serial = await opened(context), serial_in(request.parameters.code)
    return SerialNumber(
        await book.ask(
            lambda transaction: device_names.label_of(
                transaction, device_names.require_device(transaction, serial)
            )
        )
    )


async def list_devices(context: Context, request: Request) -> Response:
    """List the devices that are assigned or have sent data."""
    (book, _), now_ms = await opened(context), context.session.clock_ms
    rows, total = await book.ask(partial(patients.rows, now_ms=now_ms, silent_ms=0, most=ROWS_MAX))
    visible = await context.visible({one.held.person for one in rows if one.held.person}, completely=True)
    names = await context.names(visible)
    found = [
        Device(
            serial=printed(one.held.name),
            patient=one.held.person.hex() if one.held.person else None,
            patient_name=names.get(one.held.person or b"", ""),
            silent_since_ms=one.held.quiet_ms,
            last_reading=measured(one.last.reading) if one.last else "",
            readings_today=one.today,
            missing_today=one.missing,
            rejected_today=one.refused,
            open_alerts=one.waiting,
            is_stopped=one.held.revoked_ms is not None,
        )
        for one in rows
        if one.held.person is None or one.held.person in visible
    ]
    plans = [one.name for one in await book.ask(alerts.plans)]
    return Response(Devices(found, total - len(rows) + len(found), plans, now_ms), patients=list(visible))


async def trends(context: Context, request: Request) -> Response:
    """Return a patient's measurements in a period."""
    book, owner = await opened(context)
    patient = await context.account(request.path["id"])
    if patient is None or not await context.visible([patient], completely=True):
        raise RouteError(NOT_A_PATIENT("no such patient is visible to you"), 404)
    since_ms = context.session.clock_ms - request.parameters.days * DAY_MS
    stored = await book.ask(
        lambda transaction: readings(
            transaction, assignments.person_of(transaction, patient), since_ms, codec.UINT_MAX
        )
    )
    found = await asyncio.to_thread(_trends, stored, owner.time_zone)
    return Response(Trends((await context.names([patient])).get(patient, ""), found), patients=[patient])


def _trends(stored: Sequence[StoredReading], zone: tzinfo) -> list[Trend]:
    counted = [
        msgspec.structs.replace(one.reading, taken_ms=one.moment_ms, clock_known=True)
        for one in stored
        if ReadingFlag.CONTRADICTS not in one.marks
    ]
    found = []
    for kind in KINDS:
        if (one := series.series_of(counted, kind)).readings:
            overview = series.overview(one, zone)
            found.append(
                Trend(
                    kind=kind.name,
                    unit=shown(one.unit),
                    times_ms=one.times_ms,
                    values=[float(number) for number in one.numbers],
                    out_of_range=len(one.off_low) + len(one.off_high),
                    mean=None if overview.mean is None else float(overview.mean),
                    direction=overview.trend,
                )
            )
    return found


async def assign(context: Context, request: Request) -> Response:
    """Assign a device, and start monitoring its patient under a plan. Repeating it changes nothing."""
    wanted: Assignment = request.value
    session, (book, owner, _) = context.session, await started(context)
    patient, category = await context.account(wanted.patient), assignment.category_code(wanted.category)
    if patient is None or not await context.visible([patient]):
        raise RouteError(NOT_A_PATIENT("no patient has this record number"), 422, field="patient")
    await assignment.require_patient(session, patient)
    if wanted.plan:
        await book.ask(partial(alerts.plan_of, name=wanted.plan))
    serial, now_ms = serial_in(wanted.serial), session.clock_ms
    current = await book.ask(partial(_current, serial=serial, now_ms=now_ms))
    binding = Binding(patient, now_ms, is_cleared=wanted.is_cleared, sensitivity=category)
    if current is not None and current.person == patient:
        # A request that only adds a plan or confirms the clearing must not reset the rest of the assignment.
        binding = binding._replace(
            is_cleared=wanted.is_cleared or current.is_cleared,
            sensitivity=current.sensitivity if category == GENERAL else category,
        )
    needs_clearing = False
    if current is None or binding != current._replace(since_ms=now_ms):
        assigned = await assignment.assign(book, serial, binding, now_ms)
        serial, needs_clearing = assigned.serial, assigned.was_others and not wanted.is_cleared
    if wanted.plan:
        await book.change(partial(alerts.watch, who=patient, plan=wanted.plan, now_ms=now_ms))
    name, is_unconfirmed = await context.names([patient]), await lacks_reason(session, owner.who, patient)
    return Response(
        Assigned(serial, name.get(patient, ""), needs_clearing, is_unconfirmed), patients=[patient]
    )


def _current(transaction: DatabaseTransaction, serial: str, now_ms: int) -> Binding | None:
    """Return a device's assignment, unless it has none or is stopped."""
    device = device_names.find_device(transaction, serial)
    if device is None or assignments.is_stopped(transaction, device):
        return None
    return next((one for one in assignments.bindings_of(transaction, device) if one.holds(now_ms)), None)


async def release(context: Context, request: Request) -> None:
    """End a device's assignment now."""
    (book, _), now_ms = await opened(context), context.session.clock_ms
    serial = serial_in(request.value.serial)
    await book.change(
        lambda transaction: assignments.release(
            transaction, device_names.require_device(transaction, serial), now_ms, now_ms
        )
    )
