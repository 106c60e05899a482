"""Put what `records import` accepts and does not record into the review queue.

A rejected import has accepted nothing, so it holds nothing.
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
    """Collects one import's problems. Create it before any patient is matched. It blocks on the database."""

    def __init__(
        self,
        report: Report,
        database: Database,
        delivery: InputFiles,
        paths: Sequence[Path],
        same: Mapping[str, str],
    ) -> None:
        self.held = ImportFindings(ReviewQueue(database), delivery, paths, same)
        self._report = report
        self._delivery = delivery
        self._conflicts: list[tuple[Part, Refused]] = []
        # These copies keep the problems of reading apart from the parts that are left out later.
        self._outcomes = [
            replace(one, left_out=_copy(one.left_out))
            for one in delivery.outcomes
            if one.refusal is None or import_report.is_faulty(one, paths)
        ]

    def leave_out(self, part: Part, refusal: Refused) -> None:
        """Report a part that is skipped, and note it for review unless it was imported before."""
        import_report.leave_out(self._report, self._delivery, part, refusal)
        if kind_of(refusal.code) == IDENTITY_CONFLICT:
            self._conflicts.append((part, refusal))

    def hold(self) -> None:
        """Hold the problems, and tell the user. Raises Refused `review.full` or `database.*`."""
        self.held.hold(self._outcomes, self._conflicts)
        for path, numbers in self.held.numbers.items():
            self._report.note(f"{path}: items in the review queue: {', '.join(map(str, numbers))}.")


def _copy(problems: Problems) -> Problems:
    copy = Problems()
    copy.join(problems)
    return copy
