"""Read the CSV file that ClinicalTrials.gov offers for search results, whose rows are partial registrations.

A cell separates its items with `|`. An outcome's measure, description and time frame are joined with commas, which
they may also contain, so the reader keeps them as one text.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats.aact import ROWS_MAX
from consilium.applications.register.formats.registry_codes import code
from consilium.applications.register.model import partial, registration
from consilium.applications.register.model.dates import iso
from consilium.applications.register.model.registration import Registration
from consilium.formats import csv_reader, strict

NUMBER: Final = "NCT Number"
HEAD_BYTES: Final = 8_192
IGNORED_COLUMNS: Final = ("rank", "url", "study_url")
OUTCOMES: Final = {
    "primary_outcome_measures": "primaryOutcomes",
    "secondary_outcome_measures": "secondaryOutcomes",
    "other_outcome_measures": "otherOutcomes",
}


def is_download(raw: bytes) -> bool:
    """Return whether a UTF-8 file is a table with the download's number column."""
    return raw.lstrip()[:1] not in (b"{", b"[", b"<") and NUMBER.lower().encode() in raw[:HEAD_BYTES].lower()


def read(raw: bytes) -> list[Registration]:
    """Return one partial registration for each row. Raises `register.bad_file` or `register.bad_member`."""
    try:
        records = csv_reader.read_table(raw, [NUMBER], rows_max=ROWS_MAX).records()
    except ValueError as error:
        raise BAD_FILE(str(error)) from None
    if not records:
        raise BAD_FILE("there are no rows below the header")
    registrations = []
    for line_number, record in records:
        with strict.reading(record, "", IGNORED_COLUMNS) as row:
            registrations.append(_registration(row, f"line {line_number}: "))
    return registrations


def _registration(row: Mapping[str, str], location: str) -> Registration:
    def text(*columns: str) -> str:
        return next(filter(None, (row.get(column, "") for column in columns)), "")

    def items(column: str) -> list[str]:
        return [cell_item.strip() for cell_item in text(column).split("|") if cell_item.strip()]

    def dated(column: str) -> dict[str, str]:
        return {"date": iso(text(column))}

    enrollment_text = text("enrollment")
    if enrollment_text and not (enrollment_text.isdecimal() and len(enrollment_text) < 10):
        raise BAD_FILE(f"{location}Enrollment {enrollment_text[:40]!r} is not a number")
    outcomes = {
        name: [{"measure": measure} for measure in items(column)] for column, name in OUTCOMES.items()
    }
    if any(outcomes.values()):
        strict.note(
            "The CSV file joins each outcome with its time frame. The JSON download keeps them apart."
        )
    protocol: dict[str, Any] = {
        "identificationModule": {
            "nctId": text("nct_number"),
            "briefTitle": text("study_title", "title"),
            "acronym": text("acronym"),
        },
        "statusModule": {
            "overallStatus": text("study_status", "status"),
            "startDateStruct": dated("start_date"),
            "primaryCompletionDateStruct": dated("primary_completion_date"),
            "completionDateStruct": dated("completion_date"),
            "studyFirstPostDateStruct": dated("first_posted"),
            "resultsFirstPostDateStruct": dated("results_first_posted"),
            "lastUpdatePostDateStruct": dated("last_update_posted"),
        },
        "sponsorCollaboratorsModule": {
            "leadSponsor": {"name": text("sponsor"), "class": code(text("funder_type"))}
        },
        "descriptionModule": {"briefSummary": text("brief_summary")},
        "conditionsModule": {"conditions": items("conditions")},
        "designModule": {
            "studyType": code(text("study_type")),
            "phases": [code(phase_label) for phase_label in items("phases")],
            "enrollmentInfo": {"count": int(enrollment_text) if enrollment_text else None},
        },
        "armsInterventionsModule": {
            "interventions": [
                _intervention(intervention_text) for intervention_text in items("interventions")
            ]
        },
        "outcomesModule": outcomes,
        "eligibilityModule": {"sex": code(text("sex", "gender"))},
    }
    has_results = code(text("study_results")) in ("YES", "HAS_RESULTS")
    trial_registration = registration.build_registration(
        {"protocolSection": protocol, "hasResults": has_results}, location
    )
    if not trial_registration.is_on_record:
        raise BAD_FILE(f"{location}{NUMBER} {text('nct_number')[:40]!r} is not a number such as NCT04523987")
    return partial.mark_partial(trial_registration)


def _intervention(intervention_text: str) -> dict[str, str]:
    """Parse an intervention such as `DRUG: Aspirin`."""
    intervention_type, separator, name = intervention_text.partition(": ")
    return {"type": code(intervention_type), "name": name} if separator else {"name": intervention_text}
