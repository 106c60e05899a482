"""The overview for `consilium devices list`, with one row per patient and device.

Patients with open alerts come first, followed by those whose device has been silent longest.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING, NamedTuple

from consilium.applications.devices.database import alerts, assignments
from consilium.applications.devices.database.assignments import DeviceStatus
from consilium.applications.devices.database.days import Days, ReadingFlag, StoredReading, gaps, readings
from consilium.applications.devices.database.sql import sa, tables
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


class Row(NamedTuple):
    """One row of the overview: a device, its patient and its last reading.

    `today`, `missing` and `refused` count the accepted, missing and rejected readings since midnight. `waiting`
    counts the patient's open alerts.
    """

    held: DeviceStatus
    last: StoredReading | None
    today: int
    missing: int
    waiting: int
    refused: int


def rows(transaction: DatabaseTransaction, now_ms: int, silent_ms: int, most: int) -> tuple[list[Row], int]:
    """Return the first `most` rows and the total count, for devices that have been silent for at least `silent_ms`."""
    found = [
        one
        for one in assignments.held(transaction, now_ms)
        if one.person is not None or (one.heard_ms is not None and one.revoked_ms is None)
    ]
    found = [one for one in found if now_ms - one.quiet_ms >= silent_ms]
    waiting = Counter(one.person for one in alerts.waiting(transaction))
    found.sort(key=lambda one: -waiting[one.person or b""])
    days = Days.of(transaction)
    midnight_ms, _ = days.bounds(days.number(now_ms))
    return [_row(transaction, one, midnight_ms, waiting[one.person or b""]) for one in found[:most]], len(
        found
    )


def _row(transaction: DatabaseTransaction, held: DeviceStatus, midnight_ms: int, waiting: int) -> Row:
    refused = sum(count for *_, count in assignments.refused(transaction, [held.device], midnight_ms))
    if held.person is None:
        return Row(held, None, 0, 0, 0, refused)
    person = assignments.person_of(transaction, held.person)
    c = tables.READINGS.c
    times = sa.select(c.moment_ms).where(c.patient == person, c.device == held.device, c.code.is_(None))
    last_ms = transaction.execute(times.order_by(c.moment_ms.desc()).limit(1)).scalar()
    since_ms = min(midnight_ms, midnight_ms if last_ms is None else last_ms)
    own = [
        one for one in readings(transaction, person, since_ms, codec.UINT_MAX) if one.device == held.device
    ]
    counted = [one for one in own if ReadingFlag.CONTRADICTS not in one.marks]
    today = [one for one in counted if one.moment_ms >= midnight_ms]
    missing = sum(gap.missing for gap in gaps(transaction, today))
    return Row(held, counted[-1] if counted else None, len(today), missing, waiting, refused)
