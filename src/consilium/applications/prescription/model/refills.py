"""Find an early refill across prescriptions, from the slips that one institution has saved."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from consilium.applications.prescription.model import drug_names
from consilium.applications.prescription.model.document import Entry, Limits, Note
from consilium.applications.prescription.model.last_seen import Seen
from consilium.contracts.api import DAY_MS
from consilium.formats import terminology

DAYS_MAX: Final = 3_660
"""The maximum number of days that a fill is assumed to last."""


def last_fill(limits: Limits, dispensing_note: Note, portion_days: int) -> tuple[int, int]:
    """Return the time of the last fill and the time at which its refill is due, or zeros if either is unknown.

    `portion_days` is the number of days after which a whole portion may be refilled.
    """
    fills: list[Entry] = []
    for entry in dispensing_note.entries:
        fills = fills[:-1] if entry.act == "reverse" else [*fills, entry]
    if not fills or not portion_days:
        return 0, 0
    days = min(float(portion_days * fills[-1].amount / limits.portion), DAYS_MAX)
    return fills[-1].time_ms, fills[-1].time_ms + int(days * DAY_MS)


def patient_key(summary: Seen) -> str:
    """Return a key for matching patients by name: the words of the name, in lower case and sorted."""
    return " ".join(sorted(re.findall(r"\w+", summary.patient.casefold())))


def warnings(summary: Seen, other_summaries: Iterable[Seen]) -> tuple[str, ...]:
    """Return a warning for each of the patient's other prescriptions that still supplies the same medication."""
    time_ms = summary.seen_ms if summary.is_open else summary.filled_ms
    return tuple(
        f"Possible early refill: this patient received {other_summary.medicine} on another prescription on "
        f"{_day(other_summary.filled_ms)}, and no refill is due before {_day(other_summary.refill_ms)}."
        for other_summary in other_summaries
        if other_summary.filled_ms <= time_ms < other_summary.refill_ms
        and _is_same_therapy(summary, other_summary)
    )


def _is_same_therapy(first_summary: Seen, second_summary: Seen) -> bool:
    if patient_key(first_summary) != patient_key(second_summary) or (
        first_summary.born and second_summary.born and first_summary.born != second_summary.born
    ):
        return False
    codes = [
        set(map(terminology.Code.parse, summary.products)) for summary in (first_summary, second_summary)
    ]
    return bool(
        codes[0] & codes[1]
        or drug_names.substances(first_summary.medicine) & drug_names.substances(second_summary.medicine)
        or drug_names.agree(first_summary.medicine, second_summary.medicine)
    )


def _day(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()
