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
"""The longest time that a fill is taken to last."""


def last_fill(limits: Limits, note: Note, portion_days: int) -> tuple[int, int]:
    """Return the times of the last fill and of its refill, or zeros if either is unknown.

    `portion_days` is the number of days after which a whole portion may be refilled.
    """
    fills: list[Entry] = []
    for entry in note.entries:
        fills = fills[:-1] if entry.act == "reverse" else [*fills, entry]
    if not fills or not portion_days:
        return 0, 0
    days = min(float(portion_days * fills[-1].amount / limits.portion), DAYS_MAX)
    return fills[-1].time_ms, fills[-1].time_ms + int(days * DAY_MS)


def patient_key(seen: Seen) -> str:
    """Return the words of the patient's name in a fixed order."""
    return " ".join(sorted(re.findall(r"\w+", seen.patient.casefold())))


def warnings(seen: Seen, others: Iterable[Seen]) -> tuple[str, ...]:
    """Return a warning for each of the patient's other prescriptions that still supplies the same medication."""
    time_ms = seen.seen_ms if seen.is_open else seen.filled_ms
    return tuple(
        f"Possible early refill: this patient received {other.medicine} on another prescription on "
        f"{_day(other.filled_ms)}, and no refill is due before {_day(other.refill_ms)}."
        for other in others
        if other.filled_ms <= time_ms < other.refill_ms and _is_same_therapy(seen, other)
    )


def _is_same_therapy(one: Seen, other: Seen) -> bool:
    if patient_key(one) != patient_key(other) or (one.born and other.born and one.born != other.born):
        return False
    codes = [set(map(terminology.Code.parse, each.products)) for each in (one, other)]
    return bool(
        codes[0] & codes[1]
        or drug_names.substances(one.medicine) & drug_names.substances(other.medicine)
        or drug_names.agree(one.medicine, other.medicine)
    )


def _day(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date().isoformat()
