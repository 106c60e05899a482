"""Check that a VCF uses the genome build GRCh38."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from consilium.applications.genomes.errors import OTHER_BUILD, UNKNOWN_BUILD
from consilium.applications.genomes.model.panel import Panel, chromosome_name
from consilium.applications.genomes.model.variants import Variant

CHROMOSOME_LENGTHS: Final = {
    "chr1": 248_956_422,
    "chr2": 242_193_529,
    "chr3": 198_295_559,
    "chr4": 190_214_555,
    "chr5": 181_538_259,
    "chr6": 170_805_979,
    "chr7": 159_345_973,
    "chr8": 145_138_636,
    "chr9": 138_394_717,
    "chr10": 133_797_422,
    "chr11": 135_086_622,
    "chr12": 133_275_309,
    "chr13": 114_364_328,
    "chr14": 107_043_718,
    "chr15": 101_991_189,
    "chr16": 90_338_345,
    "chr17": 83_257_441,
    "chr18": 80_373_285,
    "chr19": 58_617_616,
    "chr20": 64_444_167,
    "chr21": 46_709_983,
    "chr22": 50_818_468,
    "chrX": 156_040_895,
    "chrY": 57_227_415,
}
MATCHING_SITES_MIN: Final = 20
"""If the header does not state the genome build, at least this many variants must match the panel's sites."""

_GRCH37_LENGTHS: Final = {249_250_621, 171_115_067, 159_138_663, 135_534_747, 133_851_895, 115_169_878}
"""The lengths of chromosomes 1, 6, 7, 10, 12 and 13 in GRCh37. They only serve to name that build in the error."""
_GRCH38: Final = re.compile(
    r"(?<![a-z0-9])(?:grch38|hg38|hs38|b38|assembly38|38(?=$))(?![0-9])", re.IGNORECASE
)
_OTHER_BUILD: Final = re.compile(
    r"(?<![a-z0-9])(?:grch3[67]|hg1[6-9]|hs37(?:d5)?|b3[67](?![a-z])|g1k_v37|assembly1[89]|ncbi ?3[4-7]|t2t|chm13"
    r"|hs1(?![a-z])|grcm\d+|mm\d+(?![a-z])|3[67](?=$))(?![0-9])",
    re.IGNORECASE,
)
_BUILD_LINE: Final = re.compile(r"##(?:reference|assembly|genome[_-]?build|build)=(.*)", re.IGNORECASE)


def attribute(line: str, key: str) -> str:
    """Return a simple value of a structured header line, such as a contig's `length`, or an empty string."""
    match = re.search(rf'[<,]\s*{key}="?([^,>"]*)', line)
    return match[1].strip() if match else ""


def states_grch38(header: Iterable[str]) -> bool:
    """Return whether the header shows GRCh38. Raises Refused `genomes.other_build` if any line shows another build."""
    is_stated = False
    for line in header:
        build_name = match[1].strip() if (match := _BUILD_LINE.match(line)) else ""
        if line.startswith("##contig="):
            build_name = attribute(line, "assembly")
        if _GRCH38.search(build_name):
            is_stated = True
        elif other_match := _OTHER_BUILD.search(build_name):
            raise OTHER_BUILD(
                f"the header names the genome build {other_match[0]}, and only GRCh38 is supported"
            )
        if line.startswith("##contig="):
            is_stated |= _has_length_of_grch38(line)
    return is_stated


def _has_length_of_grch38(contig_line: str) -> bool:
    name, length = chromosome_name(attribute(contig_line, "ID")), attribute(contig_line, "length")
    if name not in CHROMOSOME_LENGTHS or not re.fullmatch(r"[1-9][0-9]{0,11}", length):
        return False
    if int(length) != CHROMOSOME_LENGTHS[name]:
        build = "the genome build GRCh37" if int(length) in _GRCH37_LENGTHS else "another genome build"
        raise OTHER_BUILD(
            f"{name} has {length} bases as in {build}, but it has {CHROMOSOME_LENGTHS[name]} in GRCh38"
        )
    return True


def require_grch38(panel: Panel, variants: Sequence[Variant], *, is_stated: bool) -> None:
    """Compare the lines' reference bases with the panel's, because a header may be wrong or missing.

    Raises:
        Refused: `genomes.other_build` or `genomes.unknown_build`.
    """
    sites = [site for gene in panel.genes for site in gene.sites]
    bases_by_position = {
        (site.chromosome, position): base
        for site in sites
        for position, base in enumerate(site.ref, site.position)
    }
    for variant in variants:
        for position, base in enumerate(variant.ref, variant.position):
            if base not in (
                "N",
                expected_base := bases_by_position.get((variant.chromosome, position), base),
            ):
                raise OTHER_BUILD(
                    f"the reference base at {variant.chromosome}:{position} is {base}, "
                    f"but the genome build GRCh38 has {expected_base}"
                )
    called_variants = {
        (variant.chromosome, variant.position, variant.ref, alt)
        for variant in variants
        for alt in variant.alts
    }
    matching_sites = sum(
        any((site.chromosome, site.position, site.ref, alt) in called_variants for alt in site.alts)
        for site in sites
    )
    if not is_stated and matching_sites < MATCHING_SITES_MIN:
        raise UNKNOWN_BUILD("the header neither names a genome build nor gives the length of a chromosome")
