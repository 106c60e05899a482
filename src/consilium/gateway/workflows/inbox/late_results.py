"""Tell a critical result that arrives late from one that is part of a loaded history.

For example, a laboratory reports a potassium of 7.7 from eight days ago, and its writer gets an item. If the hospital
loads ten years of results, their critical values give no items, and one review item lists them. The methods here block.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from typing import Final

from consilium.client.operations.network.history import RecordLine
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import DatabaseTransaction, inbox
from consilium.database.inbox import OLD_RESULTS_PER_DAY_MAX
from consilium.formats.fhir.display import concept_text
from consilium.formats.fhir.values import codes
from consilium.gateway.shared.charts.chart import Entry
from consilium.ingest.matching.following_events import LATE_MS_MAX, is_history_load
from consilium.ingest.review.items import NO_ORIGINAL, OLD_RESULTS, Detail, Finding
from consilium.ingest.review.store import ReviewQueue

SMALL_BUNDLE_RECORDS_MAX: Final = 200
SUMMARY: Final = (
    "Results that are over 30 days old, and that may be critical, were recorded as history and are in no inbox. "
    "If you have not just loaded old records, have a clinician look at them."
)


class LateResults:
    """Judges the old results of one reading. `records` has each new record with its clinical time, or 0."""

    def __init__(self, records: Iterable[tuple[RecordLine, Entry, int]]) -> None:
        self._records: dict[bytes, tuple[RecordLine, Entry, int]] = {}
        self._newest_ms: dict[object, int] = defaultdict(int)
        times_by_bundle: dict[bytes, list[int]] = defaultdict(list)
        for line, entry, time_ms in records:
            self._records[line.record] = line, entry, time_ms
            if "valueQuantity" in entry.resource:
                test = _test_of(line, entry)
                self._newest_ms[test] = max(time_ms, self._newest_ms[test])
            if self.is_old(line.record):
                times_by_bundle[line.bundle].append(time_ms)
        self._history_bundles = {
            bundle for bundle, times in times_by_bundle.items() if is_history_load(times)
        }

    def is_old(self, record_id: bytes) -> bool:
        """Return whether a record was over 30 days old when it was recorded."""
        line, _, time_ms = self._records[record_id]
        return bool(time_ms) and time_ms < line.anchored_ms - LATE_MS_MAX

    def is_superseded(self, record_id: bytes) -> bool:
        """Return whether a newer measurement of the same test came with this one.

        Only a number supersedes. A second, sterile blood culture does not make the first one harmless.
        """
        line, entry, time_ms = self._records[record_id]
        return bool(time_ms) and time_ms < self._newest_ms[_test_of(line, entry)]

    def summarise_if_history(
        self, transaction: DatabaseTransaction, review: ReviewQueue, record_id: bytes, now_ms: int
    ) -> bool:
        """List a result in the review queue's summary and return True, unless it must open an item."""
        line, entry, time_ms = self._records[record_id]
        is_in_history = line.bundle in self._history_bundles
        if not self.is_old(record_id) and (time_ms or not is_in_history):
            return False
        is_alone = not is_in_history and line.count <= SMALL_BUNDLE_RECORDS_MAX
        if is_alone and inbox.count_old_result(transaction, now_ms // DAY_MS) <= OLD_RESULTS_PER_DAY_MAX:
            return False
        details = [Detail(f"{entry.type}/{entry.id}", "It is in no inbox.")]
        review.extend(
            Finding(b"old results", OLD_RESULTS, "inbox", "", NO_ORIGINAL, b"", "", SUMMARY, details)
        )
        return True


def _test_of(line: RecordLine, entry: Entry) -> object:
    test = entry.resource.get("code")
    return line.bundle, entry.type, frozenset(codes(test)) or concept_text(test) or line.record
