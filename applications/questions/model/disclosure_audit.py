"""What exact answers give away about a few, alone and taken together. Pure.

A count of persons is withheld below the `smallest` that may leave, but not a zero: nobody is singled out by that. Nor
may such a count follow from others: whoever knows how many have breast cancer, and how many of them are women, knows of
the one man.

Everything that counts tell together is what can be added up from them with any factors. So the persons are put into
*atoms*: who is in the same of the counted groups. Each count is a row over the atoms, and the rows are reduced as in
Gauss's elimination, the atoms with many persons first. What is left without any of these is a statement about a few. If
it only adds (nobody is subtracted), and about fewer than `smallest`, the newest count is withheld.

An atom without anybody counts too: who asks does not know that it is empty, and so learns nothing from a subtraction
that happens to come out right.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction
from itertools import combinations
from typing import Final

from consilium.applications.questions.model.design import Column, Filter, Group

ATOMS_MAX: Final = 2_048
"""Beyond these, empty atoms are not looked at: then more is withheld than must be, and nothing less."""
TOGETHER_MAX: Final = 2
"""So many of the words that are asked for a person is taken to have at once, where a column has several."""

Number = int | Fraction
Row = dict[int, Number]


@dataclass(frozen=True, slots=True)
class Withheld:
    """Why a count does not leave: `about` so few persons, by itself or `given` these others (their places)."""

    about: int
    given: tuple[int, ...] = ()


@dataclass(eq=False)
class Audit:
    """Which counts may leave. `atoms` has for each set of cells, as a number whose bits are their places, how many
    persons are in these and no others."""

    atoms: Mapping[int, int]
    smallest: int
    _pivots: dict[int, tuple[Row, Row]] = field(default_factory=dict)
    _few: list[tuple[Row, Row]] = field(default_factory=list)

    def __post_init__(self) -> None:
        order = sorted(self.atoms, key=lambda atom: (-self.atoms[atom], atom))
        self._many = {atom for atom in order if self.atoms[atom] >= self.smallest}
        self._rank = {atom: place for place, atom in enumerate(order)}

    def count(self, cell: int) -> int:
        """How many persons a cell has."""
        return sum(persons for atom, persons in self.atoms.items() if atom >> cell & 1)

    def admit(self, cell: int, *, is_known: bool = False) -> Withheld | None:
        """Let a count leave, after those that left before; or say why not. One that `is_known` from an earlier answer
        is held against those that follow, whether it leaves now or not."""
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
            row, made = _less(row, known, factor), _less(made, how, factor)
        if not row:
            return small  # it follows from the others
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
        """A statement about a few, and what follows from it and one or two others of the kind."""
        yield row, made
        for size in (1, 2):
            for others in combinations(self._few, size):
                for signs in ((1,), (-1,)) if size == 1 else ((1, 1), (1, -1), (-1, 1), (-1, -1)):
                    left, how = row, made
                    for (other, its), sign in zip(others, signs, strict=True):
                        left, how = _less(left, other, sign), _less(how, its, sign)
                    yield left, how

    def _tells_of(self, row: Row) -> int:
        """Of how few persons a statement tells; 0 where it singles out nobody."""
        factors = row.values()
        if not row or (min(factors) < 0 < max(factors)):
            return 0
        about = sum(self.atoms[atom] for atom in row)
        return about if about < self.smallest else 0


def atoms_of(
    cells: Sequence[Group], columns: Sequence[Column], occupied: Mapping[int, int]
) -> dict[int, int]:
    """The atoms that persons are in, and those in which there could be somebody."""
    for together in range(TOGETHER_MAX, 0, -1):
        possible = _possible(cells, columns, together)
        if possible is not None:
            return {**dict.fromkeys(possible, 0), **occupied}
    return dict(occupied)


def _possible(cells: Sequence[Group], columns: Sequence[Column], together: int) -> set[int] | None:
    """In which sets of cells a person can be at once; None where these are too many."""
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
    """One value for each way in which the filters on a column can hold or not; None is a person without any."""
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


def _less(row: Row, other: Row, factor: Number) -> Row:
    """A row without so many times another."""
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
