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
class EarlierRows:
    """The patient rows that an institution used in an earlier aggregation. `erased` counts the further patients whose
    rows have been erased since.
    """

    rows: Mapping[bytes, UsedRow]
    erased: int
    is_same_kind: bool


def vector(
    analysis: Analysis, rows: Mapping[bytes, UsedRow], history: Sequence[EarlierRows | None]
) -> list[int]:
    """Return an institution's counts for the privacy screening (round 0 of an aggregation), each capped at the study's
    minimum group size.

    `history` has the rows of each earlier aggregation, or None for one that released nothing.
    """
    counts = [len(rows), int(bool(rows))]
    for earlier_rows in history:
        counts += (
            [0] * _words_per_aggregation(analysis)
            if earlier_rows is None
            else _count_changes(analysis, rows, earlier_rows)
        )
    counts += analysis.screening([row.values for row in rows.values()])
    return [min(count, analysis.study.smallest) for count in counts]


def check(analysis: Analysis, summed_counts: Sequence[int], earlier_count: int) -> Sequence[int]:
    """Check the summed counts of round 0, and raise StopAggregation if a result could expose a patient or site.

    Return the remaining counts, which the analysis checks itself.
    """
    min_group_size, words_per_aggregation = analysis.study.smallest, _words_per_aggregation(analysis)
    patient_count, site_count = summed_counts[:_HEADER_WORDS]
    if patient_count < min_group_size:
        raise StopAggregation("too_few_patients")
    if site_count < SITES_MIN:
        raise StopAggregation("too_few_sites")
    # A participant can subtract its own sums. It adds at most `smallest` to `persons`, so the others have the rest.
    if patient_count < 2 * min_group_size:
        raise StopAggregation("too_few_patients")
    end = _HEADER_WORDS + earlier_count * words_per_aggregation
    for start in range(_HEADER_WORDS, end, words_per_aggregation):
        changed_sites, replaced_sites, *group_counts = summed_counts[start : start + words_per_aggregation]
        if replaced_sites and changed_sites < SITES_MIN:
            raise StopAggregation("other_sites")
        if any(0 < count < min_group_size for count in group_counts):
            raise StopAggregation("too_similar")
    return summed_counts[end:]


def _words_per_aggregation(analysis: Analysis) -> int:
    return _CHANGE_WORDS + 2 * len(analysis.groups)


def _count_changes(analysis: Analysis, rows: Mapping[bytes, UsedRow], earlier: EarlierRows) -> list[int]:
    """Count the patients who changed since an earlier aggregation: in total, and inside and outside each group.

    The result also counts the patients whose binary outcome is the same in both aggregations, and those whose outcome
    differs.
    """
    earlier_rows = earlier.rows
    changed_rows = [row for patient, row in earlier_rows.items() if patient not in rows]
    outcome_matches = []
    for patient, row in rows.items():
        old_row = earlier_rows.get(patient)
        if old_row is None or any(
            old_row.values.get(name, value) != value for name, value in row.values.items()
        ):
            changed_rows.append(row)
        elif old_row.outcome is not None and row.outcome is not None:
            outcome_matches.append(old_row.outcome == row.outcome)
    changed_count = len(changed_rows) + earlier.erased
    # If most of one institution's rows come or go, the difference is as revealing as leaving the institution out.
    is_replaced = 2 * changed_count > max(len(rows), len(earlier_rows) + earlier.erased)
    moved_count = len(rows.keys() ^ earlier_rows.keys()) + earlier.erased
    counts = [
        int(changed_count > 0),
        int(is_replaced),
        changed_count,
        moved_count,
        outcome_matches.count(True),
        outcome_matches.count(False),
    ]
    for group in analysis.groups:
        inside_count = sum(is_member(analysis.study, group, row.values) for row in changed_rows)
        counts += [inside_count, len(changed_rows) - inside_count] if earlier.is_same_kind else [0, 0]
    return counts
