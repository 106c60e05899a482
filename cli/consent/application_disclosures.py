"""The part of a patient's accounting that lists what applications have disclosed."""

from __future__ import annotations

from typing import Any

from rich.table import Table

from consilium.appkit.cli.output import Report, error_value, table
from consilium.appkit.cli.timestamps import when
from consilium.client.operations.charts import patient_data
from consilium.client.operations.charts.patient_data import Disclosed
from consilium.client.session import Session
from consilium.ledger import codec

COLUMNS = ("time", "application", "reported by", "recipient", "purpose", "on the ledger")


async def collect(session: Session, report: Report) -> tuple[dict[str, Any], Table | None]:
    """Ask every member, and return the fields of the JSON result and a table. Report each member that fails."""
    collected = await patient_data.disclosures_of(session)
    errors = {}
    for institution, refusal in collected.errors.items():
        report.note(f"the disclosures of institution {institution.hex()} are missing: {refusal.words}")
        errors[institution.hex()] = error_value(refusal.code, refusal.detail)
    found = sorted(
        (one for some in collected.items.values() for one in some), key=lambda one: one.logged_ms or 0
    )
    value = {"disclosures": [_value(one) for one in found], "disclosures_errors": errors}
    return value, table(
        "Disclosures by applications", COLUMNS, [_row(one) for one in found]
    ) if found else None


def _value(one: Disclosed) -> dict[str, Any]:
    return {
        "institution": one.institution.hex(),
        "application": one.disclosure.application,
        "reference": one.disclosure.reference.hex(),
        "recipient": one.disclosure.recipient.hex(),
        "purpose": one.disclosure.purpose,
        "outcome": "disclosed",
        "logged_ms": one.logged_ms,
        "committed_ms": one.committed_ms,
        "proof": codec.encode(one.proof).hex(),
    }


def _row(one: Disclosed) -> tuple[str, ...]:
    disclosure = one.disclosure
    pending = "no" if one.logged_ms is None else "not yet"
    return (
        "unknown" if one.logged_ms is None else when(one.logged_ms),
        disclosure.application,
        one.institution.hex(),
        disclosure.recipient.hex(),
        disclosure.purpose,
        pending if one.committed_ms is None else when(one.committed_ms),
    )
