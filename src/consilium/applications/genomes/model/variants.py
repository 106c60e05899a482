"""Variant calls, and the comparison of different representations of one change without a reference genome."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum
from typing import Final, NamedTuple

SHIFT_BASES_MAX: Final = 100
"""The greatest distance between two representations of one insertion or deletion."""
ANY_OTHER: Final = frozenset({"<NON_REF>", "<*>", "<X>"})
"""The symbols with which a gVCF stands for every allele that a line does not list."""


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
    shortest = min(len(ref), len(alt))
    suffix = next((at for at in range(shortest) if ref[-1 - at] != alt[-1 - at]), shortest)
    prefix = next((at for at in range(shortest - suffix) if ref[at] != alt[at]), shortest - suffix)
    return Edit(position + prefix, position + len(ref) - suffix, alt[prefix : len(alt) - suffix])


def compare(one: Edit, other: Edit, bases: Mapping[int, str]) -> Match:
    """Compare two edits by applying each to the known reference `bases`. An indel in a repeat has several positions."""
    if one == other:
        return Match.YES
    if one.growth != other.growth or not one.growth or abs(one.start - other.start) > SHIFT_BASES_MAX:
        return Match.NO
    start, end = min(one.start, other.start), max(one.end, other.end)

    def applied(edit: Edit) -> list[str | int]:
        """Return the edited sequence, in which an unknown base is represented by its position."""
        before, after = range(start, edit.start), range(edit.end, end)
        return [*(bases.get(at, at) for at in before), *edit.inserted, *(bases.get(at, at) for at in after)]

    different = [pair for pair in zip(applied(one), applied(other), strict=True) if pair[0] != pair[1]]
    if any(isinstance(first, str) and isinstance(second, str) for first, second in different):
        return Match.NO
    return Match.POSSIBLE if different else Match.YES
