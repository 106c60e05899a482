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
    counted: Counted,
    earlier: Iterable[Mapping[bytes, Mapping[str, Value]]],
) -> Counted:
    """Return the answer without those means.

    Args:
        design: The table's columns and questions.
        rows: The data of the patients who were counted.
        counted: The answer for them.
        earlier: For each earlier answer, the values that it used for these patients, by column name.
    """
    cells, sums = list(counted.cells), list(counted.sums)
    places = [sum(len(one.cells) for one in design.questions[:number]) for number in range(len(sums))]
    audited: dict[frozenset[bytes], Counted] = {}
    for before in earlier:
        for number, question in enumerate(design.questions):
            if sums[number] is None or question.column is None:
                continue
            for changed in _changed_groups(design, rows, before, question.column):
                key = frozenset(one.patient for one in changed)
                if key not in audited:
                    audited[key] = await engine.exact(design, columns(design, changed))
                if audited[key].cells[places[number]].count is None:
                    cells[places[number]], sums[number] = Cell(None, CHANGED, about=len(changed)), None
    return msgspec.structs.replace(counted, cells=cells, sums=sums)


def _changed_groups(
    design: Design, rows: Sequence[Row], before: Mapping[bytes, Mapping[str, Value]], column: int
) -> Iterator[list[Row]]:
    """Yield the patients who differ in the mean's column, and those who differ in any column.

    A change in another column can move a patient into or out of the mean's group.
    """
    if not before:
        return
    for places in ([column], range(len(design.columns))):
        names = {design.columns[place].name: place for place in places}
        changed = [
            one
            for one in rows
            if (old := before.get(one.patient)) is None
            or any(name in old and old[name] != one.values[place] for name, place in names.items())
        ]
        if changed:
            yield changed
