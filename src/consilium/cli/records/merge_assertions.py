"""Report the patient merge, unmerge and record move assertions in imported files.

A message never changes accounts automatically. The user is shown the accounts involved and the command that would
apply it, so that a person who knows the patients can decide.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from consilium.appkit.cli.output import Report
from consilium.cli.context.nodes import Target
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import (
    ASSERTION_DESCRIPTIONS,
    build_command,
    describe_action,
    find_accounts,
)
from consilium.ingest.readers.input_files import InputFiles

SHOWN_MAX: Final = 20


def report_assertions(
    report: Report,
    node: Target,
    journal: IntakeJournal,
    node_argument: str,
    wallets_folder: Path | None,
    input_files: InputFiles,
) -> dict[str, list[Any]]:
    """Report each assertion with its accounts and suggested command, and return them as JSON by file.

    `node_argument` is the `--node` value as typed, and `wallets_folder` is the folder of managed wallets.
    """
    assertions_by_file: dict[str, list[Any]] = {}
    systems = () if node.config is None else node.config.intake.record_number_systems
    assertion_count = 0
    for outcome in input_files.outcomes:
        for assertion in outcome.claims:
            sides = [
                find_accounts(journal, numbers, systems) for numbers in (assertion.patient, assertion.other)
            ]
            suggested_command = build_command(assertion, sides, node_argument, wallets_folder)
            assertions_by_file.setdefault(str(outcome.path), []).append(
                {
                    "place": assertion.place,
                    "says": assertion.says,
                    "accounts": [[account.hex() for account in side] for side in sides],
                    "command": suggested_command,
                }
            )
            assertion_count += 1
            if assertion_count <= SHOWN_MAX:
                report.note(
                    f"{outcome.path}: {assertion.place} {ASSERTION_DESCRIPTIONS[assertion.says]}. "
                    f"{describe_action(assertion, sides, suggested_command)}"
                )
    if assertion_count > SHOWN_MAX:
        report.note(f"{assertion_count - SHOWN_MAX} more messages concern two patients: --json lists them.")
    return assertions_by_file
