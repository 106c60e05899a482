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


def set_zone(transaction: DatabaseTransaction, device_id: int, zone: ZoneInfo | None) -> None:
    """Configure a device's zone. With None, the device uses the institution's zone."""
    packed_zone = None if zone is None else transaction.pack(None, zone.key)
    transaction.execute(
        tables.DEVICES.update().where(tables.DEVICES.c.id == device_id).values(zone=packed_zone)
    )


def zone_of(transaction: DatabaseTransaction, device_id: int) -> ZoneInfo | None:
    """Return a device's configured zone, or None."""
    return _zones(transaction, [device_id]).get(device_id)


def zones_of(transaction: DatabaseTransaction, senders: Collection[Names]) -> dict[Names, ZoneInfo]:
    """Return the zone of each sender that has a configured one."""
    device_ids_by_sender = senders_of(transaction, senders)
    zones = _zones(transaction, set(device_ids_by_sender.values()))
    return {
        names: zones[device_id] for names, device_id in device_ids_by_sender.items() if device_id in zones
    }


def _zones(transaction: DatabaseTransaction, device_ids: Collection[int]) -> dict[int, ZoneInfo]:
    columns = tables.DEVICES.c
    rows = transaction.execute(
        sa.select(columns.id, columns.zone).where(columns.id.in_(device_ids), columns.zone.is_not(None))
    )
    return {row.id: ZoneInfo(transaction.unpack(row.zone, str)) for row in rows}
