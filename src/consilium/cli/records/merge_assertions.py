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
from consilium.ingest.matching.merge_assertions import SAID, accounts, command, describe_action
from consilium.ingest.readers.input_files import InputFiles

SHOWN_MAX: Final = 20


def report_assertions(
    report: Report,
    node: Target,
    journal: IntakeJournal,
    named: str,
    patients: Path | None,
    delivery: InputFiles,
) -> dict[str, list[Any]]:
    """Report each assertion with its accounts and suggested command, and return them as JSON by file.

    `named` is the `--node` value as typed, and `patients` is the folder of managed wallets.
    """
    found: dict[str, list[Any]] = {}
    systems = () if node.config is None else node.config.intake.record_number_systems
    shown = 0
    for outcome in delivery.outcomes:
        for claim in outcome.claims:
            sides = [accounts(journal, numbers, systems) for numbers in (claim.patient, claim.other)]
            typed = command(claim, sides, named, patients)
            found.setdefault(str(outcome.path), []).append(
                {
                    "place": claim.place,
                    "says": claim.says,
                    "accounts": [[one.hex() for one in side] for side in sides],
                    "command": typed,
                }
            )
            shown += 1
            if shown <= SHOWN_MAX:
                report.note(
                    f"{outcome.path}: {claim.place} {SAID[claim.says]}. {describe_action(claim, sides, typed)}"
                )
    if shown > SHOWN_MAX:
        report.note(f"{shown - SHOWN_MAX} more messages concern two patients: --json lists them.")
    return found
