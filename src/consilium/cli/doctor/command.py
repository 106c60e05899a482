"""`consilium doctor`: diagnose problems with a node and suggest commands that fix them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from rich.console import Console

from consilium.appkit.cli.output import ExitStatus, Report, example, say
from consilium.appkit.cli.parameters import argument, option
from consilium.appkit.cli.runner import reported_lookup
from consilium.ledger import compiled
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from consilium.cli.doctor.finding import Finding

EPILOG = example("consilium doctor demo/node-0")
LETTERS_ADVICE = (
    "Recommended: turn on intake.screen_letters, because an ordinary consent does not cover this institution's "
    "letters. Tell your patients first (docs/guides/operators/letters.md)."
)


@reported_lookup
def doctor(
    report: Report,
    # An unreadable folder is reported as a finding.
    folder: Annotated[
        Path, argument("[NODE]", "The node's folder.", show_default="the current folder", readable=False)
    ] = Path(),
    is_pilot: Annotated[
        bool,
        option("--pilot", "Apply the requirements of the pilot preset, even if the member does not use it."),
    ] = False,
) -> None:
    """Diagnose problems with a node, running or stopped, and suggest fixes.

    It does not apply any fix itself. Exit status 0 means no problems, 1 means that problems were found, and 2 means
    that the folder is not a node's.
    """
    from consilium.cli.doctor import (
        confidentiality,
        critical_results,
        pilot,
        queue_capacity,
        scans,
        sharing,
        stored_values,
    )
    from consilium.cli.doctor.examination import examine
    from consilium.cli.doctor.examined import ExaminedNode

    node = ExaminedNode(folder, is_pilot=is_pilot)
    findings = examine(node)
    capacity = queue_capacity.estimate(node)
    warnings = [
        *confidentiality.warnings(node),
        *pilot.warnings(node),
        *stored_values.warnings(node),
        *sharing.warnings(node),
        *critical_results.warnings(node),
        *scans.warnings(node),
        *capacity.warnings,
    ]
    finding_values = [finding.value for finding in findings]
    json_output = {
        "folder": str(folder),
        "findings": finding_values,
        "warnings": warnings,
        "queue_hours": capacity.hours,
        "compiled": compiled.loops is not None,
    }
    report.result(json_output, partial(print_findings, findings))
    for warning in warnings:
        report.note(f"Warning: {warning}")
    for note in capacity.notes:
        report.note(note)
    report.note(compiled.describe())
    with suppress(Refused, OSError):  # A finding already reports a configuration that cannot be read.
        if not node.config.intake.screen_letters:
            report.note(LETTERS_ADVICE)
    if findings:
        raise typer.Exit(ExitStatus.REFUSED)


def print_findings(findings: Sequence[Finding], console: Console) -> None:
    """Print each finding with its cause and remedy. Commands are not wrapped, so that they can be copied."""
    for index, finding in enumerate(findings):
        if index:
            console.print()
        catalogue_entry = CATALOGUE[finding.code]
        say(console, "".join(filter(str.isprintable, f"{finding.code}: {finding.detail}")))
        say(console, f"  {catalogue_entry.cause}")
        if finding.command:
            console.print(f"  type: {finding.command}", markup=False, soft_wrap=True)
        else:
            say(console, f"  what to do: {catalogue_entry.remedy}")
    if not findings:
        console.print("nothing found")
