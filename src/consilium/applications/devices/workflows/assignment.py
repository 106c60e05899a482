"""Assign a device to a patient, for the commands and the nurse's page."""

from __future__ import annotations

from datetime import tzinfo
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
        was_others: Whether another patient had the device before.
        taken_up: How many readings that had already arrived now belong to the patient.
        zone: The device's own time zone, if it has one.
    """

    serial: str
    similar: list[str]
    was_others: bool
    taken_up: int
    zone: tzinfo | None


def category_code(name: str) -> int:
    """Return the code of a sensitivity category. Raises `cli.bad_value`."""
    code = next((code for code, known in classes.NAMES.items() if known == name), None)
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
    book: DeviceDatabase, device: str, binding: Binding, now_ms: int, zone: ZoneInfo | None = None
) -> Assigned:
    """Store an assignment, and accept the readings that it explains. Raises `devices.bound_already`."""

    def write(transaction: DatabaseTransaction) -> tuple[int, Assigned]:
        number, similar = device_names.find_device(transaction, device), []
        if number is None:
            similar = device_names.similar_serials(transaction, device)
            number = device_names.new_device(transaction, (device,))
        others = {one.person for one in assignments.bindings_of(transaction, number)} - {binding.person}
        assignments.bind(transaction, number, binding, now_ms)
        if zone is not None:
            device_zones.set_zone(transaction, number, zone)
        serial, own_zone = (
            device_names.label_of(transaction, number),
            device_zones.zone_of(transaction, number),
        )
        return number, Assigned(serial, similar, bool(others), 0, own_zone)

    number, assigned = await book.change(write)
    return assigned._replace(taken_up=await book.take_up(number))
