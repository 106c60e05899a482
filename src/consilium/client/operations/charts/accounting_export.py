"""Export an accounting of disclosures as CSV.

The CSV derives only from the access log entries, so a holder of the proof (`disclosures.Accounting.to_json`) can
regenerate and compare it. `gateway.protocols.consent.audit_events` provides the FHIR export.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from consilium.client.operations.charts.disclosures import Accounting, Entry
from consilium.contracts.access.accounting import (
    Consulted,
    Content,
    Decided,
    Line,
    Opened,
    Released,
    compartments_of,
)
from consilium.contracts.access.emergency import EMERGENCY_PURPOSE
from consilium.formats import csv_writer

SUMMARY: Final = "emergency summary"
"""The category shown for offline emergency access, which needs no quorum."""
RECEIPTS_FOLDER: Final = "receipts"
COLUMNS: Final = (
    "number",
    "kind",
    "time",
    "person",
    "second",
    "institution",
    "application",
    "automated",
    "purpose",
    "category",
    "compartment",
    "records",
    "verdict",
    "basis",
    "ground",
    "released_by",
    "released_at",
    "released_records",
    "request",
    "request_operation",
    "verdict_index",
    "transaction",
    "operation",
    "digest",
    "receipt",
)
"""The CSV columns. An entry that is withheld, or that only a newer release can read (`unknown`), has only number, kind
and digest.
"""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

Names = Mapping[bytes, str]
"""Display names for identities, supplied by the exporter."""
NO_NAMES: Final[Names] = {}


def receipt_file(transaction: bytes) -> str:
    """Return the relative path of a transaction's receipt within an export.

    Args:
        transaction: The transaction's id.

    Returns:
        A path in RECEIPTS_FOLDER.
    """
    return f"{RECEIPTS_FOLDER}/{transaction.hex()}.receipt"


def instant(time_ms: int) -> str:
    """Format a block time as a FHIR instant in UTC.

    Args:
        time_ms: The time, in milliseconds since 1970.

    Returns:
        Text such as `2026-01-31T09:30:00.000Z`.
    """
    moment = _EPOCH + timedelta(milliseconds=time_ms)
    return moment.isoformat(timespec="milliseconds").removesuffix("+00:00") + "Z"


def to_csv(found: Accounting, names: Names = NO_NAMES) -> bytes:
    """Return the accounting as CSV (RFC 4180, UTF-8), one row per entry, oldest first.

    A decision's row includes later releases.

    Args:
        found: The accounting from `disclosures.consult`.
        names: Display names for the identities in it.

    Returns:
        The file's content, with a header row.
    """
    return csv_writer.write([COLUMNS, *(map(row.get, COLUMNS) for row in rows(found, names))])


def rows(found: Accounting, names: Names = NO_NAMES) -> list[dict[str, object]]:
    """Return the CSV rows as JSON-compatible dictionaries, omitting columns that do not apply.

    Args:
        found: The accounting from `disclosures.consult`.
        names: Display names for the identities in it.

    Returns:
        One dictionary for each entry, oldest first.
    """
    releases_by_verdict = _releases(found.lines)
    return [_row(entry, found, releases_by_verdict, names) for entry in found.entries]


def _releases(log_entries: Sequence[Line]) -> dict[tuple[bytes, int, int], dict[bytes, Released]]:
    """Return the latest release entry per verdict and custodian. A custodian's record count only increases."""
    releases_by_verdict: dict[tuple[bytes, int, int], dict[bytes, Released]] = {}
    for log_entry in log_entries:
        content = log_entry.content
        if isinstance(content, Released):
            verdict_key = (content.request, content.request_operation, content.verdict)
            releases_by_verdict.setdefault(verdict_key, {})[content.custodian] = content
    return releases_by_verdict


def _row(
    entry: Entry,
    accounting: Accounting,
    releases_by_verdict: Mapping[tuple[bytes, int, int], Mapping[bytes, Released]],
    names: Names,
) -> dict[str, object]:
    log_entry = entry.line
    row: dict[str, object] = {"number": entry.number, "digest": entry.digest.hex()}
    if log_entry is None:
        return {**row, "kind": "withheld" if entry.unread is None else "unknown"}
    content = log_entry.content
    row |= {
        "kind": _entry_kind(content),
        "time": instant(log_entry.time_ms),
        "person": _name(content.opener if isinstance(content, Opened) else content.reader, names),
        "institution": _name(content.institution, names),
        "category": category_of(log_entry, accounting),
        "transaction": log_entry.transaction.hex(),
        "operation": log_entry.operation,
        "receipt": receipt_file(log_entry.transaction),
    }
    match content:
        case Decided():
            verdict_key = (log_entry.transaction, log_entry.operation, content.verdict)
            latest_releases = releases_by_verdict.get(verdict_key, {}).values()
            row |= {
                "application": _name(content.application, names),
                "automated": "automated" if content.automated else "by hand",
                "purpose": content.purpose,
                "compartment": _hex(content.compartment),
                "records": "all" if content.records is None else content.records,
                "verdict": "allow" if content.allow else "deny",
                "basis": content.basis,
                "ground": _hex(content.ground),
                "released_by": "; ".join(_name(release.custodian, names) for release in latest_releases),
                "released_at": "; ".join(instant(release.released_ms) for release in latest_releases),
                "released_records": "; ".join(str(release.records) for release in latest_releases),
                "verdict_index": content.verdict,
            }
        case Released():
            row |= {
                "compartment": content.compartment.hex(),
                "released_by": _name(content.custodian, names),
                "released_at": instant(content.released_ms),
                "released_records": content.records,
                "request": content.request.hex(),
                "request_operation": content.request_operation,
                "verdict_index": content.verdict,
            }
        case Opened():
            row |= {
                "purpose": EMERGENCY_PURPOSE,
                "category": SUMMARY,
                "automated": "by hand",
                "verdict": "none",
                "basis": content.reason,
                "ground": content.glass.hex(),
                "released_by": _name(content.institution, names),
                "released_at": instant(content.opened_ms),
                "second": _name(content.second, names),
            }
        case Consulted():
            row |= {
                "verdict": "allow" if content.allow else "deny",
                "basis": content.basis,
                "ground": _hex(content.credential),
            }
    return row


def _entry_kind(content: Content) -> str:
    return type(content).__name__.lower()


def category_of(line: Line, found: Accounting) -> str:
    """Return the names of the sensitivity categories that an access log entry concerns.

    Args:
        line: The access log entry.
        found: The accounting that contains it.

    Returns:
        The names, separated by "; ", with `unknown` for an unidentified compartment.
    """
    return "; ".join(found.categories.get(compartment, "unknown") for compartment in compartments_of(line))


def _name(identity: bytes | None, names: Names) -> str:
    return "" if identity is None else names.get(identity, identity.hex())


def _hex(identifier: bytes | None) -> str:
    return "" if identifier is None else identifier.hex()
