"""Withhold an exact mean if subtracting an earlier answer from it would reveal a few patients' values.

The audit of counts misses this, because a value can change while no count does. The patients who have joined or
changed since an earlier answer are therefore audited as a table of their own. A mean is released only if its count
would be released for them too.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from consilium.applications.questions.formats import engine
from consilium.applications.questions.formats.counting_process import Cell, Counted
from consilium.applications.questions.model.design import Design
from consilium.applications.questions.model.rows import Row, Value, columns

CHANGED: Final = "too few patients' values have changed since an earlier answer"


async def without_revealing_means(
    design: Design,
    rows: Sequence[Row],
    answer: Counted,
    earlier_answers: Iterable[Mapping[bytes, Mapping[str, Value]]],
) -> Counted:
    """Return the answer without the means that would reveal the values of a few changed patients.

    Args:
        design: The table's columns and questions.
        rows: The data of the patients who were counted.
        answer: The answer for them.
        earlier_answers: For each earlier answer, the values that it used for these patients, by column name.
    """
    cells, sums = list(answer.cells), list(answer.sums)
    first_cell_indexes = [
        sum(len(question.cells) for question in design.questions[:question_index])
        for question_index in range(len(sums))
    ]
    audits_by_patients: dict[frozenset[bytes], Counted] = {}
    for earlier_values in earlier_answers:
        for question_index, question in enumerate(design.questions):
            if sums[question_index] is None or question.column is None:
                continue
            for changed_rows in _changed_groups(design, rows, earlier_values, question.column):
                changed_patients = frozenset(row.patient for row in changed_rows)
                if changed_patients not in audits_by_patients:
                    audits_by_patients[changed_patients] = await engine.exact(
                        design, columns(design, changed_rows)
                    )
                if (
                    audits_by_patients[changed_patients].cells[first_cell_indexes[question_index]].count
                    is None
                ):
                    cells[first_cell_indexes[question_index]], sums[question_index] = (
                        Cell(None, CHANGED, about=len(changed_rows)),
                        None,
                    )
    return msgspec.structs.replace(answer, cells=cells, sums=sums)


def _changed_groups(
    design: Design,
    rows: Sequence[Row],
    earlier_values: Mapping[bytes, Mapping[str, Value]],
    mean_column_index: int,
) -> Iterator[list[Row]]:
    """Yield two groups of patients who are new or have changed since an earlier answer: those whose value changed in
    the averaged column, and those with a change in any column.

    A change in another column can move a patient into or out of the group whose mean is computed.
    """
    if not earlier_values:
        return
    for column_indexes in ([mean_column_index], range(len(design.columns))):
        indexes_by_name = {design.columns[index].name: index for index in column_indexes}
        changed_rows = [
            row
            for row in rows
            if (old_values := earlier_values.get(row.patient)) is None
            or any(
                name in old_values and old_values[name] != row.values[index]
                for name, index in indexes_by_name.items()
            )
        ]
        if changed_rows:
            yield changed_rows
