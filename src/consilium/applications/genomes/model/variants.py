"""Variant calls, and the comparison of different representations of one change without a reference genome."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Final, NamedTuple

SHIFT_BASES_MAX: Final = 100
"""The greatest distance between two representations of one insertion or deletion."""
ANY_OTHER: Final = frozenset({"<NON_REF>", "<*>", "<X>"})
"""The gVCF symbols that represent any allele that a line does not list."""


class Variant(NamedTuple):
    """One line of a VCF.

    Attributes:
        last: The last position that the line covers. It comes from `END` for a block or a structural variant.
        genotype: Two indexes into the reference and `alts`. An index is None if it is missing or unreliable.
        phase_set: The name of the phase set, or None if the genotype is not phased.
    """

    chromosome: str
    position: int
    last: int
    ref: str
    alts: tuple[str, ...]
    genotype: tuple[int | None, int | None]
    phase_set: str | None = None

    @property
    def is_reference(self) -> bool:
        """Whether the line lists no variant, as a reference block does."""
        return ANY_OTHER.issuperset(self.alts)


class Edit(NamedTuple):
    """A change that replaces the reference bases from `start` up to, but excluding, `end`."""

    start: int
    end: int
    inserted: str

    @property
    def growth(self) -> int:
        """The change in length."""
        return len(self.inserted) - (self.end - self.start)


class Match(Enum):
    """Whether two edits produce the same sequence. POSSIBLE means that this depends on unknown reference bases."""

    NO = 0
    POSSIBLE = 1
    YES = 2


def edit_of(position: int, ref: str, alt: str) -> Edit:
    """Return the smallest edit that turns `ref` into `alt`, as far to the left as these bases allow."""
    shorter_length = min(len(ref), len(alt))
    suffix_length = next(
        (offset for offset in range(shorter_length) if ref[-1 - offset] != alt[-1 - offset]), shorter_length
    )
    prefix_length = next(
        (offset for offset in range(shorter_length - suffix_length) if ref[offset] != alt[offset]),
        shorter_length - suffix_length,
    )
    return Edit(
        position + prefix_length,
        position + len(ref) - suffix_length,
        alt[prefix_length : len(alt) - suffix_length],
    )


def compare(first_edit: Edit, second_edit: Edit, bases: Mapping[int, str]) -> Match:
    """Compare two edits by applying each to the known reference `bases`.

    Their positions may differ, because an indel in a repeat can be written at several positions.
    """
    if first_edit == second_edit:
        return Match.YES
    if (
        first_edit.growth != second_edit.growth
        or not first_edit.growth
        or abs(first_edit.start - second_edit.start) > SHIFT_BASES_MAX
    ):
        return Match.NO
    start, end = min(first_edit.start, second_edit.start), max(first_edit.end, second_edit.end)

    def apply_edit(edit: Edit) -> list[str | int]:
        """Return the edited sequence, in which an unknown base is represented by its position."""
        positions_before, positions_after = range(start, edit.start), range(edit.end, end)
        return [
            *(bases.get(position, position) for position in positions_before),
            *edit.inserted,
            *(bases.get(position, position) for position in positions_after),
        ]

    differing_pairs = [
        pair
        for pair in zip(apply_edit(first_edit), apply_edit(second_edit), strict=True)
        if pair[0] != pair[1]
    ]
    if any(isinstance(first, str) and isinstance(second, str) for first, second in differing_pairs):
        return Match.NO
    return Match.POSSIBLE if differing_pairs else Match.YES
