"""What the imported files say of two patients: that they are one, or two after all, or that records changed hands.

A message alone links, parts and moves nothing. The clerk learns which accounts it is about, and the command that does
it, for whoever knows the persons to decide.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from consilium.appkit.cli.output import Report
from consilium.cli.context.nodes import Target
from consilium.ingest.matching.journal import JOURNAL_FILE, IntakeJournal
from consilium.ingest.matching.merge_assertions import SAID, accounts, command, told
from consilium.ingest.readers.input_files import Delivery

SHOWN_MAX: Final = 20


def tell(
    report: Report, node: Target, named: str, patients: Path | None, delivery: Delivery
) -> dict[str, list[Any]]:
    """Tell the claims of all files, with the accounts that they are about. `named` is the node as the user wrote it,
    `patients` the folder of wallets. Returns them by file, in JSON."""
    found: dict[str, list[Any]] = {}
    journal = IntakeJournal((node.config.folder if node.config is not None else Path()) / JOURNAL_FILE)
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
                report.note(f"{outcome.path}: {claim.place} {SAID[claim.says]}. {told(claim, sides, typed)}")
    if shown > SHOWN_MAX:
        report.note(f"{shown - SHOWN_MAX} more messages are about two patients: --json lists them.")
    return found
