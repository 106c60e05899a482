"""Statistical disclosure control: find exact counts that reveal a small group, alone or in combination.

A non-zero count below `smallest` is withheld. So is a count from which such a small count could be derived: the
number of patients with breast cancer and the number of women among them together reveal the one man.

Everything that counts reveal is a linear combination of them. Patients are therefore partitioned into *atoms*, sets
of patients who are in exactly the same cells. Each count is a row over the atoms, and Gaussian elimination removes
the large atoms first. If the remaining row has coefficients of one sign and covers fewer than `smallest` patients,
the newest count is withheld.

Empty atoms are included. The requester does not know that they are empty, and so learns nothing from a subtraction
that happens to be exact. All functions here are pure.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import combinations
from typing import Final

from consilium.applications.questions.model.design import Column, Filter, Group
from consilium.applications.questions.model.matching import has_related_terms, terms_of

ATOMS_MAX: Final = 2_048
"""Above this number, empty atoms are ignored. That can only cause more counts to be withheld."""
TOGETHER_MAX: Final = 2
"""For a multi-valued column, how many of the queried values one patient is assumed to have at most."""

Number = int | Fraction
Row = dict[int, Number]


@dataclass(frozen=True, slots=True)
class Withheld:
    """Why a count is withheld: it reveals `about` this many patients, alone or `given` the cells at these indexes."""

    about: int
    given: tuple[int, ...] = ()


@dataclass(eq=False)
class Audit:
    """Decides incrementally which counts may be released.

    `atoms` maps each bitmask of cell indexes to the number of patients who are in exactly those cells.
    """

    atoms: Mapping[int, int]
    smallest: int
    _pivots: dict[int, tuple[Row, Row]] = field(default_factory=dict)
    _few: list[tuple[Row, Row]] = field(default_factory=list)

    def __post_init__(self) -> None:
        order = sorted(self.atoms, key=lambda atom: (-self.atoms[atom], atom))
        self._many = {atom for atom in order if self.atoms[atom] >= self.smallest}
        self._rank = {atom: place for place, atom in enumerate(order)}

    def count(self, cell: int) -> int:
        """Return the number of patients in a cell."""
        return sum(persons for atom, persons in self.atoms.items() if atom >> cell & 1)

    def admit(self, cell: int, *, is_known: bool = False) -> Withheld | None:
        """Admit a count given those already admitted, or return why it must be withheld.

        A count that `is_known` from an earlier answer constrains later counts even if it is withheld now.
        """
        count = self.count(cell)
        small = Withheld(count) if 0 < count < self.smallest else None
        if small and not is_known:
            return small
        row: Row = {atom: 1 for atom in self.atoms if atom >> cell & 1}
        made: Row = {cell: 1}
        while many := [atom for atom in row if atom in self._many]:
            pivot = min(many, key=self._rank.__getitem__)
            if pivot not in self._pivots:
                self._pivots[pivot] = _divided(row, row[pivot]), _divided(made, row[pivot])
                return None
            known, how = self._pivots[pivot]
            factor = row[pivot]
            row, made = _subtract(row, known, factor), _subtract(made, how, factor)
        if not row:
            return small  # it is a linear combination of admitted counts
        withheld = small or self._gives_away(cell, row, made)
        if is_known or not withheld:
            self._few.append((row, made))
        return withheld

    def _gives_away(self, cell: int, row: Row, made: Row) -> Withheld | None:
        for tried, how in self._with_others(row, made):
            if about := self._tells_of(tried):
                return Withheld(about, tuple(sorted(one for one in how if one != cell)))
        return None

    def _with_others(self, row: Row, made: Row) -> Iterable[tuple[Row, Row]]:
        """Yield a row over small atoms, and its sums and differences with one or two other such rows."""
        yield row, made
        for size in (1, 2):
            for others in combinations(self._few, size):
                for signs in ((1,), (-1,)) if size == 1 else ((1, 1), (1, -1), (-1, 1), (-1, -1)):
                    left, how = row, made
                    for (other, its), sign in zip(others, signs, strict=True):
                        left, how = _subtract(left, other, sign), _subtract(how, its, sign)
                    yield left, how

    def _tells_of(self, row: Row) -> int:
        """Return the size of the small group that a row reveals, or 0 if it reveals none."""
        factors = row.values()
        if not row or (min(factors) < 0 < max(factors)):
            return 0
        about = sum(self.atoms[atom] for atom in row)
        return about if about < self.smallest else 0


def atoms_of(
    cells: Sequence[Group], columns: Sequence[Column], occupied: Mapping[int, int]
) -> dict[int, int]:
    """Return the occupied atoms, plus the possible empty ones if there are not too many.

    If one term may imply another, as J45.9 implies J45, the requester knows that some atoms are empty. All empty atoms
    are then left out. The same holds for a view's columns, which their author can make depend on each other.
    """
    if any(columns[one.column].view for cell in cells for one in cell):
        return dict(occupied)
    if any(has_related_terms(column, terms_of(cells, place)) for place, column in enumerate(columns)):
        return dict(occupied)
    for together in range(TOGETHER_MAX, 0, -1):
        possible = _possible(cells, columns, together)
        if possible is not None:
            return {**dict.fromkeys(possible, 0), **occupied}
    return dict(occupied)


def all_atoms(cells: Sequence[Group], columns: Sequence[Column]) -> set[int] | None:
    """Return every atom that a patient could be in, or None if there are too many."""
    terms = [len(terms_of(cells, place)) for place, one in enumerate(columns) if one.kind == "words"]
    together = max(terms, default=0)
    return None if 2**together > ATOMS_MAX else _possible(cells, columns, together)


def _possible(cells: Sequence[Group], columns: Sequence[Column], together: int) -> set[int] | None:
    """Return the bitmasks of cells that one patient could be in together, or None if there are too many."""
    everywhere = (1 << len(cells)) - 1
    found = {everywhere}
    for place, column in enumerate(columns):
        filters = {cell: one for cell, group in enumerate(cells) for one in group if one.column == place}
        if not filters:
            continue
        free = everywhere & ~sum(1 << cell for cell in filters)
        masks = {
            free | sum(1 << cell for cell, one in filters.items() if _holds(one, value))
            for value in _values(column, list(filters.values()), together)
        }
        if len(found) * len(masks) > ATOMS_MAX * len(cells):
            return None
        found = {one & mask for one in found for mask in masks}
        if len(found) > ATOMS_MAX:
            return None
    return found


def _values(
    column: Column, filters: Sequence[Filter], together: int
) -> Iterable[frozenset[str] | int | None]:
    """Yield a representative value for each way that a column's filters can match. None is a missing value."""
    yield None
    if column.kind == "number":
        edges = {edge for one in filters for edge in (one.low, one.high) if edge is not None}
        yield min(edges, default=0) - 1
        yield from sorted(edges)
        return
    words = sorted({word for one in filters for word in one.words})
    for size in range(1, (together if column.kind == "words" else 1) + 1):
        yield from map(frozenset, combinations(words, size))


def _holds(one: Filter, value: frozenset[str] | int | None) -> bool:
    if value is None:
        return False
    if isinstance(value, int):
        return (one.low is None or one.low <= value) and (one.high is None or value < one.high)
    return not value.isdisjoint(one.words)


def _subtract(row: Row, other: Row, factor: Number) -> Row:
    """Return `row` minus `factor` times `other`."""
    left = dict(row)
    for place, value in other.items():
        remaining = left.get(place, 0) - factor * value
        if remaining:
            left[place] = remaining
        else:
            left.pop(place, None)
    return left


def _divided(row: Row, by: Number) -> Row:
    if by == 1:
        return row
    return {place: -value if by == -1 else Fraction(value) / by for place, value in row.items()}
