"""Read and write the pipe-separated `studies` and `design_outcomes` tables of AACT, a ClinicalTrials.gov database.

Columns are matched by name in any order, and unknown ones are reported. AACT pads a month to a full date, so the
original value (such as `start_month_year`) takes precedence.

Source: https://aact.ctti-clinicaltrials.org/schema.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats.registry_codes import code, text
from consilium.applications.register.model import partial, registration
from consilium.applications.register.model.dates import iso
from consilium.applications.register.model.registration import Outcome, Registration
from consilium.formats import csv_reader, csv_writer, strict

ROWS_MAX: Final = 100_000
STUDIES: Final = frozenset({"nct_id", "overall_status"})
OUTCOMES: Final = frozenset({"nct_id", "outcome_type", "measure"})
"""The columns that identify each table."""

STUDY_COLUMNS: Final = (
    *(
        "nct_id",
        "study_type",
        "study_first_submitted_date",
        "start_date",
        "start_date_type",
        "overall_status",
    ),
    *("enrollment", "enrollment_type", "primary_completion_date", "primary_completion_date_type"),
    *("results_first_submitted_date", "last_update_submitted_date", "processed_date"),
    *("brief_title", "official_title", "acronym", "phase", "source", "why_stopped"),
)
OUTCOME_COLUMNS: Final = ("nct_id", "outcome_type", "measure", "time_frame", "description")
KINDS: Final = {
    "primary": "primaryOutcomes",
    "secondary": "secondaryOutcomes",
    "other": "otherOutcomes",
    "post-hoc": "otherOutcomes",
}
HARMLESS: Final = (
    "id",
    "created_at",
    "updated_at",
    "start_date",
    "completion_date",
    "primary_completion_date",
)
"""AACT's own bookkeeping, and the padded dates that the original values replace."""

Row = Mapping[str, str]


def rows_of(raw: bytes) -> list[Row] | None:
    """Return a table's rows by column name, or None if AACT has no such table. Raises Refused `register.bad_file`."""
    if raw.lstrip()[:1] in (b"{", b"[", b"<") or b"nct" not in raw[: csv_reader.SAMPLE_CHARS].lower():
        return None
    try:
        table = csv_reader.read_table(raw, ["nct_id"], rows_max=ROWS_MAX)
        records = table.records()
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    names = set(map(csv_reader.column_key, table.names))
    if not names >= STUDIES and not names >= OUTCOMES:
        return None
    return [{name: " ".join(cell.split()) for name, cell in record.items()} for _, record in records]


def read(tables: Iterable[Sequence[Row]]) -> list[Registration]:
    """Return the registrations in the tables, in study order. Raises `register.bad_file` or `register.bad_member`."""
    studies: list[Row] = []
    outcomes: dict[str, dict[str, list[dict[str, str]]]] = defaultdict(lambda: defaultdict(list))
    tracked = [strict.track(list(table)) for table in tables]
    for table in tracked:
        if table and "overall_status" in table[0]:
            studies += table
            continue
        for row in table:
            kind = KINDS.get(row["outcome_type"].lower())
            if kind is None:
                raise BAD_FILE(f"{row['nct_id']}: {row['outcome_type']!r} is not one of {', '.join(KINDS)}")
            said = {"measure": row["measure"], "timeFrame": row.get("time_frame", "")}
            outcomes[row["nct_id"]][kind].append({**said, "description": row.get("description", "")})
    if not studies:
        raise BAD_FILE("the table of studies is missing: pass `studies` together with `design_outcomes`")
    found = [partial.with_all_outcomes(_registration(row, outcomes[row["nct_id"]])) for row in studies]
    for table in tracked:
        for row in table:
            strict.report_unread(row, "", HARMLESS)
    return found


def _registration(row: Row, outcomes: Mapping[str, Any]) -> Registration:
    enrolled = row.get("enrollment", "")
    if enrolled and not enrolled.isdecimal():
        raise BAD_FILE(f"{row['nct_id']}: enrollment {enrolled[:40]!r} is not a number")
    phase = row.get("phase", "")
    value = {
        "protocolSection": {
            "identificationModule": {
                "nctId": row["nct_id"],
                "briefTitle": row.get("brief_title"),
                "officialTitle": row.get("official_title"),
                "acronym": row.get("acronym"),
                "organization": {"fullName": row.get("source"), "class": code(row.get("source_class", ""))},
            },
            "statusModule": {
                "overallStatus": row["overall_status"],
                "whyStopped": row.get("why_stopped"),
                "startDateStruct": _dated(row, "start"),
                "primaryCompletionDateStruct": _dated(row, "primary_completion"),
                "completionDateStruct": _dated(row, "completion"),
                "studyFirstSubmitDate": row.get("study_first_submitted_date"),
                "resultsFirstSubmitDate": row.get("results_first_submitted_date"),
                "lastUpdateSubmitDate": row.get("last_update_submitted_date"),
            },
            "designModule": {
                "studyType": code(row.get("study_type", "")),
                "phases": [code(one) for one in phase.split("/") if one] if phase != "N/A" else ["NA"],
                "enrollmentInfo": {
                    "count": int(enrolled) if enrolled else None,
                    "type": code(row.get("enrollment_type", "")),
                },
            },
            "outcomesModule": dict(outcomes),
        },
        "derivedSection": {"miscInfoModule": {"versionHolder": row.get("processed_date")}},
        "hasResults": bool(row.get("results_first_submitted_date")),
    }
    return registration.build_registration(value, f"{row['nct_id']}: ")


def _dated(row: Row, name: str) -> dict[str, str]:
    said = row.get(f"{name}_month_year") or row.get(f"{name}_date", "")
    return {"date": iso(said), "type": code(row.get(f"{name}_date_type", ""))}


# --- writing ----------------------------------------------------------------------------------------------------------


def written(found: Sequence[Registration]) -> dict[str, bytes]:
    """Serialise registrations as both AACT tables, keyed by file name."""
    studies = [_study(one) for one in found]
    outcomes = [
        _outcome(one, kind, outcome)
        for one in found
        for kind, listed in (
            ("primary", one.outcomes.primary_outcomes),
            ("secondary", one.outcomes.secondary_outcomes),
            ("other", one.outcomes.other_outcomes),
        )
        for outcome in listed
    ]
    return {
        "studies.psv": _table(STUDY_COLUMNS, studies),
        "design_outcomes.psv": _table(OUTCOME_COLUMNS, outcomes),
    }


def _study(one: Registration) -> tuple[str, ...]:
    named, status = one.protocol_section.identification_module, one.status
    design = one.protocol_section.design_module
    start, completion = status.start_date_struct, status.primary_completion_date_struct
    enrolled = design.enrollment_info
    return (
        named.nct_id,
        _text(design.study_type),
        status.study_first_submit_date,
        start.date,
        _kind(start.type),
        registration.STATUSES.get(status.overall_status, ""),
        "" if enrolled.count is None else str(enrolled.count),
        _kind(enrolled.type),
        completion.date,
        _kind(completion.type),
        status.results_first_submit_date,
        status.last_update_submit_date,
        one.derived_section.misc_info_module.version_holder,
        named.brief_title,
        named.official_title,
        named.acronym,
        "/".join(map(text, design.phases)),
        named.organization.full_name,
        status.why_stopped,
    )


def _outcome(one: Registration, kind: str, outcome: Outcome) -> tuple[str, ...]:
    named = one.protocol_section.identification_module
    return named.nct_id, kind, outcome.measure, outcome.time_frame, outcome.description


def _text(said: str) -> str:
    return text(said) if said else ""


def _kind(said: str) -> str:
    return {"ACTUAL": "Actual", "ESTIMATED": "Anticipated"}.get(said, "")


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> bytes:
    lines = ([" ".join(cell.split()) for cell in row] for row in rows)
    return csv_writer.write([columns, *lines], separator="|", newline="\n", escape=False)
