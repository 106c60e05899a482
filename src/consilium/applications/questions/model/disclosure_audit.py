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
"""The maximum number of atoms (combinations of the queried patient groups) to enumerate. Above it, atoms without
patients are ignored, which can only cause more counts to be withheld.
"""
TERMS_PER_PATIENT_MAX: Final = 2
"""For a multi-valued column, how many of the queried values one patient is assumed to have at most."""

Number = int | Fraction
Row = dict[int, Number]


@dataclass(frozen=True, slots=True)
class Withheld:
    """The reason why a count is withheld: it would reveal a group of `about` patients.

    `given` has the indexes of the other counts that are needed to derive the group, if there are any.
    """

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
    _small_rows: list[tuple[Row, Row]] = field(default_factory=list)

    def __post_init__(self) -> None:
        atoms_by_size = sorted(self.atoms, key=lambda atom: (-self.atoms[atom], atom))
        self._large_atoms = {atom for atom in atoms_by_size if self.atoms[atom] >= self.smallest}
        self._rank = {atom: rank for rank, atom in enumerate(atoms_by_size)}

    def count(self, cell_index: int) -> int:
        """Return the number of patients in a cell."""
        return sum(
            patient_count for cell_mask, patient_count in self.atoms.items() if cell_mask >> cell_index & 1
        )

    def admit(self, cell_index: int, *, is_known: bool = False) -> Withheld | None:
        """Release a cell's count if it is safe together with those already released, or return why it is not.

        A count that `is_known` from an earlier answer constrains later counts even if it is withheld now.
        """
        count = self.count(cell_index)
        withheld_as_small = Withheld(count) if 0 < count < self.smallest else None
        if withheld_as_small and not is_known:
            return withheld_as_small
        row: Row = {atom: 1 for atom in self.atoms if atom >> cell_index & 1}
        cell_factors: Row = {cell_index: 1}
        while large_atoms := [atom for atom in row if atom in self._large_atoms]:
            pivot = min(large_atoms, key=self._rank.__getitem__)
            if pivot not in self._pivots:
                self._pivots[pivot] = _divided(row, row[pivot]), _divided(cell_factors, row[pivot])
                return None
            pivot_row, pivot_cell_factors = self._pivots[pivot]
            factor = row[pivot]
            row, cell_factors = (
                _subtract(row, pivot_row, factor),
                _subtract(cell_factors, pivot_cell_factors, factor),
            )
        if not row:
            return withheld_as_small  # it is a linear combination of admitted counts
        withheld = withheld_as_small or self._find_disclosure(cell_index, row, cell_factors)
        if is_known or not withheld:
            self._small_rows.append((row, cell_factors))
        return withheld

    def _find_disclosure(self, cell_index: int, row: Row, cell_factors: Row) -> Withheld | None:
        for combined_row, combined_factors in self._combine_with_small_rows(row, cell_factors):
            if group_size := self._revealed_group_size(combined_row):
                return Withheld(
                    group_size,
                    tuple(
                        sorted(other_index for other_index in combined_factors if other_index != cell_index)
                    ),
                )
        return None

    def _combine_with_small_rows(self, row: Row, cell_factors: Row) -> Iterable[tuple[Row, Row]]:
        """Yield a linear combination of counts that involves only small patient groups, and then its sums and
        differences with one or two other such combinations.
        """
        yield row, cell_factors
        for size in (1, 2):
            for other_rows in combinations(self._small_rows, size):
                for signs in ((1,), (-1,)) if size == 1 else ((1, 1), (1, -1), (-1, 1), (-1, -1)):
                    combined_row, combined_factors = row, cell_factors
                    for (other_row, other_factors), sign in zip(other_rows, signs, strict=True):
                        combined_row, combined_factors = (
                            _subtract(combined_row, other_row, sign),
                            _subtract(combined_factors, other_factors, sign),
                        )
                    yield combined_row, combined_factors

    def _revealed_group_size(self, row: Row) -> int:
        """Return the size of the small patient group that a linear combination of counts reveals, or 0 if there is
        none.
        """
        factors = row.values()
        if not row or (min(factors) < 0 < max(factors)):
            return 0
        group_size = sum(self.atoms[atom] for atom in row)
        return group_size if group_size < self.smallest else 0


def atoms_of(
    cells: Sequence[Group], columns: Sequence[Column], occupied_atoms: Mapping[int, int]
) -> dict[int, int]:
    """Return the number of patients in each atom, which is a set of patients who belong to exactly the same queried
    groups. Possible atoms without patients are included unless there are too many.

    If one term may imply another, as J45.9 implies J45, the requester knows that some atoms are empty. All empty atoms
    are then left out. The same holds for a view's columns, which their author can make depend on each other.
    """
    if any(columns[condition.column].view for cell in cells for condition in cell):
        return dict(occupied_atoms)
    if any(has_related_terms(column, terms_of(cells, index)) for index, column in enumerate(columns)):
        return dict(occupied_atoms)
    for terms_per_patient in range(TERMS_PER_PATIENT_MAX, 0, -1):
        possible_atoms = _possible_atoms(cells, columns, terms_per_patient)
        if possible_atoms is not None:
            return {**dict.fromkeys(possible_atoms, 0), **occupied_atoms}
    return dict(occupied_atoms)


def all_atoms(cells: Sequence[Group], columns: Sequence[Column]) -> set[int] | None:
    """Return every combination of queried groups that one patient could belong to, each as a bitmask, or None if there
    are too many.
    """
    term_counts = [
        len(terms_of(cells, index)) for index, column in enumerate(columns) if column.kind == "words"
    ]
    terms_per_patient = max(term_counts, default=0)
    return None if 2**terms_per_patient > ATOMS_MAX else _possible_atoms(cells, columns, terms_per_patient)


def _possible_atoms(
    cells: Sequence[Group], columns: Sequence[Column], terms_per_patient: int
) -> set[int] | None:
    """Return the bitmasks of cells that one patient could be in together, or None if there are too many."""
    all_cells_mask = (1 << len(cells)) - 1
    atoms = {all_cells_mask}
    for index, column in enumerate(columns):
        filters = {
            cell_index: condition
            for cell_index, group in enumerate(cells)
            for condition in group
            if condition.column == index
        }
        if not filters:
            continue
        unfiltered_mask = all_cells_mask & ~sum(1 << cell_index for cell_index in filters)
        masks = {
            unfiltered_mask
            | sum(1 << cell_index for cell_index, condition in filters.items() if _matches(condition, value))
            for value in _representative_values(column, list(filters.values()), terms_per_patient)
        }
        if len(atoms) * len(masks) > ATOMS_MAX * len(cells):
            return None
        atoms = {atom & mask for atom in atoms for mask in masks}
        if len(atoms) > ATOMS_MAX:
            return None
    return atoms


def _representative_values(
    column: Column, filters: Sequence[Filter], terms_per_patient: int
) -> Iterable[frozenset[str] | int | None]:
    """Yield a representative value for each way that a column's filters can match. None is a missing value."""
    yield None
    if column.kind == "number":
        edges = {
            edge for condition in filters for edge in (condition.low, condition.high) if edge is not None
        }
        yield min(edges, default=0) - 1
        yield from sorted(edges)
        return
    words = sorted({word for condition in filters for word in condition.words})
    for size in range(1, (terms_per_patient if column.kind == "words" else 1) + 1):
        yield from map(frozenset, combinations(words, size))


def _matches(condition: Filter, value: frozenset[str] | int | None) -> bool:
    if value is None:
        return False
    if isinstance(value, int):
        return (condition.low is None or condition.low <= value) and (
            condition.high is None or value < condition.high
        )
    return not value.isdisjoint(condition.words)


def _subtract(row: Row, other_row: Row, factor: Number) -> Row:
    """Return `row` minus `factor` times `other_row`."""
    difference = dict(row)
    for index, coefficient in other_row.items():
        new_coefficient = difference.get(index, 0) - factor * coefficient
        if new_coefficient:
            difference[index] = new_coefficient
        else:
            difference.pop(index, None)
    return difference


def _divided(row: Row, divisor: Number) -> Row:
    if divisor == 1:
        return row
    return {
        index: -coefficient if divisor == -1 else Fraction(coefficient) / divisor
        for index, coefficient in row.items()
    }
