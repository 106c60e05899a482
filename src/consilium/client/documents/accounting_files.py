"""Check that the CSV and JSON files of an exported accounting of disclosures agree with its proof.

The files may come from another release, so they are compared value by value with what this release would write. A
column or field that only one side has is reported as not compared. A field that is missing from only some events of
a kind counts as tampering. For entries that only a newer release can read (`unread`, as hexadecimal digests), only
number and digest are compared.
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
"""The columns that identify an access log entry. Every table must have them."""


def compare_csv(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """Compare an exported CSV with the expected one and return the columns not compared.

    Raises Refused `accounting.broken` on a mismatch.
    """
    wanted, found = _table(expected), _table(raw)
    head, given = (rows[0] if rows else [] for rows in (wanted, found))
    if len({*given}) != len(given) or not {*NAMING} <= {*given}:
        raise Refused(
            "accounting.broken", "the file does not have the columns of an accounting of disclosures"
        )
    if len(wanted) != len(found) or any(len(row) != len(given) for row in found):
        raise Refused(
            "accounting.broken",
            f"expected {len(wanted) - 1} rows of {len(given)} columns; the file has {len(found) - 1} rows",
        )
    for column in (one for one in head if one in given):
        here, there = head.index(column), given.index(column)
        for number, (row, other) in enumerate(zip(wanted, found, strict=True)):
            if row[here] != other[there] and (column in NAMING or unread.isdisjoint(row)):
                raise Refused("accounting.broken", f"row {number}: {column} differs from the proof")
    return sorted({*head} ^ {*given})


def compare_json(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """Compare an exported Bundle of AuditEvents like `compare_csv`, and return the field paths not compared."""
    try:
        refuse_repeated(raw, "the file")
        found = msgspec.json.decode(raw)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        raise Refused("accounting.broken", "the file is not valid JSON") from None
    wanted = msgspec.json.decode(expected)
    if unread and isinstance(found, dict) and isinstance(found.get("entry"), list):
        found["entry"] = [one for one in found["entry"] if _id_of(one) not in unread]
    if not isinstance(found, dict) or _count(found) != _count(wanted):
        raise Refused("accounting.broken", f"the file has {_count(found)} events, not {_count(wanted)}")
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
        raise Refused("accounting.broken", "the file is not valid CSV") from None


def _count(bundle: Any) -> int:
    entries = bundle.get("entry", []) if isinstance(bundle, dict) else []
    return len(entries) if isinstance(entries, list) else -1


def _compared(wanted: Any, found: Any, place: str) -> Iterator[tuple[str, str]]:
    """Yield each field's path and whether it is in `both`, `missing` from the file, or unknown to this release
    (`more`).

    Paths are prefixed with the event kind and a colon.
    """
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
    """Convert a list to a mapping: audit details keyed by their unique type, other items by index."""
    if not isinstance(value, list):
        return value
    types = [one.get("type") if isinstance(one, dict) and "valueString" in one else None for one in value]
    if all(isinstance(one, str) for one in types) and len({*types}) == len(types):
        return {str(one): value[number]["valueString"] for number, one in enumerate(types)}
    return {str(number): one for number, one in enumerate(value)}
