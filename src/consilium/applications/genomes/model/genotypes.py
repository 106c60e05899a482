"""Work out which genotypes a VCF allows at each position of a gene.

Every line that concerns a position restricts its two alleles. A position without such a line allows every genotype, so
an absent position is never taken as the reference.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property
from itertools import product
from typing import Final, NamedTuple

from consilium.applications.genomes.model.panel import Gene, Site
from consilium.applications.genomes.model.variants import (
    ANY_OTHER,
    SHIFT_BASES_MAX,
    Edit,
    Match,
    Variant,
    compare,
    edit_of,
)

UNKNOWN_ALLELE: Final = "?"
"""The placeholder for any sequence that the panel does not list at a position. No named allele has it."""
_BASES: Final = frozenset("ACGTN")


class Genotypes(NamedTuple):
    """The ordered pairs of alleles that are possible at a site. The order has a meaning only within a phase set."""

    site: Site
    pairs: frozenset[tuple[str, str]]
    phase_set: str | None

    @property
    def is_called(self) -> bool:
        """Whether at most one genotype is possible, apart from its phase."""
        return len({frozenset(pair) for pair in self.pairs}) <= 1


class _Evidence(NamedTuple):
    """The evidence that one VCF line gives about one site.

    Attributes:
        effects: For each allele of the line, the site's alleles that it may be. None means that it changes nothing.
        shows_reference: Whether an allele that changes nothing is evidence for the reference at the site.
    """

    variant: Variant
    effects: tuple[frozenset[str] | None, ...]
    shows_reference: bool

    @property
    def listed_alleles(self) -> frozenset[str]:
        """The alleles of the panel's site to which this VCF line's alleles may correspond."""
        return frozenset(allele for effect in self.effects for allele in effect or ())

    @property
    def carried_alleles(self) -> frozenset[str]:
        """The site's alleles that the person has according to this VCF line's genotype. If the genotype is missing or
        partly missing, all of `listed_alleles` count.
        """
        indexes = [index for index in self.variant.genotype if index is not None]
        if len(indexes) < len(self.variant.genotype):
            return self.listed_alleles
        return frozenset(allele for index in indexes for allele in self.effects[index] or ())


def genotypes_of(gene: Gene, variants: Sequence[Variant]) -> list[Genotypes]:
    """Return the possible genotypes at each of the gene's sites."""
    return [_SiteReader(gene, site, variants).genotypes() for site in gene.sites]


class _SiteReader:
    """Interprets the lines near one site."""

    def __init__(self, gene: Gene, site: Site, variants: Sequence[Variant]) -> None:
        first_position, last_position = site.position - SHIFT_BASES_MAX, site.last + SHIFT_BASES_MAX

        def is_near(source: Variant | Site) -> bool:
            return (
                source.chromosome == site.chromosome
                and source.position <= last_position
                and first_position <= source.last
            )

        self._site = site
        self._variants = list(filter(is_near, variants))
        nearby_sites = list(filter(is_near, gene.sites))
        nearby_sources: list[Variant | Site] = [*self._variants, *nearby_sites]
        self._bases = {
            position: base
            for source in nearby_sources
            for position in range(
                max(first_position, source.position),
                min(last_position + 1, source.position + len(source.ref)),
            )
            if (base := source.ref[position - source.position]) != "N"
        }
        self._edits = {alt: edit_of(site.position, site.ref, alt) for alt in site.alts}
        self._other_edits = [
            edit_of(other_site.position, other_site.ref, alt)
            for other_site in nearby_sites
            if other_site != site
            for alt in other_site.alts
        ]

    def genotypes(self) -> Genotypes:
        """Return the ordered pairs of alleles at this site that are consistent with all nearby VCF lines."""
        site = self._site
        all_alleles = frozenset({site.ref, *site.alts, UNKNOWN_ALLELE})
        evidence_lines = [
            evidence
            for evidence in map(self._evidence, self._variants)
            if evidence.shows_reference or evidence.listed_alleles
        ]
        carried_alleles = frozenset(
            allele for evidence in evidence_lines for allele in evidence.carried_alleles
        )
        pairs, phase_set = set(product(all_alleles, all_alleles)), None
        for evidence in evidence_lines:
            # In a split multi-allelic line, 0 also stands for the alleles of the other lines.
            unchanged_alleles = (
                {site.ref} | (carried_alleles - evidence.listed_alleles)
                if evidence.shows_reference
                else all_alleles
            )
            first_alleles, second_alleles = (
                all_alleles if index is None else evidence.effects[index] or unchanged_alleles
                for index in evidence.variant.genotype
            )
            allowed_pairs = set(product(first_alleles, second_alleles))
            line_phase_set = _phase_set(evidence.variant)
            if (
                first_alleles != second_alleles
                and line_phase_set is not None
                and phase_set in (None, line_phase_set)
            ):
                phase_set = line_phase_set
            else:
                allowed_pairs.update(product(second_alleles, first_alleles))
            pairs &= allowed_pairs
        return Genotypes(site, frozenset(pairs), phase_set)

    def _evidence(self, variant: Variant) -> _Evidence:
        site = self._site
        effects = (None, *(self._effect(variant, alt) for alt in variant.alts))
        covers_site = variant.position <= site.position <= variant.last
        lists_allele = any(
            effect is not None and len(effect) == 1 and effect <= set(site.alts) for effect in effects
        )
        lists_other = variant.position == site.position and any(effects) and _has_sequences(variant)
        is_exhaustive = variant.is_reference or not ANY_OTHER.isdisjoint(variant.alts)
        is_substitution = not any(edit.growth for edit in self._edits.values()) and all(
            _BASES.issuperset(alt) and len(alt) == len(variant.ref) for alt in variant.alts
        )
        shows_reference = lists_allele or (
            covers_site and (lists_other or is_exhaustive or is_substitution) and self._is_covered
        )
        return _Evidence(variant, effects, shows_reference)

    @cached_property
    def _is_covered(self) -> bool:
        """Whether each of the site's reference bases has a call, which may take several lines."""
        called_variants = [variant for variant in self._variants if variant.genotype != (None, None)]
        return all(
            any(variant.position <= position <= variant.last for variant in called_variants)
            for position in range(self._site.position, self._site.last + 1)
        )

    def _effect(self, variant: Variant, alt: str) -> frozenset[str] | None:
        """Return the panel's alleles at this site to which a VCF line's alternate allele may correspond, or None if
        that allele does not change the site.
        """
        site = self._site
        if not _BASES.issuperset(alt):
            overlaps = variant.position <= site.last and site.position <= variant.last
            if not overlaps or (alt == "*" and self._is_deleted_by_other_site):
                return None
            return frozenset({UNKNOWN_ALLELE})
        if len(alt) == len(variant.ref):
            return self._substitution(dict(enumerate(alt, variant.position)))
        edit = edit_of(variant.position, variant.ref, alt)
        matches = {name: compare(edit, site_edit, self._bases) for name, site_edit in self._edits.items()}
        if certain_alleles := [name for name, match in matches.items() if match is Match.YES]:
            return frozenset(certain_alleles)
        is_unknown = self._touches(edit) and not self._belongs_to_other_site(edit)
        fallback_allele = UNKNOWN_ALLELE if is_unknown else site.ref
        if possible_alleles := [name for name, match in matches.items() if match is Match.POSSIBLE]:
            return frozenset({*possible_alleles, fallback_allele})
        return frozenset({UNKNOWN_ALLELE}) if is_unknown else None

    def _substitution(self, bases: dict[int, str]) -> frozenset[str] | None:
        site = self._site
        sequence = "".join(bases.get(position, base) for position, base in enumerate(site.ref, site.position))
        if sequence == site.ref or self._belongs_to_other_site(edit_of(site.position, site.ref, sequence)):
            return None
        return frozenset({sequence if sequence in site.alts else UNKNOWN_ALLELE})

    def _touches(self, edit: Edit) -> bool:
        """Return whether an indel removes one of the site's bases, or inserts bases at a position where the panel
        defines an indel for this site.
        """
        site = self._site
        if edit.start < edit.end:
            is_indel_site = any(site_edit.growth for site_edit in self._edits.values())
            return edit.start <= site.last + is_indel_site and site.position < edit.end
        return (
            any(site_edit.growth for site_edit in self._edits.values())
            and site.position < edit.start <= site.last + 1
        )

    def _belongs_to_other_site(self, edit: Edit) -> bool:
        return any(compare(edit, other_edit, self._bases) is Match.YES for other_edit in self._other_edits)

    @cached_property
    def _is_deleted_by_other_site(self) -> bool:
        """Whether the person has a deletion, defined at another site of the panel, that spans this site and so explains
        a `*` allele.
        """
        edits = (
            edit_of(variant.position, variant.ref, variant.alts[index - 1])
            for variant in self._variants
            for index in variant.genotype
            if index and _BASES.issuperset(variant.alts[index - 1])
        )
        return any(self._touches(edit) and self._belongs_to_other_site(edit) for edit in edits)


def _phase_set(variant: Variant) -> str | None:
    """Return a line's phase set. A line that replaces several bases phases them, even if its genotype is unphased."""
    if variant.phase_set is None and len(variant.ref) > 1 and len(variant.ref) in map(len, variant.alts):
        return f"line {variant.position}"
    return variant.phase_set


def _has_sequences(variant: Variant) -> bool:
    """Return whether one of a VCF line's alternate alleles is a base sequence, and not a symbolic allele such as a
    structural variant.
    """
    return any(map(_BASES.issuperset, variant.alts))
