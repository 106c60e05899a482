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
"""The maximum number of diplotypes or positions that a conclusion lists."""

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
        """The phenotype if exactly one matches the genotypes, and otherwise UNCERTAIN."""
        return self.phenotypes[0] if len(self.phenotypes) == 1 else UNCERTAIN

    @property
    def conclusion(self) -> str:
        """The result in words. An uncertain result includes the reason."""
        if self.phenotype != UNCERTAIN:
            return f"{self.gene} {_format_list(self.diplotypes, ' or ')}: {self.phenotype}."
        return f"{self.gene} is uncertain. {self.reason}"

    @property
    def reason(self) -> str:
        """Why the result is uncertain, or an empty string."""
        if self.unexplained:
            return f"The calls at {_format_list(self.unexplained)} match no allele of the panel."
        if not self.diplotypes:
            return "No pair of the panel's alleles has this combination of variants."
        if self.phenotype != UNCERTAIN:
            return ""
        phenotypes_sentence = f"These phenotypes fit: {', '.join(self.phenotypes)}."
        if self.uncalled:
            return f"{phenotypes_sentence} There is no reliable call at {_format_list(self.uncalled)}."
        return f"{phenotypes_sentence} Phasing would decide between {_format_list(self.diplotypes, ' and ')}."


def call_gene(gene: Gene, variants: Sequence[Variant]) -> Call:
    """Return the diplotypes and phenotypes that are consistent with a person's variants."""
    genotypes = genotypes_of(gene, variants)
    alleles_by_site = [
        {allele for pair in site_genotypes.pairs for allele in pair} for site_genotypes in genotypes
    ]
    candidate_alleles = [
        name
        for name in sorted(gene.alleles, key=_natural_order)
        if all(
            allowed_sequences & alleles
            for allowed_sequences, alleles in zip(gene.alleles[name], alleles_by_site, strict=True)
        )
    ]
    groups = _phase_groups(genotypes)
    matching_pairs = [
        (first_allele, second_allele)
        for first_allele, second_allele in combinations_with_replacement(candidate_alleles, 2)
        if all(_fits(group, gene.alleles[first_allele], gene.alleles[second_allele]) for group in groups)
    ]
    haplotypes = [gene.alleles[name] for name in {name for pair in matching_pairs for name in pair}]
    return Call(
        gene.name,
        diplotypes=tuple(map("/".join, matching_pairs)),
        phenotypes=tuple(
            sorted({gene.phenotypes.get(frozenset(pair), INDETERMINATE) for pair in matching_pairs})
        ),
        uncalled=tuple(
            site_genotypes.site
            for index, site_genotypes in enumerate(genotypes)
            if not site_genotypes.is_called and len({haplotype[index] for haplotype in haplotypes}) > 1
        ),
        unexplained=tuple(
            site_genotypes.site
            for site_genotypes in genotypes
            if all(UNKNOWN_ALLELE in pair for pair in site_genotypes.pairs)
        ),
    )


def _phase_groups(genotypes: Sequence[Genotypes]) -> list[dict[int, Genotypes]]:
    """Group the sites by phase set, keeping their indexes. A site without phase forms its own group."""
    groups: dict[str | int, dict[int, Genotypes]] = {}
    for index, site_genotypes in enumerate(genotypes):
        if (
            len(site_genotypes.pairs) < (len(site_genotypes.site.alts) + 2) ** 2
        ):  # A site that allows every pair excludes nothing.
            groups.setdefault(index if site_genotypes.phase_set is None else site_genotypes.phase_set, {})[
                index
            ] = site_genotypes
    return list(groups.values())


def _fits(group: dict[int, Genotypes], first_haplotype: _Haplotype, second_haplotype: _Haplotype) -> bool:
    """Return whether two haplotypes explain all sites of a phase group in one of their two orders."""
    return any(
        all(
            not site_genotypes.pairs.isdisjoint(product(left[index], right[index]))
            for index, site_genotypes in group.items()
        )
        for left, right in ((first_haplotype, second_haplotype), (second_haplotype, first_haplotype))
    )


def _natural_order(name: str) -> list[tuple[int, str]]:
    """Return a key that sorts `*2` before `*17`, and `*3A` before `*3B`."""
    return [(int(digits or 0), text) for digits, text in re.findall(r"(\d{1,18})|(\D+)", name)]


def _format_list(items: Iterable[object], separator: str = ", ") -> str:
    names = list(map(str, items))
    omitted_count = len(names) - LISTED_MAX
    return separator.join(names[:LISTED_MAX]) + (f" (and {omitted_count} more)" if omitted_count > 0 else "")
