"""The interface between the aggregation protocol and the statistics that it computes.

Round 0 is the *screening*: the institutions add up the sizes of the groups that the later rounds would describe. Each
caps its counts at the study's `smallest`, so that a total shows only whether a group is too small. The later rounds
carry the actual sums.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, Protocol

import msgspec

from consilium.applications.questions.contract.version_2 import Reason
from consilium.applications.questions.model.design import Design, Group
from consilium.applications.questions.model.secure.values import Missing, Values

SCREENING_BYTES: Final = 2
SMALLEST_MAX: Final = 2_000
"""The upper limit of a study's minimum group size. Counts are capped at that size, and the sum over 16 institutions
must fit into SCREENING_BYTES.
"""
SUM_BYTES: Final = 32
GROUPS_MAX: Final = 64


class StopAggregation(Exception):
    """Raised when an aggregation must not continue.

    `positions` has the indexes of the variables, or of the institution, that caused it.
    """

    def __init__(self, reason: Reason, *positions: int) -> None:
        super().__init__(reason)
        self.reason: Final = reason
        self.positions: Final = list(positions)


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result that every institution reports to the ledger. It has either a model's numbers or `counts`."""

    missing: list[tuple[int | None, int | None]]
    persons: int | None = None
    estimates: list[float] = []
    standard_errors: list[float] = []
    deviance: float | None = None
    counts: list[int | None] = []


class Analysis(Protocol):
    """A model or a list of counts. All methods are pure."""

    @property
    def study(self) -> Design:
        """The study that defines the columns."""

    @property
    def groups(self) -> Sequence[Group]:
        """The groups of patients about which the analysis releases sums."""

    def includes(self, values: Values) -> bool:
        """Return whether a patient's row can be used."""

    def outcome(self, values: Values) -> bool | None:
        """Return a patient's binary outcome, or None if the analysis has none."""

    def missing(self, rows: Sequence[Values]) -> list[Missing]:
        """Count the missing values in the columns that the analysis uses."""

    def screening(self, rows: Sequence[Values]) -> list[int]:
        """Return an institution's patient counts for the privacy screening (round 0), before they are capped at the
        minimum group size.
        """

    def step(
        self, rows: Sequence[Values], missing: Sequence[Missing], totals: Sequence[Sequence[int]]
    ) -> list[int] | Result:
        """Return an institution's vector for the next round, or the result, given the totals of all earlier rounds.

        The result depends only on the totals. Raises StopAggregation.
        """


def missing_vector(missing: Sequence[Missing]) -> list[int]:
    """Flatten an institution's absent and out-of-range counts for each column into one vector."""
    return [
        count or 0
        for missing_column in missing
        for count in (missing_column.absent, missing_column.out_of_range)
    ]


def missing_totals(totals: Sequence[int], smallest: int) -> list[tuple[int | None, int | None]]:
    """Split the summed `missing_vector` into an (absent, out of range) pair per column. Small counts become None."""
    released_counts = [None if 0 < count < smallest else count for count in totals]
    return list(zip(released_counts[::2], released_counts[1::2], strict=True))
