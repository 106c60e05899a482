"""Store the time zone to assume for each device's timestamps that have no UTC offset."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING
from zoneinfo import ZoneInfo

from consilium.applications.devices.database.device_names import senders_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.readings import Names

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


def set_zone(transaction: DatabaseTransaction, device: int, zone: ZoneInfo | None) -> None:
    """Configure a device's zone. With None, the device uses the institution's zone."""
    packed = None if zone is None else transaction.pack(None, zone.key)
    transaction.execute(tables.DEVICES.update().where(tables.DEVICES.c.id == device).values(zone=packed))


def zone_of(transaction: DatabaseTransaction, device: int) -> ZoneInfo | None:
    """Return a device's configured zone, or None."""
    return _zones(transaction, [device]).get(device)


def zones_of(transaction: DatabaseTransaction, senders: Collection[Names]) -> dict[Names, ZoneInfo]:
    """Return the zone of each sender that has a configured one."""
    devices = senders_of(transaction, senders)
    zones = _zones(transaction, set(devices.values()))
    return {names: zones[device] for names, device in devices.items() if device in zones}


def _zones(transaction: DatabaseTransaction, devices: Collection[int]) -> dict[int, ZoneInfo]:
    columns = tables.DEVICES.c
    rows = transaction.execute(
        sa.select(columns.id, columns.zone).where(columns.id.in_(devices), columns.zone.is_not(None))
    )
    return {row.id: ZoneInfo(transaction.unpack(row.zone, str)) for row in rows}
