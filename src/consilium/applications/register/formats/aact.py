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
IGNORED_COLUMNS: Final = (
    "id",
    "created_at",
    "updated_at",
    "start_date",
    "completion_date",
    "primary_completion_date",
)
"""The AACT columns that the reader ignores: row ids, row timestamps, and dates that AACT has padded from a month to a
full day.
"""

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
    tracked_tables = [strict.track(list(table)) for table in tables]
    for table in tracked_tables:
        if table and "overall_status" in table[0]:
            studies += table
            continue
        for row in table:
            outcome_list_name = KINDS.get(row["outcome_type"].lower())
            if outcome_list_name is None:
                raise BAD_FILE(f"{row['nct_id']}: {row['outcome_type']!r} is not one of {', '.join(KINDS)}")
            outcome = {"measure": row["measure"], "timeFrame": row.get("time_frame", "")}
            outcomes[row["nct_id"]][outcome_list_name].append(
                {**outcome, "description": row.get("description", "")}
            )
    if not studies:
        raise BAD_FILE("the table of studies is missing: pass `studies` together with `design_outcomes`")
    registrations = [
        partial.with_all_outcomes(_registration(row, outcomes[row["nct_id"]])) for row in studies
    ]
    for table in tracked_tables:
        for row in table:
            strict.report_unread(row, "", IGNORED_COLUMNS)
    return registrations


def _registration(row: Row, outcomes: Mapping[str, Any]) -> Registration:
    enrollment_text = row.get("enrollment", "")
    if enrollment_text and not enrollment_text.isdecimal():
        raise BAD_FILE(f"{row['nct_id']}: enrollment {enrollment_text[:40]!r} is not a number")
    phase = row.get("phase", "")
    registration_json = {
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
                "startDateStruct": _date_struct(row, "start"),
                "primaryCompletionDateStruct": _date_struct(row, "primary_completion"),
                "completionDateStruct": _date_struct(row, "completion"),
                "studyFirstSubmitDate": row.get("study_first_submitted_date"),
                "resultsFirstSubmitDate": row.get("results_first_submitted_date"),
                "lastUpdateSubmitDate": row.get("last_update_submitted_date"),
            },
            "designModule": {
                "studyType": code(row.get("study_type", "")),
                "phases": [code(phase_label) for phase_label in phase.split("/") if phase_label]
                if phase != "N/A"
                else ["NA"],
                "enrollmentInfo": {
                    "count": int(enrollment_text) if enrollment_text else None,
                    "type": code(row.get("enrollment_type", "")),
                },
            },
            "outcomesModule": dict(outcomes),
        },
        "derivedSection": {"miscInfoModule": {"versionHolder": row.get("processed_date")}},
        "hasResults": bool(row.get("results_first_submitted_date")),
    }
    return registration.build_registration(registration_json, f"{row['nct_id']}: ")


def _date_struct(row: Row, column_prefix: str) -> dict[str, str]:
    date_text = row.get(f"{column_prefix}_month_year") or row.get(f"{column_prefix}_date", "")
    return {"date": iso(date_text), "type": code(row.get(f"{column_prefix}_date_type", ""))}


# --- writing ----------------------------------------------------------------------------------------------------------


def to_tables(registrations: Sequence[Registration]) -> dict[str, bytes]:
    """Serialise registrations as both AACT tables, keyed by file name."""
    studies = [_study_row(trial_registration) for trial_registration in registrations]
    outcomes = [
        _outcome_row(trial_registration, outcome_type, outcome)
        for trial_registration in registrations
        for outcome_type, outcomes_of_kind in (
            ("primary", trial_registration.outcomes.primary_outcomes),
            ("secondary", trial_registration.outcomes.secondary_outcomes),
            ("other", trial_registration.outcomes.other_outcomes),
        )
        for outcome in outcomes_of_kind
    ]
    return {
        "studies.psv": _table(STUDY_COLUMNS, studies),
        "design_outcomes.psv": _table(OUTCOME_COLUMNS, outcomes),
    }


def _study_row(trial_registration: Registration) -> tuple[str, ...]:
    identification, status = (
        trial_registration.protocol_section.identification_module,
        trial_registration.status,
    )
    design = trial_registration.protocol_section.design_module
    start, completion = status.start_date_struct, status.primary_completion_date_struct
    enrollment = design.enrollment_info
    return (
        identification.nct_id,
        _text(design.study_type),
        status.study_first_submit_date,
        start.date,
        _date_type_label(start.type),
        registration.STATUSES.get(status.overall_status, ""),
        "" if enrollment.count is None else str(enrollment.count),
        _date_type_label(enrollment.type),
        completion.date,
        _date_type_label(completion.type),
        status.results_first_submit_date,
        status.last_update_submit_date,
        trial_registration.derived_section.misc_info_module.version_holder,
        identification.brief_title,
        identification.official_title,
        identification.acronym,
        "/".join(map(text, design.phases)),
        identification.organization.full_name,
        status.why_stopped,
    )


def _outcome_row(trial_registration: Registration, outcome_type: str, outcome: Outcome) -> tuple[str, ...]:
    identification = trial_registration.protocol_section.identification_module
    return identification.nct_id, outcome_type, outcome.measure, outcome.time_frame, outcome.description


def _text(registry_code: str) -> str:
    return text(registry_code) if registry_code else ""


def _date_type_label(date_type: str) -> str:
    return {"ACTUAL": "Actual", "ESTIMATED": "Anticipated"}.get(date_type, "")


def _table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> bytes:
    lines = ([" ".join(cell.split()) for cell in row] for row in rows)
    return csv_writer.write([columns, *lines], separator="|", newline="\n", escape=False)
