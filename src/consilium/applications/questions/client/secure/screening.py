"""The checks of round 0 that apply to every analysis: enough patients and institutions, and no revealing difference.

The difference between two results describes the patients who are in only one of them, or whose values have changed.
Each institution counts those patients for every earlier aggregation of the same institutions, and the totals decide.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from consilium.applications.questions.contract.version_2 import SITES_MIN
from consilium.applications.questions.database.values import UsedRow
from consilium.applications.questions.model.secure.analysis import Analysis, StopAggregation
from consilium.applications.questions.model.secure.values import is_member

_HEADER_WORDS: Final = 2
_CHANGE_WORDS: Final = 6


@dataclass(frozen=True, slots=True)
class Earlier:
    """An institution's rows in an earlier aggregation. The rows of `erased` more patients no longer exist."""

    rows: Mapping[bytes, UsedRow]
    erased: int
    is_same_kind: bool


def vector(analysis: Analysis, rows: Mapping[bytes, UsedRow], history: Sequence[Earlier | None]) -> list[int]:
    """Return an institution's capped counts. `history` has None for an aggregation that released nothing."""
    counts = [len(rows), int(bool(rows))]
    for earlier in history:
        counts += [0] * _words(analysis) if earlier is None else _changes(analysis, rows, earlier)
    counts += analysis.screening([one.values for one in rows.values()])
    return [min(count, analysis.study.smallest) for count in counts]


def check(analysis: Analysis, total: Sequence[int], earlier_count: int) -> Sequence[int]:
    """Check the total of round 0, and return the part that the analysis checks itself. Raises StopAggregation."""
    smallest, words = analysis.study.smallest, _words(analysis)
    persons, sites = total[:_HEADER_WORDS]
    if persons < smallest:
        raise StopAggregation("too_few_patients")
    if sites < SITES_MIN:
        raise StopAggregation("too_few_sites")
    # A participant can subtract its own sums. It adds at most `smallest` to `persons`, so the others have the rest.
    if persons < 2 * smallest:
        raise StopAggregation("too_few_patients")
    end = _HEADER_WORDS + earlier_count * words
    for start in range(_HEADER_WORDS, end, words):
        changed_sites, replaced_sites, *groups = total[start : start + words]
        if replaced_sites and changed_sites < SITES_MIN:
            raise StopAggregation("other_sites")
        if any(0 < count < smallest for count in groups):
            raise StopAggregation("too_similar")
    return total[end:]


def _words(analysis: Analysis) -> int:
    return _CHANGE_WORDS + 2 * len(analysis.groups)


def _changes(analysis: Analysis, rows: Mapping[bytes, UsedRow], earlier: Earlier) -> list[int]:
    """Count the changed patients in all, and inside and outside each group, and compare the binary outcomes."""
    before = earlier.rows
    changed = [row for patient, row in before.items() if patient not in rows]
    outcomes = []
    for patient, row in rows.items():
        old = before.get(patient)
        if old is None or any(old.values.get(name, value) != value for name, value in row.values.items()):
            changed.append(row)
        elif old.outcome is not None and row.outcome is not None:
            outcomes.append(old.outcome == row.outcome)
    total = len(changed) + earlier.erased
    # If most of one institution's rows come or go, the difference is as revealing as leaving the institution out.
    is_replaced = 2 * total > max(len(rows), len(before) + earlier.erased)
    moved = len(rows.keys() ^ before.keys()) + earlier.erased
    counts = [int(total > 0), int(is_replaced), total, moved, outcomes.count(True), outcomes.count(False)]
    for group in analysis.groups:
        inside = sum(is_member(analysis.study, group, row.values) for row in changed)
        counts += [inside, len(changed) - inside] if earlier.is_same_kind else [0, 0]
    return counts
