"""Add content that `records import` accepts but cannot record in a chart to the review queue.

If the whole import is rejected, nothing is added to the queue.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from consilium.appkit.cli.output import Report
from consilium.cli.records import import_report
from consilium.database import Database
from consilium.ingest.readers.input_files import InputFiles, Part
from consilium.ingest.review.files import ImportFindings
from consilium.ingest.review.items import IDENTITY_CONFLICT, kind_of
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.problems import Problems
from consilium.ledger.errors import Refused


class ImportReview:
    """Collects the problems of one import for the review queue.

    Create it before any patient is matched. Its methods make blocking database calls.
    """

    def __init__(
        self,
        report: Report,
        database: Database,
        input_files: InputFiles,
        paths: Sequence[Path],
        patient_aliases: Mapping[str, str],
    ) -> None:
        self.findings = ImportFindings(ReviewQueue(database), input_files, paths, patient_aliases)
        self._report = report
        self._input_files = input_files
        self._conflicts: list[tuple[Part, Refused]] = []
        # These copies hold only the errors from reading the files, without parts that are skipped later.
        self._outcomes = [
            replace(outcome, left_out=_copy(outcome.left_out))
            for outcome in input_files.outcomes
            if outcome.refusal is None or import_report.is_faulty(outcome, paths)
        ]

    def leave_out(self, part: Part, refusal: Refused) -> None:
        """Report that one patient's part of an input file is skipped, and note it for the review queue unless it was
        imported before.
        """
        import_report.leave_out(self._report, self._input_files, part, refusal)
        if kind_of(refusal.code) == IDENTITY_CONFLICT:
            self._conflicts.append((part, refusal))

    def add_conflicts(self, conflicts: Sequence[tuple[Part, Refused]]) -> None:
        """Note parts whose patient is doubtful for the review queue. The caller reports them to the user."""
        self._conflicts += conflicts

    def hold(self) -> None:
        """Add the problems to the review queue, and tell the user the item numbers.

        Raises `Refused` (`review.full`, `database.*`).
        """
        self.findings.hold(self._outcomes, self._conflicts)
        for path, numbers in self.findings.numbers.items():
            self._report.note(f"{path}: items in the review queue: {', '.join(map(str, numbers))}.")


def _copy(problems: Problems) -> Problems:
    copy = Problems()
    copy.join(problems)
    return copy
