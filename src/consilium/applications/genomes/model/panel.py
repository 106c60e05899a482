"""A panel: named regions of GRCh38, and the alleles and phenotypes of its genes."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

INDETERMINATE: Final = "Indeterminate"
"""The phenotype of a diplotype that the panel does not list."""

_PRIMARY: Final = re.compile(r"(?:chr)?([1-9]|1\d|2[0-2]|X|Y|MT?)", re.IGNORECASE)


def chromosome_name(name: str) -> str:
    """Return a chromosome's name with the prefix `chr`. Other contigs keep their names."""
    match = _PRIMARY.fullmatch(name)
    return f"chr{match[1].upper().removesuffix('T')}" if match else name


class Interval(NamedTuple):
    """The bases from `first` to `last` of a chromosome. Both are included, and count from 1 as in a VCF."""

    chromosome: str
    first: int
    last: int

    def overlaps(self, other: Interval) -> bool:
        """Return whether the intervals share a base."""
        return self.chromosome == other.chromosome and self.first <= other.last and other.first <= self.last

    def contains(self, other: Interval) -> bool:
        """Return whether the other interval lies entirely within this one."""
        return self.chromosome == other.chromosome and self.first <= other.first and other.last <= self.last

    def __str__(self) -> str:
        return f"{self.chromosome}:{self.first}-{self.last}"


class Site(NamedTuple):
    """A position that defines alleles of a gene."""

    chromosome: str
    position: int
    rsid: str
    ref: str
    alts: tuple[str, ...]

    @property
    def last(self) -> int:
        """The position of the last reference base."""
        return self.position + len(self.ref) - 1

    def __str__(self) -> str:
        return f"{self.chromosome}:{self.position}" + (f" ({self.rsid})" if self.rsid else "")


@dataclass(frozen=True, slots=True)
class Gene:
    """A gene's allele definitions.

    Attributes:
        alleles: For each named allele, the sequences that it may have at each of the `sites`.
        phenotypes: The phenotype of each pair of allele names.
    """

    name: str
    sites: tuple[Site, ...]
    alleles: Mapping[str, tuple[frozenset[str], ...]]
    phenotypes: Mapping[frozenset[str], str]

    def phenotype_of(self, first_allele: str, second_allele: str) -> str:
        """Return the phenotype of a diplotype."""
        return self.phenotypes.get(frozenset((first_allele, second_allele)), INDETERMINATE)

    def differing_sites(self, allele: str) -> list[int]:
        """Return the indexes of the sites at which an allele cannot have the reference sequence."""
        return [index for index, site in enumerate(self.sites) if site.ref not in self.alleles[allele][index]]


@dataclass(frozen=True, slots=True)
class Panel:
    """The regions that a patient can permit one by one, and the genes that have phenotypes.

    Attributes:
        digest: The SHA-256 hash of the definitions in hexadecimal. It does not depend on the files' layout.
    """

    regions: Mapping[str, tuple[Interval, ...]]
    genes: tuple[Gene, ...]
    digest: str
