"""Call a gene's phenotype by listing every diplotype that agrees with the genotypes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations_with_replacement, product
from typing import Final

from consilium.applications.genomes.model.genotypes import UNKNOWN_ALLELE, Genotypes, genotypes_of
from consilium.applications.genomes.model.panel import INDETERMINATE, Gene, Site
from consilium.applications.genomes.model.variants import Variant

UNCERTAIN: Final = "uncertain"
LISTED_MAX: Final = 5
"""How many diplotypes or positions a sentence names."""

_Haplotype = tuple[frozenset[str], ...]


@dataclass(frozen=True, slots=True)
class Call:
    """The result for one gene.

    Attributes:
        diplotypes: All diplotypes that fit. There are none if the person has an allele that the panel does not define.
        phenotypes: The phenotypes of those diplotypes.
        uncalled: The positions without a reliable call at which those diplotypes differ.
        unexplained: The positions with contradictory lines, or with a sequence that the panel does not list.
    """

    gene: str
    diplotypes: tuple[str, ...]
    phenotypes: tuple[str, ...]
    uncalled: tuple[Site, ...] = ()
    unexplained: tuple[Site, ...] = ()

    @property
    def phenotype(self) -> str:
        """The only phenotype that fits, or else UNCERTAIN."""
        return self.phenotypes[0] if len(self.phenotypes) == 1 else UNCERTAIN

    @property
    def conclusion(self) -> str:
        """The result in words. An uncertain result includes the reason."""
        if self.phenotype != UNCERTAIN:
            return f"{self.gene} {_listed(self.diplotypes, ' or ')}: {self.phenotype}."
        return f"{self.gene} is uncertain. {self.reason}"

    @property
    def reason(self) -> str:
        """Why the result is uncertain, or an empty string."""
        if self.unexplained:
            return f"The calls at {_listed(self.unexplained)} match no allele of the panel."
        if not self.diplotypes:
            return "No pair of the panel's alleles has this combination of variants."
        if self.phenotype != UNCERTAIN:
            return ""
        fitting = f"These phenotypes fit: {', '.join(self.phenotypes)}."
        if self.uncalled:
            return f"{fitting} There is no reliable call at {_listed(self.uncalled)}."
        return f"{fitting} Phasing would decide between {_listed(self.diplotypes, ' and ')}."


def call_gene(gene: Gene, variants: Sequence[Variant]) -> Call:
    """Return the diplotypes and phenotypes that fit a person's variants."""
    genotypes = genotypes_of(gene, variants)
    present = [{allele for pair in one.pairs for allele in pair} for one in genotypes]
    candidates = [
        name
        for name in sorted(gene.alleles, key=_natural_order)
        if all(options & alleles for options, alleles in zip(gene.alleles[name], present, strict=True))
    ]
    groups = _phase_groups(genotypes)
    fitting = [
        (first, second)
        for first, second in combinations_with_replacement(candidates, 2)
        if all(_fits(group, gene.alleles[first], gene.alleles[second]) for group in groups)
    ]
    haplotypes = [gene.alleles[name] for name in {name for pair in fitting for name in pair}]
    return Call(
        gene.name,
        diplotypes=tuple(map("/".join, fitting)),
        phenotypes=tuple(sorted({gene.phenotypes.get(frozenset(pair), INDETERMINATE) for pair in fitting})),
        uncalled=tuple(
            one.site
            for index, one in enumerate(genotypes)
            if not one.is_called and len({haplotype[index] for haplotype in haplotypes}) > 1
        ),
        unexplained=tuple(one.site for one in genotypes if all(UNKNOWN_ALLELE in pair for pair in one.pairs)),
    )


def _phase_groups(genotypes: Sequence[Genotypes]) -> list[dict[int, Genotypes]]:
    """Group the sites by phase set, keeping their indexes. A site without phase forms its own group."""
    groups: dict[str | int, dict[int, Genotypes]] = {}
    for index, one in enumerate(genotypes):
        if len(one.pairs) < (len(one.site.alts) + 2) ** 2:  # A site that allows every pair excludes nothing.
            groups.setdefault(index if one.phase_set is None else one.phase_set, {})[index] = one
    return list(groups.values())


def _fits(group: dict[int, Genotypes], first: _Haplotype, second: _Haplotype) -> bool:
    """Return whether two haplotypes explain all sites of a phase group in one of their two orders."""
    return any(
        all(not one.pairs.isdisjoint(product(left[index], right[index])) for index, one in group.items())
        for left, right in ((first, second), (second, first))
    )


def _natural_order(name: str) -> list[tuple[int, str]]:
    """Return a key that sorts `*2` before `*17`, and `*3A` before `*3B`."""
    return [(int(digits or 0), text) for digits, text in re.findall(r"(\d{1,18})|(\D+)", name)]


def _listed(items: Iterable[object], separator: str = ", ") -> str:
    names = list(map(str, items))
    further = len(names) - LISTED_MAX
    return separator.join(names[:LISTED_MAX]) + (f" (and {further} more)" if further > 0 else "")
