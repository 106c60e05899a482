"""Register devices, and find them by identifier or by a typed serial number.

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
    by_hash = {_hash(transaction, name): name for name in names}
    hashes = list(by_hash)
    found: dict[str, int] = {}
    for start in range(0, len(hashes), NAMES_PER_QUERY):
        rows = transaction.execute(_select_names(), {"hashes": hashes[start : start + NAMES_PER_QUERY]})
        found |= {by_hash[row.hash]: row.device for row in rows}
    return found


@cache
def _select_names() -> sa.Executable:
    c = tables.NAMES.c
    return sa.select(c.hash, c.device).where(c.hash.in_(sa.bindparam("hashes", expanding=True)))


def device_of(transaction: DatabaseTransaction, names: Names) -> int | None:
    """Return the id of the device with any of these names, or None."""
    found = devices_named(transaction, names)
    return found[min(found)] if found else None


def new_device(transaction: DatabaseTransaction, names: Names) -> int:
    """Register a new device under all its names and return its id."""
    number: int = (transaction.execute(sa.select(sa.func.max(tables.DEVICES.c.id))).scalar() or 0) + 1
    row = {"id": number, "name": transaction.pack(None, names[0]), "moved_ms": 0, "is_noted": False}
    transaction.insert(tables.DEVICES, row)
    add_names(transaction, number, names)
    return number


def add_names(transaction: DatabaseTransaction, device: int, names: Iterable[str]) -> None:
    """Register names of a device, none of which is registered yet."""
    lookup, rows, terms = transaction.database.lookup, [], []
    for name in dict.fromkeys(names):
        key, serial = _hash(transaction, name), folded(printed(name))
        rows.append({"hash": key, "device": device, "name": transaction.pack(None, name)})
        hashes = [lookup("devices.suffix", text) for text in {serial, *suffixes(name)}]
        hashes.append(lookup("devices.ending", serial[-NEAR_CHARS:]))
        terms += [{"term": term, "hash": key} for term in hashes]
    transaction.insert(tables.NAMES, rows)
    transaction.insert(tables.SEARCH_TERMS, terms)


def recognise(transaction: DatabaseTransaction, names: Names, sending: Container[int]) -> int:
    """Return the device that sends under these names, registering it if it is new.

    A device that was assigned by typed serial number is matched on its first transmission. The devices in `sending`
    have sent data that is not stored yet.
    """
    known = device_of(transaction, names)
    if known is not None:
        return known
    found = _assigned_by_serial(transaction, names, sending)
    if found is None:
        return new_device(transaction, names)
    add_names(transaction, found, names)
    return found


def senders_of(transaction: DatabaseTransaction, senders: Collection[Names]) -> dict[Names, int]:
    """Return the registered device of each sender that has one, as `recognise` would, but change nothing."""
    named = devices_named(transaction, {name for names in senders for name in names})
    found = {}
    for names in senders:
        known = min(named.keys() & names, default=None)
        device = _assigned_by_serial(transaction, names, ()) if known is None else named[known]
        if device is not None:
            found[names] = device
    return found


def _assigned_by_serial(
    transaction: DatabaseTransaction, names: Names, sending: Container[int]
) -> int | None:
    """Return the device that a user registered by typing the serial number in one of these names."""
    for system, _, value in (name.rpartition("|") for name in names):
        typed = device_of(transaction, (value,)) if system else None
        if typed is not None and _is_typed(transaction, typed):
            return typed
    silent = (_without_data(transaction, printed(name)) for name in names)
    return next((one for one in silent if one is not None and one not in sending), None)


def find_device(transaction: DatabaseTransaction, text: str) -> int | None:
    """Find a device by identifier, by serial number in any spelling, or by whole words at the end of an identifier.

    Return None if there is no match. Raises `devices.unknown_device` if there are several.
    """
    exact = device_of(transaction, (text,))
    if exact is not None or not folded(text):
        return exact
    candidates = _search(transaction, "devices.suffix", folded(text))
    for fits in (is_same, matches_suffix):
        found = {device: name for name, device in candidates if fits(name, text)}
        if len(found) > 1:
            listed = ", ".join(sorted(found.values())[:NEAR_MAX])
            raise UNKNOWN_DEVICE(f"{text[:100]}: several devices match: {listed}")
        if found:
            return next(iter(found))
    return None


def require_device(transaction: DatabaseTransaction, text: str) -> int:
    """Find a device like `find_device`, but also raise `devices.unknown_device` if there is no match."""
    found = find_device(transaction, text)
    if found is None:
        near = similar_serials(transaction, text)
        known = f"; similar devices: {', '.join(near)}" if near else ""
        raise UNKNOWN_DEVICE(f"{text[:100]}: it has sent nothing and is not assigned{known}")
    return found


def similar_serials(transaction: DatabaseTransaction, text: str) -> list[str]:
    """Return other devices' serial numbers that end with the typed text, or that the typed text ends with."""
    typed, found = folded(text), set()
    for name, _ in _search(transaction, "devices.ending", typed[-NEAR_CHARS:]):
        serial = folded(printed(name))
        is_part = serial.endswith(typed) or typed.endswith(serial)
        if is_part and serial != typed and min(len(serial), len(typed)) >= NEAR_CHARS:
            found.add(printed(name))
    return sorted(found)[:NEAR_MAX]


def label_of(transaction: DatabaseTransaction, device: int) -> str:
    """Return a device's printed serial number."""
    c = tables.DEVICES.c
    name = transaction.execute(sa.select(c.name).where(c.id == device)).scalar_one()
    return printed(transaction.unpack(name, str))


def names_of(transaction: DatabaseTransaction, device: int) -> Names:
    """Return all identifiers of a device."""
    c = tables.NAMES.c
    found = transaction.execute(sa.select(c.name).where(c.device == device)).scalars()
    return tuple(sorted(transaction.unpack(name, str) for name in found))


def _hash(transaction: DatabaseTransaction, name: str) -> bytes:
    return transaction.database.lookup("devices.name", name)


def _search(transaction: DatabaseTransaction, purpose: str, text: str) -> list[tuple[str, int]]:
    """Return the names that are indexed under a text, with their devices, in the order of the names."""
    names, terms = tables.NAMES.c, tables.SEARCH_TERMS.c
    query = sa.select(names.name, names.device).where(
        terms.term == transaction.database.lookup(purpose, text), names.hash == terms.hash
    )
    return sorted((transaction.unpack(row.name, str), row.device) for row in transaction.execute(query))


def _is_typed(transaction: DatabaseTransaction, device: int) -> bool:
    return not any("|" in name for name in names_of(transaction, device))


def _without_data(transaction: DatabaseTransaction, serial: str) -> int | None:
    """Return the only device that was registered by this typed serial number and has never sent data."""
    candidates = _search(transaction, "devices.suffix", folded(serial)) if folded(serial) else []
    same = {device for name, device in candidates if "|" not in name and is_same(name, serial)}
    if not same:
        return None
    c = tables.DEVICES.c
    silent = transaction.execute(sa.select(c.id).where(c.id.in_(same), c.heard_ms.is_(None))).scalars().all()
    found = [device for device in silent if _is_typed(transaction, device)]
    return found[0] if len(found) == 1 else None
