"""`consilium records import --check`: preview each record's sensitivity category, the rules used, and unknown codes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli.output import Report, table
from consilium.cli.context.nodes import Target
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import NAMES
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.survey import Survey
from consilium.ingest.intake import ValidatedFile
from consilium.ingest.intake_classifier import ImportClassifier
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import says_who

ROWS_MAX: Final = 20
"""The maximum number of unknown codes or code systems in a table, which lists the most frequent first. JSON output has
all of them.
"""


def report_classification(
    report: Report, node: Target, institution: Wallet, journal: IntakeJournal, files: Sequence[ValidatedFile]
) -> None:
    """Classify validated files as an import would, and print the result. Nothing is encrypted or submitted."""
    survey = asyncio.run(survey_of(report, node, institution, journal, files))
    report.result(value_of(survey, len(files)), lambda console: show(survey, console))


async def survey_of(
    report: Report, node: Target, institution: Wallet, journal: IntakeJournal, files: Sequence[ValidatedFile]
) -> Survey:
    """Assign a sensitivity category to the records of all files, and return the classification statistics."""
    config = node.config
    systems = () if config is None else config.intake.record_number_systems
    survey = Survey()
    async with node.connect() as (rpc, genesis):
        classifier = ImportClassifier(Session(rpc, genesis, institution), journal, table_of(config))
        with report.progress("classifying") as update_bar:
            for count, file in enumerate(files, 1):
                patient = await asyncio.to_thread(_patient_key, file, journal, systems)
                prepared = await classifier.prepare(file.bundle, patient)
                classifier.remember(file.bundle, patient, prepared)
                resources = [json.loads(entry.raw) for entry in file.bundle.entries]
                survey.add(resources, prepared.classified, classifier.table)
                update_bar(count, len(files))
    return survey


def _patient_key(file: ValidatedFile, journal: IntakeJournal, systems: Sequence[str]) -> bytes:
    """Return the account that matches the file's medical record number, or a temporary key if there is none yet."""
    entry = file.bundle.patient
    keys = says_who(json.loads(entry.raw), entry.full_url, systems).keys
    matching_accounts = {match.identity for key in keys for match in journal.known_by(key)}
    return (
        matching_accounts.pop()
        if len(matching_accounts) == 1
        else (keys[0].encode() if keys else file.sha256)
    )


def value_of(survey: Survey, file_count: int) -> dict[str, Any]:
    """Return the classification statistics as JSON."""
    return {
        "files": file_count,
        "records": survey.records,
        "classes": {
            name: {"records": survey.classes[name], "rules": dict(survey.rules[name].most_common())}
            for name in NAMES.values()
            if survey.classes[name]
        },
        "unknown_systems": [
            {"system": system, "count": count} for system, count in survey.systems.most_common()
        ],
        "unknown_codes": [
            {
                "system": unknown_code.system,
                "code": unknown_code.code,
                "has_name": unknown_code.named,
                "count": count,
            }
            for unknown_code, count in survey.codes.most_common()
        ],
        **({"unread_images": dict(survey.images.most_common())} if survey.images else {}),
    }


def show(survey: Survey, console: Console) -> None:
    """Print the classification statistics as tables."""
    rows = [
        (
            name,
            survey.classes[name],
            ", ".join(f"{rule} {count}" for rule, count in survey.rules[name].most_common()),
        )
        for name in NAMES.values()
        if survey.classes[name]
    ]
    console.print(
        table(f"{survey.records} records; nothing was imported", ("class", "records", "by rule"), rows)
    )
    for image_hash, count in survey.images.most_common(ROWS_MAX):
        console.print(f"records restricted by the image {image_hash}: {count}", soft_wrap=True)
    if survey.systems:
        system_rows = survey.systems.most_common(ROWS_MAX)
        console.print(table(f"unknown code systems: {len(survey.systems)}", ("system", "used"), system_rows))
    if survey.codes:
        code_rows = [
            (unknown_code.system, unknown_code.code, "its name" if unknown_code.named else "nothing", count)
            for unknown_code, count in survey.codes.most_common(ROWS_MAX)
        ]
        title = f"unknown codes: {len(survey.codes)}"
        console.print(table(title, ("system", "code", "classified by", "used"), code_rows))
