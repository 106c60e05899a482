"""Register devices, and find them by identifier or by a serial number that a user entered.

Names are encrypted, so each is indexed under the keyed hashes of the texts that may match it.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable
from functools import cache
from typing import TYPE_CHECKING, Final

from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.errors import UNKNOWN_DEVICE
from consilium.applications.devices.model.readings import Names
from consilium.applications.devices.model.serial_numbers import (
    folded,
    is_same,
    matches_suffix,
    printed,
    suffixes,
)

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

NEAR_MAX: Final = 5
"""The maximum number of similar serial numbers to suggest."""
NEAR_CHARS: Final = 3
"""The minimum length of a suffix match. Shorter ones occur by chance."""
NAMES_PER_QUERY: Final = 1_000


def devices_named(transaction: DatabaseTransaction, names: Iterable[str]) -> dict[str, int]:
    """Return the device of each name that is registered."""
    names_by_hash = {_hash(transaction, name): name for name in names}
    hashes = list(names_by_hash)
    devices_by_name: dict[str, int] = {}
    for start in range(0, len(hashes), NAMES_PER_QUERY):
        rows = transaction.execute(_select_names(), {"hashes": hashes[start : start + NAMES_PER_QUERY]})
        devices_by_name |= {names_by_hash[row.hash]: row.device for row in rows}
    return devices_by_name


@cache
def _select_names() -> sa.Executable:
    columns = tables.NAMES.c
    return sa.select(columns.hash, columns.device).where(
        columns.hash.in_(sa.bindparam("hashes", expanding=True))
    )


def device_of(transaction: DatabaseTransaction, names: Names) -> int | None:
    """Return the id of the device with any of these names, or None."""
    devices_by_name = devices_named(transaction, names)
    return devices_by_name[min(devices_by_name)] if devices_by_name else None


def new_device(transaction: DatabaseTransaction, names: Names) -> int:
    """Register a new device under all its identifiers and return its id."""
    device_id: int = (transaction.execute(sa.select(sa.func.max(tables.DEVICES.c.id))).scalar() or 0) + 1
    row = {"id": device_id, "name": transaction.pack(None, names[0]), "moved_ms": 0, "is_noted": False}
    transaction.insert(tables.DEVICES, row)
    add_names(transaction, device_id, names)
    return device_id


def add_names(transaction: DatabaseTransaction, device_id: int, names: Iterable[str]) -> None:
    """Register names of a device, none of which is registered yet."""
    lookup, rows, terms = transaction.database.lookup, [], []
    for name in dict.fromkeys(names):
        name_hash, serial = _hash(transaction, name), folded(printed(name))
        rows.append({"hash": name_hash, "device": device_id, "name": transaction.pack(None, name)})
        hashes = [lookup("devices.suffix", text) for text in {serial, *suffixes(name)}]
        hashes.append(lookup("devices.ending", serial[-NEAR_CHARS:]))
        terms += [{"term": term, "hash": name_hash} for term in hashes]
    transaction.insert(tables.NAMES, rows)
    transaction.insert(tables.SEARCH_TERMS, terms)


def recognise(transaction: DatabaseTransaction, names: Names, pending_device_ids: Container[int]) -> int:
    """Return the id of the device that transmits with these identifiers, and register the device if it is new.

    If a user registered a device by typing its serial number, it is matched on its first transmission. The devices in
    `pending_device_ids` have sent data that is not stored yet.
    """
    known_device_id = device_of(transaction, names)
    if known_device_id is not None:
        return known_device_id
    assigned_device_id = _assigned_by_serial(transaction, names, pending_device_ids)
    if assigned_device_id is None:
        return new_device(transaction, names)
    add_names(transaction, assigned_device_id, names)
    return assigned_device_id


def senders_of(transaction: DatabaseTransaction, senders: Collection[Names]) -> dict[Names, int]:
    """Map each sender's identifiers to the id of its registered device, if it has one. Unlike `recognise`, this
    function registers nothing.
    """
    devices_by_name = devices_named(transaction, {name for names in senders for name in names})
    devices_by_sender = {}
    for names in senders:
        registered_name = min(devices_by_name.keys() & names, default=None)
        device_id = (
            _assigned_by_serial(transaction, names, ())
            if registered_name is None
            else devices_by_name[registered_name]
        )
        if device_id is not None:
            devices_by_sender[names] = device_id
    return devices_by_sender


def _assigned_by_serial(
    transaction: DatabaseTransaction, names: Names, pending_devices: Container[int]
) -> int | None:
    """Return the device that a user registered manually with a serial number that occurs in one of these identifiers,
    or None.
    """
    for system, _, serial in (name.rpartition("|") for name in names):
        manual_device_id = device_of(transaction, (serial,)) if system else None
        if manual_device_id is not None and _is_manually_registered(transaction, manual_device_id):
            return manual_device_id
    silent_devices = (_without_data(transaction, printed(name)) for name in names)
    return next(
        (
            device_id
            for device_id in silent_devices
            if device_id is not None and device_id not in pending_devices
        ),
        None,
    )


def find_device(transaction: DatabaseTransaction, search_text: str) -> int | None:
    """Find a device by identifier, by serial number in any spelling, or by whole words at the end of an identifier.

    Return None if there is no match. Raises `devices.unknown_device` if there are several.
    """
    exact_match = device_of(transaction, (search_text,))
    if exact_match is not None or not folded(search_text):
        return exact_match
    candidates = _search(transaction, "devices.suffix", folded(search_text))
    for is_match in (is_same, matches_suffix):
        names_by_device = {device_id: name for name, device_id in candidates if is_match(name, search_text)}
        if len(names_by_device) > 1:
            name_list = ", ".join(sorted(names_by_device.values())[:NEAR_MAX])
            raise UNKNOWN_DEVICE(f"{search_text[:100]}: several devices match: {name_list}")
        if names_by_device:
            return next(iter(names_by_device))
    return None


def require_device(transaction: DatabaseTransaction, search_text: str) -> int:
    """Find a device like `find_device`, but also raise `devices.unknown_device` if there is no match."""
    device_id = find_device(transaction, search_text)
    if device_id is None:
        similar_names = similar_serials(transaction, search_text)
        hint = f"; similar devices: {', '.join(similar_names)}" if similar_names else ""
        raise UNKNOWN_DEVICE(f"{search_text[:100]}: it has sent nothing and is not assigned{hint}")
    return device_id


def similar_serials(transaction: DatabaseTransaction, text: str) -> list[str]:
    """Return other devices' serial numbers that end with the typed text, or that the typed text ends with."""
    query, matches = folded(text), set()
    for name, _ in _search(transaction, "devices.ending", query[-NEAR_CHARS:]):
        serial = folded(printed(name))
        is_part = serial.endswith(query) or query.endswith(serial)
        if is_part and serial != query and min(len(serial), len(query)) >= NEAR_CHARS:
            matches.add(printed(name))
    return sorted(matches)[:NEAR_MAX]


def label_of(transaction: DatabaseTransaction, device_id: int) -> str:
    """Return a device's printed serial number."""
    columns = tables.DEVICES.c
    name = transaction.execute(sa.select(columns.name).where(columns.id == device_id)).scalar_one()
    return printed(transaction.unpack(name, str))


def names_of(transaction: DatabaseTransaction, device_id: int) -> Names:
    """Return all identifiers of a device."""
    columns = tables.NAMES.c
    packed_names = transaction.execute(sa.select(columns.name).where(columns.device == device_id)).scalars()
    return tuple(sorted(transaction.unpack(name, str) for name in packed_names))


def _hash(transaction: DatabaseTransaction, name: str) -> bytes:
    return transaction.database.lookup("devices.name", name)


def _search(transaction: DatabaseTransaction, purpose: str, text: str) -> list[tuple[str, int]]:
    """Return the device identifiers that are indexed under a search text, each with its device's id, sorted by
    identifier.
    """
    names, terms = tables.NAMES.c, tables.SEARCH_TERMS.c
    query = sa.select(names.name, names.device).where(
        terms.term == transaction.database.lookup(purpose, text), names.hash == terms.hash
    )
    return sorted((transaction.unpack(row.name, str), row.device) for row in transaction.execute(query))


def _is_manually_registered(transaction: DatabaseTransaction, device_id: int) -> bool:
    return not any("|" in name for name in names_of(transaction, device_id))


def _without_data(transaction: DatabaseTransaction, serial: str) -> int | None:
    """Return the only device that was registered by this typed serial number and has never sent data."""
    candidates = _search(transaction, "devices.suffix", folded(serial)) if folded(serial) else []
    matching_devices = {
        device_id for name, device_id in candidates if "|" not in name and is_same(name, serial)
    }
    if not matching_devices:
        return None
    columns = tables.DEVICES.c
    silent_devices = (
        transaction.execute(
            sa.select(columns.id).where(columns.id.in_(matching_devices), columns.heard_ms.is_(None))
        )
        .scalars()
        .all()
    )
    manual_devices = [
        device_id for device_id in silent_devices if _is_manually_registered(transaction, device_id)
    ]
    return manual_devices[0] if len(manual_devices) == 1 else None
