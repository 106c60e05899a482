"""Call a gene's phenotype by listing every diplotype that agrees with the genotypes.

DPYD and SLCO1B1 have further rules. Source: PharmCAT, "Gene Definition Exceptions".
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import combinations_with_replacement, product
from typing import Final

from consilium.applications.genomes.model import lowest_function
from consilium.applications.genomes.model.genotypes import UNKNOWN_ALLELE, Genotypes, genotypes_of
from consilium.applications.genomes.model.panel import Gene, Site
from consilium.applications.genomes.model.variants import Variant

UNCERTAIN: Final = "uncertain"
LISTED_MAX: Final = 5
"""The maximum number of diplotypes or positions that a conclusion lists."""
_SLCO1B1_DECIDING_VARIANT: Final = "rs4149056"

_Haplotype = tuple[frozenset[str], ...]


@dataclass(frozen=True, slots=True)
class Call:
    """The result for one gene.

    Attributes:
        diplotypes: All diplotypes that fit. There are none if the person has an allele that the panel does not define.
        phenotypes: The phenotypes of those diplotypes.
        uncalled: The positions without a reliable call at which those diplotypes differ.
        unexplained: The positions with contradictory lines, or with a sequence that the panel does not list.
        variants: The named variants that the person certainly has, once for each copy, if they decide the phenotype.
        is_inferred: Whether `diplotypes` only stand for the variants that decide, so that they are not the genotype.
    """

    gene: str
    diplotypes: tuple[str, ...]
    phenotypes: tuple[str, ...]
    uncalled: tuple[Site, ...] = ()
    unexplained: tuple[Site, ...] = ()
    variants: tuple[str, ...] = ()
    is_inferred: bool = False

    @property
    def phenotype(self) -> str:
        """The phenotype if exactly one matches the genotypes, and otherwise UNCERTAIN."""
        return self.phenotypes[0] if len(self.phenotypes) == 1 else UNCERTAIN

    @property
    def conclusion(self) -> str:
        """The result in words. An uncertain result includes the reason."""
        if self.phenotype != UNCERTAIN and self.is_inferred:
            return f"{self.gene}: {self.phenotype}. {self.reason}"
        if self.phenotype != UNCERTAIN:
            return f"{self.gene} {_format_list(self.diplotypes, ' or ')}: {self.phenotype}."
        return f"{self.gene} is uncertain. {self.reason}"

    @property
    def reason(self) -> str:
        """Why the result is uncertain or how it was inferred, or an empty string."""
        variants_sentence = (
            f"These variants are present: {', '.join(self.variants)}." if self.variants else ""
        )
        if self.phenotype == UNCERTAIN:
            return f"{self._doubt} {variants_sentence}".strip()
        if self.is_inferred:
            return f"{variants_sentence} The phenotype is that of {_format_list(self.diplotypes, ' or ')}.".strip()
        return ""

    @property
    def _doubt(self) -> str:
        if self.unexplained:
            return f"The calls at {_format_list(self.unexplained)} match no allele of the panel."
        if not self.diplotypes:
            return "No pair of the panel's alleles has this combination of variants."
        phenotypes_sentence = f"These phenotypes fit: {', '.join(self.phenotypes)}."
        if self.uncalled:
            return f"{phenotypes_sentence} There is no reliable call at {_format_list(self.uncalled)}."
        return f"{phenotypes_sentence} Phasing would decide between {_format_list(self.diplotypes, ' and ')}."


def call_gene(gene: Gene, variants: Sequence[Variant]) -> Call:
    """Return the diplotypes and phenotypes that are consistent with a person's variants."""
    genotypes = genotypes_of(gene, variants)
    gene_call = _match_diplotypes(gene, genotypes)
    if gene.name in lowest_function.GENES and (inference := lowest_function.infer(gene, genotypes)):
        if inference.phenotypes == gene_call.phenotypes:
            return replace(gene_call, variants=inference.variants)
        return replace(
            gene_call,
            diplotypes=inference.diplotypes,
            phenotypes=inference.phenotypes,
            uncalled=tuple(
                site_genotypes.site for site_genotypes in genotypes if not site_genotypes.is_called
            ),
            variants=inference.variants,
            is_inferred=True,
        )
    if gene.name == "SLCO1B1" and not gene_call.diplotypes:
        return _call_by_variant(gene, genotypes, _SLCO1B1_DECIDING_VARIANT) or gene_call
    return gene_call


def _call_by_variant(gene: Gene, genotypes: Sequence[Genotypes], rsid: str) -> Call | None:
    """Return the result that one variant gives alone, or None unless the person has it. Its absence does not show
    that the other variants are harmless.
    """
    index = next((index for index, site in enumerate(gene.sites) if site.rsid == rsid), None)
    if index is None or not genotypes[index].is_called:
        return None
    names_by_sequence = {
        sequence: name
        for name in gene.alleles
        if gene.differing_sites(name) in ([], [index])
        for sequence in gene.alleles[name][index]
    }
    sequences = min(genotypes[index].pairs, default=())
    variant_count = sum(sequence != gene.sites[index].ref for sequence in sequences)
    if not variant_count or not names_by_sequence.keys() >= set(sequences):
        return None
    pair = sorted((names_by_sequence[sequence] for sequence in sequences), key=_natural_order)
    return Call(
        gene.name,
        ("/".join(pair),),
        (gene.phenotype_of(*pair),),
        variants=(rsid,) * variant_count,
        is_inferred=True,
    )


def _match_diplotypes(gene: Gene, genotypes: Sequence[Genotypes]) -> Call:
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
        phenotypes=tuple(sorted({gene.phenotype_of(*pair) for pair in matching_pairs})),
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
