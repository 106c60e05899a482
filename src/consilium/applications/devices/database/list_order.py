"""The stored order of the device list, which lets a request read only the devices that it shows.

A row describes its device from `settled_ms` on, which is the last start or end of an assignment. For example, if an
assignment ends tomorrow, the row already describes an unassigned device, and readers compute today's status themselves.

Call `update` or `update_patient` after changing a device's last contact, revocation, assignments or open alerts.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from consilium.applications.devices.database.sql import sa, tables

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef

DEVICES_PER_PAGE: Final = 500
LISTED_COUNTER: Final = "devices.listed"
"""The counter of the rows that have a `quiet_ms`. The other devices are not in the list."""


def update(
    transaction: DatabaseTransaction, device_ids: Collection[int], erased_ref: PatientRef | None = None
) -> None:
    """Store the positions of devices. The patient with `erased_ref` counts as deleted."""
    changed_rows, count_change = [], 0
    for row in transaction.execute(_select_facts(), {"devices": list(device_ids)}).all():
        is_assigned = row.patient not in (None, erased_ref)
        unassigned_quiet_ms = row.heard_ms if row.revoked_ms is None else None
        position = {
            "device": row.id,
            "alert_rank": -row.alert_count if is_assigned else 0,
            "quiet_ms": max(row.heard_ms or 0, row.since_ms) if is_assigned else unassigned_quiet_ms,
            "settled_ms": row.last_change_ms or 0,
        }
        if any(row._mapping[name] != value for name, value in position.items()):
            changed_rows.append(position)
            count_change += (position["quiet_ms"] is not None) - (row.quiet_ms is not None)
    transaction.upsert(tables.LIST_ORDER, changed_rows)
    if count_change:
        transaction.next_number(LISTED_COUNTER, count_change)


def update_patient(
    transaction: DatabaseTransaction, patient_ref: PatientRef, *, is_erased: bool = False
) -> None:
    """Store the positions of a patient's devices."""
    query = sa.select(tables.HOLDERS.c.device).where(tables.HOLDERS.c.patient == patient_ref)
    update(transaction, set(transaction.execute(query).scalars()), patient_ref if is_erased else None)


def rebuild(transaction: DatabaseTransaction) -> None:
    """Compute all positions and their count again."""
    transaction.execute(tables.LIST_ORDER.delete())
    if listed_count := transaction.counter_value(LISTED_COUNTER):
        transaction.next_number(LISTED_COUNTER, -listed_count)
    # A migration calls this before the table has its newer columns, so the query names only the id.
    query = sa.select(tables.DEVICES.c.id).order_by(tables.DEVICES.c.id).limit(DEVICES_PER_PAGE)
    device_ids = transaction.execute(query).scalars().all()
    while device_ids:
        update(transaction, device_ids)
        device_ids = transaction.execute(query.where(tables.DEVICES.c.id > device_ids[-1])).scalars().all()


def first_settled(
    transaction: DatabaseTransaction, now_ms: int, silent_ms: int, limit: int
) -> tuple[list[int], int]:
    """Return the first of the settled devices that have been silent for `silent_ms`, and the number of all of them."""
    columns = tables.LIST_ORDER.c
    conditions = [
        columns.quiet_ms.is_not(None),
        columns.settled_ms + 0 <= now_ms,
    ]  # The sum cannot use an index.
    count_query = sa.select(sa.func.count(columns.quiet_ms))
    if silent_ms:
        conditions.append(columns.quiet_ms <= now_ms - silent_ms)
        total = transaction.execute(count_query.where(*conditions)).scalar_one()
    else:
        unsettled_count = transaction.execute(count_query.where(columns.settled_ms > now_ms)).scalar_one()
        total = transaction.counter_value(LISTED_COUNTER) - unsettled_count
    query = (
        sa.select(columns.device)
        .where(*conditions)
        .order_by(columns.alert_rank, columns.quiet_ms, columns.device)
    )
    return list(transaction.execute(query.limit(limit)).scalars()), total


def unsettled(transaction: DatabaseTransaction, now_ms: int) -> list[int]:
    """Return the devices that have an assignment which starts or ends in the future."""
    columns = tables.LIST_ORDER.c
    return list(transaction.execute(sa.select(columns.device).where(columns.settled_ms > now_ms)).scalars())


def open_alert_count(patient: sa.ColumnElement[bytes] | PatientRef) -> sa.Select[Any]:
    """Return the query that counts a patient's open alerts."""
    columns = tables.ALERTS.c
    return sa.select(sa.func.count()).where(columns.patient == patient, columns.state != "closed")


@cache
def _select_facts() -> sa.Executable:
    """Return the query for the stored position of each device, and for the facts that decide its new position."""
    devices, periods, holders, order = tables.DEVICES, tables.ASSIGNMENTS, tables.HOLDERS, tables.LIST_ORDER
    all_periods = periods.alias().c
    last_change = sa.select(sa.func.max(sa.func.coalesce(all_periods.until_ms, all_periods.since_ms)))
    return (
        sa.select(
            *(
                devices.c.id,
                devices.c.heard_ms,
                devices.c.revoked_ms,
                periods.c.since_ms,
                holders.c.patient,
                order,
            ),
            last_change.where(all_periods.device == devices.c.id).scalar_subquery().label("last_change_ms"),
            open_alert_count(holders.c.patient).scalar_subquery().label("alert_count"),
        )
        .select_from(devices)
        .outerjoin(periods, (periods.c.device == devices.c.id) & periods.c.until_ms.is_(None))
        .outerjoin(
            holders, (holders.c.device == periods.c.device) & (holders.c.since_ms == periods.c.since_ms)
        )
        .outerjoin(order, order.c.device == devices.c.id)
        .where(devices.c.id.in_(sa.bindparam("devices", expanding=True)))
    )
