"""Assign a device to a patient. The command line and the nurse's page both use this module."""

from __future__ import annotations

from datetime import tzinfo
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from consilium.applications.devices.database import assignments, device_names, device_zones
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.errors import NOT_A_PATIENT
from consilium.applications.devices.model.acceptance import Binding
from consilium.client import Session, general_compartment, require_not_erased
from consilium.contracts.api import classes, identity
from consilium.ledger.api import Refused

if TYPE_CHECKING:
    from zoneinfo import ZoneInfo

    from consilium.database import DatabaseTransaction


class Assigned(NamedTuple):
    """A new assignment.

    Attributes:
        serial: The device's printed serial number.
        similar: Other devices with similar serial numbers, if this device is new.
        had_other_patient: Whether the device was assigned to another patient before.
        accepted_readings: How many readings that had already arrived now belong to the patient.
        zone: The device's own time zone, if it has one.
    """

    serial: str
    similar: list[str]
    had_other_patient: bool
    accepted_readings: int
    zone: tzinfo | None


def category_code(name: str) -> int:
    """Return the code of a sensitivity category. Raises `cli.bad_value`."""
    code = next((code for code, category_name in classes.NAMES.items() if category_name == name), None)
    if code is None:
        raise Refused("cli.bad_value", f"{name[:40]!r}: give one of {', '.join(classes.NAMES.values())}")
    return code


async def require_patient(session: Session, patient: bytes) -> None:
    """Raise Refused unless the account is a patient's, is not erased, and can receive records."""
    if (await session.identity_of(patient)).kind != identity.PATIENT:
        raise NOT_A_PATIENT(patient.hex())
    await require_not_erased(session, patient)
    await general_compartment(session, patient)


async def assign(
    database: DeviceDatabase, device_serial: str, binding: Binding, now_ms: int, zone: ZoneInfo | None = None
) -> Assigned:
    """Store an assignment, and accept the earlier readings that now belong to the patient.

    Raises Refused `devices.bound_already` if the device is already assigned.
    """

    def write(transaction: DatabaseTransaction) -> tuple[int, Assigned]:
        device_number, similar_serials = device_names.find_device(transaction, device_serial), []
        if device_number is None:
            similar_serials = device_names.similar_serials(transaction, device_serial)
            device_number = device_names.new_device(transaction, (device_serial,))
        other_patients = {
            stored_binding.person for stored_binding in assignments.bindings_of(transaction, device_number)
        } - {binding.person}
        assignments.bind(transaction, device_number, binding, now_ms)
        if zone is not None:
            device_zones.set_zone(transaction, device_number, zone)
        serial, device_zone = (
            device_names.label_of(transaction, device_number),
            device_zones.zone_of(transaction, device_number),
        )
        return device_number, Assigned(serial, similar_serials, bool(other_patients), 0, device_zone)

    device_number, assignment = await database.change(write)
    return assignment._replace(accepted_readings=await database.take_up(device_number))


async def confirm(database: DeviceDatabase, device_serial: str | None = None) -> tuple[int, int]:
    """Confirm one device's assignments after a restore, or all, and accept the readings that have waited.

    Return the numbers of devices and of readings. Raises Refused `devices.unknown_device`.
    """
    device_ids, accepted_count = await database.ask(assignments.unconfirmed_devices), 0
    if device_serial is not None:
        named_id = await database.ask(
            lambda transaction: device_names.require_device(transaction, device_serial)
        )
        device_ids = [named_id] if named_id in device_ids else []
    for device_id in device_ids:
        await database.change(partial(assignments.confirm, device_id=device_id))
        accepted_count += await database.take_up(device_id)
    return len(device_ids), accepted_count
