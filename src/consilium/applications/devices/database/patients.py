"""The overview for `consilium devices list`, with one row per patient and device.

Patients with open alerts come first, followed by those whose device has been silent longest.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from consilium.applications.devices.database import assignments, list_order
from consilium.applications.devices.database.assignments import DeviceStatus
from consilium.applications.devices.database.days import Days, ReadingFlag, StoredReading, gaps, readings
from consilium.applications.devices.database.sql import sa, tables
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


class Row(NamedTuple):
    """One row of the overview: a device, its patient and its last reading.

    `today`, `missing` and `refused` count the accepted, missing and rejected readings since midnight.
    """

    status: DeviceStatus
    last: StoredReading | None
    today: int
    missing: int
    open_alerts: int
    refused: int


def rows(transaction: DatabaseTransaction, now_ms: int, silent_ms: int, limit: int) -> tuple[list[Row], int]:
    """Return the first `limit` rows and the total count, for devices that have been silent for at least `silent_ms`."""
    settled_ids, settled_count = list_order.first_settled(transaction, now_ms, silent_ms, limit)
    unsettled_devices = [
        device
        for device in assignments.device_statuses(
            transaction, now_ms, list_order.unsettled(transaction, now_ms)
        )
        if (device.person is not None or (device.heard_ms is not None and device.revoked_ms is None))
        and (not silent_ms or now_ms - device.quiet_ms >= silent_ms)
    ]
    devices = [*assignments.device_statuses(transaction, now_ms, settled_ids), *unsettled_devices]
    alert_counts = {
        patient: _alert_count(transaction, patient) for patient in {device.person for device in devices}
    }
    devices.sort(key=lambda device: (-alert_counts[device.person], device.quiet_ms, device.name))
    days = Days.of(transaction)
    midnight_ms, _ = days.bounds(days.number(now_ms))
    first_rows = [
        _row(transaction, device, midnight_ms, alert_counts[device.person]) for device in devices[:limit]
    ]
    return first_rows, settled_count + len(unsettled_devices)


def _alert_count(transaction: DatabaseTransaction, patient: bytes | None) -> int:
    if patient is None:
        return 0
    return int(
        transaction.execute(
            list_order.open_alert_count(assignments.person_of(transaction, patient))
        ).scalar_one()
    )


def _row(transaction: DatabaseTransaction, status: DeviceStatus, midnight_ms: int, open_alerts: int) -> Row:
    rejected_count = sum(
        count for *_, count in assignments.rejection_counts(transaction, [status.device], midnight_ms)
    )
    if status.person is None:
        return Row(status, None, 0, 0, 0, rejected_count)
    patient_ref = assignments.person_of(transaction, status.person)
    columns = tables.READINGS.c
    time_query = sa.select(columns.moment_ms).where(
        columns.patient == patient_ref, columns.device == status.device, columns.code.is_(None)
    )
    last_ms = transaction.execute(time_query.order_by(columns.moment_ms.desc()).limit(1)).scalar()
    since_ms = min(midnight_ms, midnight_ms if last_ms is None else last_ms)
    device_readings = [
        reading
        for reading in readings(transaction, patient_ref, since_ms, codec.UINT_MAX)
        if reading.device == status.device
    ]
    valid_readings = [reading for reading in device_readings if ReadingFlag.CONTRADICTS not in reading.marks]
    readings_today = [reading for reading in valid_readings if reading.moment_ms >= midnight_ms]
    missing_count = sum(gap.missing for gap in gaps(transaction, readings_today))
    return Row(
        status,
        valid_readings[-1] if valid_readings else None,
        len(readings_today),
        missing_count,
        open_alerts,
        rejected_count,
    )
