"""Whether the files beside an accounting's proof say what the proof does, also where another version wrote them.

What this program would write is compared with what is there, value by value. A column or member that only one of the
two has is no contradiction: it is named, as not compared. One that is missing from some lines, and stands in others of
the kind, was taken out. Of lines that only a newer program can read (`unread`, their digests in hexadecimal) nothing
but number and digest is compared.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Set
from typing import Any, Final

import msgspec

from consilium.formats import csv_reader, csv_writer
from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.errors import Refused

NAMING: Final = ("number", "digest")
"""The columns by which a row is that of a line: no table is without them."""


def compare_csv(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """The columns that were not compared. Raises Refused `accounting.broken` where the files contradict each other."""
    wanted, found = _table(expected), _table(raw)
    head, given = (rows[0] if rows else [] for rows in (wanted, found))
    if len({*given}) != len(given) or not {*NAMING} <= {*given}:
        raise Refused("accounting.broken", "its columns are not those of an accounting")
    if len(wanted) != len(found) or any(len(row) != len(given) for row in found):
        raise Refused("accounting.broken", f"{len(found) - 1} rows, not {len(wanted) - 1}")
    for column in (one for one in head if one in given):
        here, there = head.index(column), given.index(column)
        for number, (row, other) in enumerate(zip(wanted, found, strict=True)):
            if row[here] != other[there] and (column in NAMING or unread.isdisjoint(row)):
                raise Refused("accounting.broken", f"row {number}: {column}")
    return sorted({*head} ^ {*given})


def compare_json(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """The same for the Bundle of AuditEvents, by the places of members."""
    try:
        refuse_repeated(raw, "the file")
        found = msgspec.json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Refused("accounting.broken", "it is no JSON") from None
    wanted = msgspec.json.decode(expected)
    if unread and isinstance(found, dict) and isinstance(found.get("entry"), list):
        found["entry"] = [one for one in found["entry"] if _id_of(one) not in unread]
    if not isinstance(found, dict) or _count(found) != _count(wanted):
        raise Refused("accounting.broken", f"{_count(found)} events, not {_count(wanted)}")
    told: Counter[tuple[str, str]] = Counter(_compared(wanted, found, ""))
    for (place, standing), _ in told.items():
        if standing == "missing" and (place, "both") in told:
            raise Refused("accounting.broken", f"{place} is missing from some events")
    return sorted({place.partition(":")[2] for place, standing in told if standing != "both"})


def _table(raw: bytes) -> list[list[str]]:
    try:
        # Releases differ in which cells they escape, so the comparison ignores the apostrophe.
        return [list(map(csv_writer.unescape_formula, row)) for row in csv_reader.read_exact(raw)]
    except ValueError:
        raise Refused("accounting.broken", "it is no table") from None


def _count(bundle: Any) -> int:
    entries = bundle.get("entry", []) if isinstance(bundle, dict) else []
    return len(entries) if isinstance(entries, list) else -1


def _compared(wanted: Any, found: Any, place: str) -> Iterator[tuple[str, str]]:
    """Each member's place, and where it stands: in `both`, `missing` from the file, or `more` than this program knows.
    Events of one kind have places of their own, before a colon."""
    wanted, found = _members(wanted), _members(found)
    if not isinstance(wanted, dict) or not isinstance(found, dict):
        if wanted != found or type(wanted) is not type(found):
            raise Refused("accounting.broken", f"{place.partition(':')[2]}: {str(found)[:80]!r}")
        return
    for name in {**wanted, **found}:
        below = f"{place}.{name}" if place else f":{name}"
        if place == ":entry":
            below = f"{_kind(wanted[name])}:entry"
        if name not in found:
            yield below, "missing"
        elif name not in wanted:
            yield below, "more"
        else:
            yield below, "both"
            yield from _compared(wanted[name], found[name], below)


def _id_of(entry: Any) -> object:
    resource = entry.get("resource") if isinstance(entry, dict) else None
    return resource.get("id") if isinstance(resource, dict) else None


def _kind(entry: dict[str, Any]) -> str:
    return str(entry["resource"]["type"]["code"])


def _members(value: Any) -> Any:
    """A list as members: details by their type, of which each has one; others by their place."""
    if not isinstance(value, list):
        return value
    types = [one.get("type") if isinstance(one, dict) and "valueString" in one else None for one in value]
    if all(isinstance(one, str) for one in types) and len({*types}) == len(types):
        return {str(one): value[number]["valueString"] for number, one in enumerate(types)}
    return {str(number): one for number, one in enumerate(value)}
