"""Count a study's listed groups across institutions, with the disclosure audit applied to the totals.

A count that is small at one institution can be released if the total is not. The screening adds up the sizes of the
audit's atoms, and round 1 adds up only the counts that the audit admits.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model import disclosure_audit
from consilium.applications.questions.model.design import Design, Filter, Group
from consilium.applications.questions.model.secure.analysis import (
    GROUPS_MAX,
    Result,
    missing_totals,
    missing_vector,
)
from consilium.applications.questions.model.secure.values import Missing, Values, count_missing, is_member


class Counts:
    """The `Analysis` of a study's questions. Raises `questions.bad_questions` if they do not suit a secure table."""

    def __init__(self, study: Design) -> None:
        self.study = study
        self.groups: Sequence[Group] = study.cells
        if not self.groups:
            raise BAD_QUESTIONS("the study lists no counts: provide a model")
        if any(one.verb == "mean" for one in study.questions):
            raise BAD_QUESTIONS("a secure table answers no `mean`: fit a linear model without terms instead")
        # A column's number of missing values is released only if the audit admits the number of the others.
        self._places = sorted({one.column for group in self.groups for one in group})
        self._present = {
            place: (Filter(place, column.values),)
            for place in self._places
            if (column := study.columns[place]).kind == "number" or (column.kind == "word" and column.values)
        }
        self._cells: list[Group] = [(), *self.groups, *self._present.values()]
        atoms = disclosure_audit.all_atoms(self._cells, study.columns)
        if atoms is None or len(self.groups) > GROUPS_MAX:
            raise BAD_QUESTIONS(
                f"a secure table answers at most {GROUPS_MAX} counts, whose conditions combine in at most "
                f"{disclosure_audit.ATOMS_MAX:,} ways"
            )
        self._atoms = sorted(atoms)

    def includes(self, values: Values) -> bool:
        return True

    def outcome(self, values: Values) -> bool | None:
        return None

    def missing(self, rows: Sequence[Values]) -> list[Missing]:
        return count_missing(self.study, [one for group in self.groups for one in group], rows)

    def screening(self, rows: Sequence[Values]) -> list[int]:
        sizes = Counter(
            sum(is_member(self.study, group, row) << cell for cell, group in enumerate(self._cells))
            for row in rows
        )
        return [sizes[atom] for atom in self._atoms]

    def step(
        self, rows: Sequence[Values], missing: Sequence[Missing], totals: Sequence[Sequence[int]]
    ) -> list[int] | Result:
        admitted, size = self._admitted(totals[0]), len(self.groups)
        reported = {place for place, is_safe in zip(self._present, admitted[size:], strict=True) if is_safe}
        if len(totals) == 1:
            vector = [
                sum(is_member(self.study, group, row) for row in rows) if is_safe else 0
                for group, is_safe in zip(self.groups, admitted, strict=False)
            ]
            for place, one in zip(self._places, missing, strict=True):
                vector += missing_vector([one]) if place in reported else [0, 0]
            return vector
        absences = zip(self._places, missing_totals(totals[1][size:], self.study.smallest), strict=True)
        return Result(
            [pair if place in reported and None not in pair else (None, None) for place, pair in absences],
            counts=[
                count if is_safe else None for count, is_safe in zip(totals[1][:size], admitted, strict=False)
            ],
        )

    def _admitted(self, sizes: Sequence[int]) -> list[bool]:
        """Audit all cells but the first, the number of patients, which a model or the access log may have revealed."""
        occupied = {atom: size for atom, size in zip(self._atoms, sizes, strict=True) if size}
        atoms = disclosure_audit.atoms_of(self._cells, self.study.columns, occupied)
        audit = disclosure_audit.Audit(atoms, self.study.smallest)
        audit.admit(0, is_known=True)
        return [audit.admit(cell) is None for cell in range(1, len(self._cells))]
