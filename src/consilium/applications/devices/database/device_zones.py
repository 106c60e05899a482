"""Store the time zone to assume for each device's timestamps that have no UTC offset."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, Final, NamedTuple
from zoneinfo import ZoneInfo

from consilium.applications.devices.database.device_names import senders_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.readings import Names

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction


FORMER_ZONES_MAX: Final = 8


class FormerZone(NamedTuple):
    """A zone that applied to a device's readings up to the log entry `last_entry`. None is the institution's zone."""

    key: str | None
    last_entry: int


def set_zone(transaction: DatabaseTransaction, device_id: int, zone: ZoneInfo | None) -> None:
    """Configure a device's zone, and remember the earlier one. With None, the device uses the institution's zone."""
    devices, readings, old_zone = tables.DEVICES, tables.READINGS.c, zone_of(transaction, device_id)
    values = {"zone": None if zone is None else transaction.pack(None, zone.key)}
    last_entry_query = sa.select(sa.func.max(readings.entry)).where(readings.device == device_id)
    if zone != old_zone and (last_entry := transaction.execute(last_entry_query).scalar()) is not None:
        former_zone = FormerZone(None if old_zone is None else old_zone.key, last_entry)
        others = [other for other in _former_zones(transaction, device_id) if other.key != former_zone.key]
        values["former_zones"] = transaction.pack(None, [*others, former_zone][-FORMER_ZONES_MAX:])
    transaction.execute(devices.update().where(devices.c.id == device_id), values)


def former_zones_of(
    transaction: DatabaseTransaction, senders: Collection[Names]
) -> dict[Names, list[FormerZone]]:
    """Return the zones in which each sender's stored readings may have been read before its zone changed."""
    return {
        names: former_zones
        for names, device_id in senders_of(transaction, senders).items()
        if (former_zones := _former_zones(transaction, device_id))
    }


def _former_zones(transaction: DatabaseTransaction, device_id: int) -> list[FormerZone]:
    columns = tables.DEVICES.c
    packed = transaction.execute(sa.select(columns.former_zones).where(columns.id == device_id)).scalar()
    return [] if packed is None else transaction.unpack(packed, list[FormerZone])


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
