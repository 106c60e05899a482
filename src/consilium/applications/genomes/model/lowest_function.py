"""Call DPYD, whose named alleles are single variants that can share a chromosome.

The two variants with the lowest function decide the phenotype. They are presumed to be on different chromosomes, unless
the phase shows otherwise. Source: PharmCAT, "Gene Definition Exceptions", DPYD.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import combinations
from typing import Final, NamedTuple

from consilium.applications.genomes.model.genotypes import UNKNOWN_ALLELE, Genotypes
from consilium.applications.genomes.model.panel import INDETERMINATE, Gene

GENES: Final = frozenset({"DPYD"})
_LEVELS: Final = ("normal metabolizer", "intermediate metabolizer", "poor metabolizer")
_LOSS_BY_LEVELS: Final = {(0, 0): 0, (1, 1): 2, (1, 2): 4}
"""An allele's loss of function, by the phenotypes of one copy and of two copies."""
_UNKNOWN_LOSS: Final = 3
_HAPB3_CAUSAL: Final = "rs75017182"
_HAPB3_TAG: Final = "rs56038477"


class Inference(NamedTuple):
    """A gene's result by the rule of the lowest function.

    Attributes:
        variants: Each copy of a named allele that the person certainly has.
        diplotypes: The deciding pair in the best case, and in the worst case if that differs.
    """

    variants: tuple[str, ...]
    diplotypes: tuple[str, ...]
    phenotypes: tuple[str, ...]


class _Copy(NamedTuple):
    """One copy of an allele. `strand` is its phase set and its side in that set, if they are known."""

    allele: str
    strand: tuple[str, int] | None = None


def infer(gene: Gene, genotypes: Sequence[Genotypes]) -> Inference | None:
    """Return the result, or None if the panel has no reference allele. A missing call may be any allele."""
    differences = {name: gene.differing_sites(name) for name in gene.alleles}
    if (reference := next((name for name, sites in differences.items() if not sites), None)) is None:
        return None
    certain_copies, possible_copies = (_all_copies(gene, genotypes, choose) for choose in (min, max))
    pairs = [_deciding_pair(gene, reference, copies) for copies in (certain_copies, possible_copies)]
    best, worst = (gene.phenotype_of(*pair) for pair in pairs)
    phenotypes = {best, worst}
    if (_level(best), _level(worst)) == (0, 2):
        phenotypes.update(phenotype for phenotype in gene.phenotypes.values() if _level(phenotype) == 1)
    if _level(best) == 2:
        phenotypes, pairs = {best}, pairs[:1]
    elif any(all(UNKNOWN_ALLELE in pair for pair in site.pairs) for site in genotypes):
        phenotypes.add(INDETERMINATE)
    return Inference(
        tuple(copy.allele for copy in certain_copies),
        tuple(dict.fromkeys(map("/".join, pairs))),
        tuple(sorted(phenotypes)),
    )


def _all_copies(
    gene: Gene, genotypes: Sequence[Genotypes], choose: Callable[[Iterable[int]], int]
) -> list[_Copy]:
    """Return the fewest or the most copies of named alleles that the calls allow."""
    copies_by_variants: dict[object, list[_Copy]] = {}
    # HapB3 and its causal variant may both be named. The haplotype replaces the variant only if it is complete.
    for name in sorted(gene.alleles, key=lambda name: len(gene.differing_sites(name))):
        all_sites = gene.differing_sites(name)
        sites = _deciding_sites(all_sites, genotypes)
        variants = tuple((index, gene.alleles[name][index]) for index in sites)
        is_complete = bool(_copies(gene, name, all_sites, genotypes, choose))
        if is_complete or variants not in copies_by_variants:
            copies_by_variants[variants] = _copies(gene, name, sites, genotypes, choose)
    return [copy for copies in copies_by_variants.values() for copy in copies]


def _deciding_sites(sites: Sequence[int], genotypes: Sequence[Genotypes]) -> Sequence[int]:
    """Return the sites that call an allele. HapB3 is called by its causal variant, or by its tag if that is missing."""
    index_by_rsid = {genotypes[index].site.rsid: index for index in sites}
    if index_by_rsid.keys() != {_HAPB3_CAUSAL, _HAPB3_TAG}:
        return sites
    causal_index = index_by_rsid[_HAPB3_CAUSAL]
    return [causal_index if genotypes[causal_index].is_called else index_by_rsid[_HAPB3_TAG]]


def _copies(
    gene: Gene,
    name: str,
    sites: Sequence[int],
    genotypes: Sequence[Genotypes],
    choose: Callable[[Iterable[int]], int],
) -> list[_Copy]:
    patterns_by_site = [
        {tuple(allele in gene.alleles[name][index] for allele in pair) for pair in genotypes[index].pairs}
        or {(False, False), (True, True)}  # The lines contradict each other.
        for index in sites
    ]
    count = min((choose(map(sum, patterns)) for patterns in patterns_by_site), default=0)
    if (
        count == 1
        and len(patterns_by_site[0]) == 1
        and (phase_set := genotypes[sites[0]].phase_set) is not None
    ):
        return [_Copy(name, (phase_set, min(patterns_by_site[0]).index(True)))]
    return [_Copy(name)] * count


def _deciding_pair(gene: Gene, reference: str, copies: Sequence[_Copy]) -> tuple[str, str]:
    """Return the two alleles with the lowest function that may be on different chromosomes."""
    losses = {copy.allele: _loss(gene, reference, copy.allele) for copy in copies} | {reference: -1}
    pairs = (
        (first.allele, second.allele)
        for first, second in combinations([_Copy(reference), _Copy(reference), *copies], 2)
        if first.strand is None or first.strand != second.strand
    )
    return max(pairs, key=lambda pair: sorted((losses[allele] for allele in pair), reverse=True))


def _loss(gene: Gene, reference: str, allele: str) -> int:
    levels = (_level(gene.phenotype_of(reference, allele)), _level(gene.phenotype_of(allele, allele)))
    return _LOSS_BY_LEVELS.get(levels, _UNKNOWN_LOSS)


def _level(phenotype: str) -> int:
    name = phenotype.casefold()
    return _LEVELS.index(name) if name in _LEVELS else -1
