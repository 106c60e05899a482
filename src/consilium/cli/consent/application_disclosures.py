"""The part of a patient's accounting that lists what applications have disclosed."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

from rich.table import Table

from consilium.appkit.cli.output import Report, error_value, table
from consilium.appkit.cli.timestamps import when
from consilium.client.operations.charts import patient_data
from consilium.client.operations.charts.patient_data import Disclosed
from consilium.client.rpc.disclosure_log import ResearchUse
from consilium.client.session import Session
from consilium.ledger import codec
from consilium.ledger.errors import Refused

COLUMNS = ("time", "application", "reported by", "recipient", "purpose", "on the ledger")


async def collect(session: Session, report: Report) -> tuple[dict[str, Any], Table | None]:
    """Ask every member, and return the fields of the JSON result and a table. Report each member that fails."""
    collected = await patient_data.disclosures_of(session)
    errors = _reported(report, collected.errors)
    found = sorted(
        (one for some in collected.items.values() for one in some), key=lambda one: one.logged_ms or 0
    )
    value = {"disclosures": [_value(one) for one in found], "disclosures_errors": errors}
    return value, table(
        "Disclosures by applications", COLUMNS, [_row(one) for one in found]
    ) if found else None


async def collect_research(
    session: Session, report: Report, patient: bytes, consultation: bytes
) -> tuple[dict[str, Any], Table | None]:
    """Like `collect`, for an auditor or a representative, who sees only the research uses."""
    collected = await patient_data.research_uses_of(session, patient, consultation)
    report.note("Only the patient can see the disclosures of claims, prescriptions, alerts and trial data.")
    found = sorted(
        ((who.hex(), one) for who, some in collected.items.items() for one in some),
        key=lambda pair: pair[1].logged_ms or 0,
    )
    value = {
        "research_uses": [
            {"institution": who, "recipient": one.recipient, "logged_ms": one.logged_ms} for who, one in found
        ],
        "research_uses_errors": _reported(report, collected.errors),
    }
    rows = [(_time_of(one), who, one.recipient or "hidden") for who, one in found]
    return value, table(
        "Research uses (unproven)", ("time", "reported by", "recipient"), rows
    ) if rows else None


def _time_of(one: ResearchUse) -> str:
    if one.logged_ms is None:
        return "unknown"
    day = datetime.fromtimestamp(one.logged_ms / 1000, UTC).date()
    return day.isoformat() if one.recipient is None else when(one.logged_ms)


def _reported(report: Report, errors: Mapping[bytes, Refused]) -> dict[str, Any]:
    for institution, refusal in errors.items():
        report.note(f"the disclosures of institution {institution.hex()} are missing: {refusal.words}")
    return {who.hex(): error_value(refusal.code, refusal.detail) for who, refusal in errors.items()}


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
