"""The part of a patient's accounting that lists what applications have disclosed."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec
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
    """Fetch the patient's disclosures from every member, and return the JSON fields and a table.

    Report each member that fails.
    """
    responses = await patient_data.disclosures_of(session)
    errors = _report_errors(report, responses.errors)
    disclosures = sorted(
        (disclosure for member_disclosures in responses.items.values() for disclosure in member_disclosures),
        key=lambda disclosure: disclosure.logged_ms or 0,
    )
    json_fields = {
        "disclosures": [_value(disclosure) for disclosure in disclosures],
        "disclosures_errors": errors,
        **await _staff_reads(session),
    }
    return json_fields, table(
        "Disclosures by applications", COLUMNS, [_row(disclosure) for disclosure in disclosures]
    ) if disclosures else None


async def _staff_reads(session: Session) -> dict[str, Any]:
    """Return the JSON fields for the reads that the members' staff made in the chart and in applications."""
    responses = await patient_data.staff_reads_of(session)
    return {
        "staff_reads": [
            {"institution": institution.hex(), **msgspec.to_builtins(read)}
            for institution, reads in responses.items.items()
            for read in reads
        ],
        "staff_reads_errors": {
            institution.hex(): error_value(refusal.code, refusal.detail)
            for institution, refusal in responses.errors.items()
        },
    }


async def collect_research(
    session: Session, report: Report, patient: bytes, consultation_id: bytes
) -> tuple[dict[str, Any], Table | None]:
    """Fetch a patient's research uses, which are the only disclosures that an auditor or a representative may see."""
    responses = await patient_data.research_uses_of(session, patient, consultation_id)
    report.note("Only the patient can see the disclosures of claims, prescriptions, alerts and trial data.")
    research_uses = sorted(
        (
            (institution.hex(), use)
            for institution, member_uses in responses.items.items()
            for use in member_uses
        ),
        key=lambda pair: pair[1].logged_ms or 0,
    )
    json_fields = {
        "research_uses": [
            {"institution": institution, "recipient": use.recipient, "logged_ms": use.logged_ms}
            for institution, use in research_uses
        ],
        "research_uses_errors": _report_errors(report, responses.errors),
    }
    rows = [(_time_of(use), institution, use.recipient or "hidden") for institution, use in research_uses]
    return json_fields, table(
        "Research uses (unproven)", ("time", "reported by", "recipient"), rows
    ) if rows else None


def _time_of(use: ResearchUse) -> str:
    if use.logged_ms is None:
        return "unknown"
    day = datetime.fromtimestamp(use.logged_ms / 1000, UTC).date()
    return day.isoformat() if use.recipient is None else when(use.logged_ms)


def _report_errors(report: Report, errors: Mapping[bytes, Refused]) -> dict[str, Any]:
    for institution, refusal in errors.items():
        report.note(f"the disclosures of institution {institution.hex()} are missing: {refusal.words}")
    return {member.hex(): error_value(refusal.code, refusal.detail) for member, refusal in errors.items()}


def _value(logged_disclosure: Disclosed) -> dict[str, Any]:
    return {
        "institution": logged_disclosure.institution.hex(),
        "application": logged_disclosure.disclosure.application,
        "reference": logged_disclosure.disclosure.reference.hex(),
        "recipient": logged_disclosure.disclosure.recipient.hex(),
        "purpose": logged_disclosure.disclosure.purpose,
        "outcome": "disclosed",
        "logged_ms": logged_disclosure.logged_ms,
        "committed_ms": logged_disclosure.committed_ms,
        "proof": codec.encode(logged_disclosure.proof).hex(),
    }


def _row(logged_disclosure: Disclosed) -> tuple[str, ...]:
    disclosure = logged_disclosure.disclosure
    uncommitted_text = "no" if logged_disclosure.logged_ms is None else "not yet"
    return (
        "unknown" if logged_disclosure.logged_ms is None else when(logged_disclosure.logged_ms),
        disclosure.application,
        logged_disclosure.institution.hex(),
        disclosure.recipient.hex(),
        disclosure.purpose,
        uncommitted_text if logged_disclosure.committed_ms is None else when(logged_disclosure.committed_ms),
    )
