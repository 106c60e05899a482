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

KEY_COLUMNS: Final = ("number", "digest")
"""The columns that identify an access log entry. Every table must have them."""


def compare_csv(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """Compare an exported CSV with the expected one and return the columns not compared.

    Raises Refused `accounting.broken` on a mismatch.
    """
    expected_rows, actual_rows = _table(expected), _table(raw)
    expected_header, actual_header = (rows[0] if rows else [] for rows in (expected_rows, actual_rows))
    if len({*actual_header}) != len(actual_header) or not {*KEY_COLUMNS} <= {*actual_header}:
        raise Refused(
            "accounting.broken", "the file does not have the columns of an accounting of disclosures"
        )
    if len(expected_rows) != len(actual_rows) or any(len(row) != len(actual_header) for row in actual_rows):
        raise Refused(
            "accounting.broken",
            f"expected {len(expected_rows) - 1} rows of {len(actual_header)} columns; "
            f"the file has {len(actual_rows) - 1} rows",
        )
    for column in (column_name for column_name in expected_header if column_name in actual_header):
        expected_index, actual_index = expected_header.index(column), actual_header.index(column)
        for row_number, (expected_row, actual_row) in enumerate(zip(expected_rows, actual_rows, strict=True)):
            if expected_row[expected_index] != actual_row[actual_index] and (
                column in KEY_COLUMNS or unread.isdisjoint(expected_row)
            ):
                raise Refused("accounting.broken", f"row {row_number}: {column} differs from the proof")
    return sorted({*expected_header} ^ {*actual_header})


def compare_json(expected: bytes, raw: bytes, unread: Set[str] = frozenset()) -> list[str]:
    """Compare an exported Bundle of AuditEvents like `compare_csv`, and return the field paths not compared."""
    try:
        refuse_repeated(raw, "the file")
        actual_bundle = msgspec.json.decode(raw)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("accounting.broken", "the file is not valid JSON") from None
    expected_bundle = msgspec.json.decode(expected)
    if unread and isinstance(actual_bundle, dict) and isinstance(actual_bundle.get("entry"), list):
        actual_bundle["entry"] = [entry for entry in actual_bundle["entry"] if _id_of(entry) not in unread]
    if not isinstance(actual_bundle, dict) or _entry_count(actual_bundle) != _entry_count(expected_bundle):
        raise Refused(
            "accounting.broken",
            f"the file has {_entry_count(actual_bundle)} events, not {_entry_count(expected_bundle)}",
        )
    presence_counts: Counter[tuple[str, str]] = Counter(_compare_fields(expected_bundle, actual_bundle, ""))
    for (path, presence), _ in presence_counts.items():
        if presence == "missing" and (path, "both") in presence_counts:
            raise Refused("accounting.broken", f"{path} is missing from some events")
    return sorted({path.partition(":")[2] for path, presence in presence_counts if presence != "both"})


def _table(raw: bytes) -> list[list[str]]:
    try:
        # Releases differ in which cells they escape, so the comparison ignores the apostrophe.
        return [list(map(csv_writer.unescape_formula, row)) for row in csv_reader.read_exact(raw)]
    except ValueError:
        raise Refused("accounting.broken", "the file is not valid CSV") from None


def _entry_count(bundle: Any) -> int:
    entries = bundle.get("entry", []) if isinstance(bundle, dict) else []
    return len(entries) if isinstance(entries, list) else -1


def _compare_fields(expected: Any, actual: Any, path: str) -> Iterator[tuple[str, str]]:
    """Yield each field's path and whether it is in `both`, `missing` from the file, or unknown to this release
    (`more`).

    Paths are prefixed with the event kind and a colon.
    """
    expected, actual = _members(expected), _members(actual)
    if not isinstance(expected, dict) or not isinstance(actual, dict):
        if expected != actual or type(expected) is not type(actual):
            raise Refused("accounting.broken", f"{path.partition(':')[2]}: {str(actual)[:80]!r}")
        return
    for name in {**expected, **actual}:
        child_path = f"{path}.{name}" if path else f":{name}"
        if path == ":entry":
            child_path = f"{_event_kind(expected[name])}:entry"
        if name not in actual:
            yield child_path, "missing"
        elif name not in expected:
            yield child_path, "more"
        else:
            yield child_path, "both"
            yield from _compare_fields(expected[name], actual[name], child_path)


def _id_of(entry: Any) -> object:
    resource = entry.get("resource") if isinstance(entry, dict) else None
    return resource.get("id") if isinstance(resource, dict) else None


def _event_kind(entry: dict[str, Any]) -> str:
    return str(entry["resource"]["type"]["code"])


def _members(value: Any) -> Any:
    """Convert a list to a mapping: audit details keyed by their unique type, other items by index."""
    if not isinstance(value, list):
        return value
    types = [
        element.get("type") if isinstance(element, dict) and "valueString" in element else None
        for element in value
    ]
    if all(isinstance(detail_type, str) for detail_type in types) and len({*types}) == len(types):
        return {str(detail_type): value[index]["valueString"] for index, detail_type in enumerate(types)}
    return {str(index): element for index, element in enumerate(value)}
