"""`consilium records import --check`: preview each record's sensitivity category, the rules used, and unknown codes."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Sequence
from typing import Any, Final

from rich.console import Console

from consilium.appkit.cli.output import Report, table
from consilium.appkit.cli.runner import complete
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
"""The most unknown codes and systems that a table shows, most frequent first. JSON output has all of them."""


def answer(
    report: Report, node: Target, institution: Wallet, journal: IntakeJournal, files: Sequence[ValidatedFile]
) -> None:
    """Classify validated files as an import would, and print the result. Nothing is encrypted or submitted."""
    survey = complete(survey_of(report, node, institution, journal, files))
    report.result(value_of(survey, len(files)), lambda console: show(survey, console))


async def survey_of(
    report: Report, node: Target, institution: Wallet, journal: IntakeJournal, files: Sequence[ValidatedFile]
) -> Survey:
    """Classify the records of all files and return the statistics."""
    config = node.config
    systems = () if config is None else config.intake.record_number_systems
    survey = Survey()
    async with node.connect() as (rpc, genesis):
        classing = ImportClassifier(Session(rpc, genesis, institution), journal, table_of(config))
        with report.progress("classifying") as bar:
            for count, file in enumerate(files, 1):
                patient = await asyncio.to_thread(_patient, file, journal, systems)
                prepared = await classing.prepare(file.bundle, patient)
                classing.remember(file.bundle, patient, prepared)
                resources = [json.loads(entry.raw) for entry in file.bundle.entries]
                survey.add(resources, prepared.classified, classing.table)
                bar(count, len(files))
    return survey


def _patient(file: ValidatedFile, journal: IntakeJournal, systems: Sequence[str]) -> bytes:
    """Return the account that matches the file's medical record number, or a temporary key if there is none yet."""
    entry = file.bundle.patient
    keys = says_who(json.loads(entry.raw), entry.full_url, systems).keys
    known = {one.identity for key in keys for one in journal.known_by(key)}
    return known.pop() if len(known) == 1 else (keys[0].encode() if keys else file.sha256)


def value_of(survey: Survey, files: int) -> dict[str, Any]:
    """Return the classification statistics as JSON."""
    return {
        "files": files,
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
            {"system": one.system, "code": one.code, "has_name": one.named, "count": count}
            for one, count in survey.codes.most_common()
        ],
    }


def show(survey: Survey, console: Console) -> None:
    """Print the classification statistics as tables."""
    rows = [
        (name, survey.classes[name], ", ".join(f"{rule} {n}" for rule, n in survey.rules[name].most_common()))
        for name in NAMES.values()
        if survey.classes[name]
    ]
    console.print(
        table(f"{survey.records} records; nothing was imported", ("class", "records", "by rule"), rows)
    )
    if survey.systems:
        found = survey.systems.most_common(ROWS_MAX)
        console.print(table(f"unknown code systems: {len(survey.systems)}", ("system", "used"), found))
    if survey.codes:
        codes = [
            (one.system, one.code, "its name" if one.named else "nothing", count)
            for one, count in survey.codes.most_common(ROWS_MAX)
        ]
        title = f"unknown codes: {len(survey.codes)}"
        console.print(table(title, ("system", "code", "classified by", "used"), codes))
