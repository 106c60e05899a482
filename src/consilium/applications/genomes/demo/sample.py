"""A small panel and a generated genome for demonstrations. The panel is far too incomplete for clinical use."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from consilium.applications.genomes.formats import panels

PANEL_FILES: Final = {
    panels.REGIONS: "chr6 18128000 18156000 TPMT\nchr10 94760000 94856000 CYP2C19\nchr19 44905000 44910000 APOE\n",
    panels.POSITIONS: """gene,chromosome,position,rsid,ref,alts
CYP2C19,chr10,94761900,rs12248560,C,T
CYP2C19,chr10,94780653,rs4986893,G,A
CYP2C19,chr10,94781859,rs4244285,G,A
TPMT,chr6,18130687,rs1142345,T,C
TPMT,chr6,18138997,rs1800460,C,T
""",
    panels.ALLELES: """gene,allele,differs_from_reference
CYP2C19,*1,
CYP2C19,*2,94781859=A
CYP2C19,*3,94780653=A
CYP2C19,*17,94761900=T
TPMT,*1,
TPMT,*3A,18130687=C 18138997=T
TPMT,*3B,18138997=T
TPMT,*3C,18130687=C
""",
    panels.PHENOTYPES: """gene,diplotype,phenotype
CYP2C19,*1/*1,Normal Metabolizer
CYP2C19,*1/*2,Intermediate Metabolizer
CYP2C19,*1/*17,Rapid Metabolizer
CYP2C19,*2/*2,Poor Metabolizer
CYP2C19,*2/*3,Poor Metabolizer
TPMT,*1/*1,Normal Metabolizer
TPMT,*1/*3A,Intermediate Metabolizer
TPMT,*3B/*3C,Poor Metabolizer
""",
}
ADVICE: Final = """drug,gene1,phenotype1,recommendation
clopidogrel,CYP2C19,Poor Metabolizer,Clopidogrel is likely to be ineffective. Consider an alternative.
"""
HEADER: Final = """##fileformat=VCFv4.2
##reference=GRCh38
##FORMAT=<ID=GT,Number=1,Type=String,Description="Genotype">
#CHROM\tPOS\tID\tREF\tALT\tQUAL\tFILTER\tINFO\tFORMAT\tEXAMPLE
"""

_LINES: Final = (
    ("chr1", 1_000_000, ".", "G", "A", "0/1"),
    ("chr6", 18_130_687, "rs1142345", "T", "C", "0/1"),
    ("chr6", 18_138_997, "rs1800460", "C", "T", "0/1"),
    ("chr10", 94_761_900, "rs12248560", "C", "T", "0/0"),
    ("chr10", 94_780_653, "rs4986893", "G", "A", "0/0"),
    ("chr10", 94_781_859, "rs4244285", "G", "A", "1/1"),
    ("chr19", 44_908_684, "rs429358", "T", "C", "0/1"),
)


def vcf(genotypes: Mapping[str, str] | None = None) -> str:
    """Return the VCF of a poor metabolizer of CYP2C19 whose TPMT is uncertain. `genotypes` replaces calls by rsID."""
    overrides = genotypes or {}
    return HEADER + "".join(
        f"{chromosome}\t{position}\t{rsid}\t{ref}\t{alt}\t.\tPASS\t.\tGT\t{overrides.get(rsid, genotype)}\n"
        for chromosome, position, rsid, ref, alt, genotype in _LINES
    )
