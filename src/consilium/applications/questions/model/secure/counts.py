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
        if any(question.verb == "mean" for question in study.questions):
            raise BAD_QUESTIONS("a secure table answers no `mean`: fit a linear model without terms instead")
        # A column's number of missing values is released only if the audit admits the number of the others.
        self._column_indexes = sorted({condition.column for group in self.groups for condition in group})
        self._present_groups = {
            column_index: (Filter(column_index, column.values),)
            for column_index in self._column_indexes
            if (column := study.columns[column_index]).kind == "number"
            or (column.kind == "word" and column.values)
        }
        self._cells: list[Group] = [(), *self.groups, *self._present_groups.values()]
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
        return count_missing(self.study, [condition for group in self.groups for condition in group], rows)

    def screening(self, rows: Sequence[Values]) -> list[int]:
        atom_sizes = Counter(
            sum(
                is_member(self.study, group, row) << cell_index
                for cell_index, group in enumerate(self._cells)
            )
            for row in rows
        )
        return [atom_sizes[atom] for atom in self._atoms]

    def step(
        self, rows: Sequence[Values], missing: Sequence[Missing], totals: Sequence[Sequence[int]]
    ) -> list[int] | Result:
        safe_flags, group_count = self._audit_cells(totals[0]), len(self.groups)
        reported_columns = {
            column_index
            for column_index, is_safe in zip(self._present_groups, safe_flags[group_count:], strict=True)
            if is_safe
        }
        if len(totals) == 1:
            vector = [
                sum(is_member(self.study, group, row) for row in rows) if is_safe else 0
                for group, is_safe in zip(self.groups, safe_flags, strict=False)
            ]
            for column_index, missing_column in zip(self._column_indexes, missing, strict=True):
                vector += missing_vector([missing_column]) if column_index in reported_columns else [0, 0]
            return vector
        missing_by_column = zip(
            self._column_indexes, missing_totals(totals[1][group_count:], self.study.smallest), strict=True
        )
        return Result(
            [
                pair if column_index in reported_columns and None not in pair else (None, None)
                for column_index, pair in missing_by_column
            ],
            counts=[
                count if is_safe else None
                for count, is_safe in zip(totals[1][:group_count], safe_flags, strict=False)
            ],
        )

    def _audit_cells(self, atom_sizes: Sequence[int]) -> list[bool]:
        """Return whether each count may be released, except the first, which is the number of patients.

        That number counts as known, because a model or the access log may have revealed it.
        """
        occupied_atoms = {atom: size for atom, size in zip(self._atoms, atom_sizes, strict=True) if size}
        atoms = disclosure_audit.atoms_of(self._cells, self.study.columns, occupied_atoms)
        audit = disclosure_audit.Audit(atoms, self.study.smallest)
        audit.admit(0, is_known=True)
        return [audit.admit(cell_index) is None for cell_index in range(1, len(self._cells))]
