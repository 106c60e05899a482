"""Panels and VCF files for the tests."""

import json
import os
from pathlib import Path

import pysam
import pytest

from consilium.applications.genomes.demo import sample

DATA = (
    Path(os.environ.get("CONSILIUM_TEST_DATA", Path(__file__).resolve().parents[6] / "shared/data"))
    / "genomics"
)
needs_data = pytest.mark.skipif(not DATA.is_dir(), reason="CONSILIUM_TEST_DATA has no folder `genomics`")

REPEAT_PANEL = {
    "regions.bed": "chr1\t900\t1400\tGENE\n",
    # The reference from 1100 on is A GGAGTC GGAGTC GGAGTC T.
    "positions.csv": """gene,chromosome,position,rsid,ref,alts
GENE,chr1,1000,,T,C G
GENE,chr1,1001,,A,G
GENE,chr1,1100,,AGGAGTC,A AGGAGTCGGAGTC
GENE,chr1,1300,,C,T
""",
    "alleles.csv": """gene,allele,differs_from_reference
GENE,*1,
GENE,*2,1000=C
GENE,*3,1000=G
GENE,*4,1100=A
GENE,*5,1100=AGGAGTCGGAGTC
GENE,*6,1300=T
GENE,*7,1000=C 1300=T
GENE,*10,1001=G
""",
    "phenotypes.csv": "gene,diplotype,phenotype\nGENE,*1/*1,Normal\nGENE,*7/*1,Reduced\nGENE,*2/*6,Poor\n",
}


def known_answers():
    return json.loads((DATA / "answers.json").read_text())["people"]


def write_panel(folder, files=sample.PANEL_FILES):
    folder.mkdir(exist_ok=True)
    for name, text in files.items():
        (folder / name).write_text(text)
    return folder


def line(short, chromosome="chr1"):
    """Expand `POS REF ALT SAMPLE [FORMAT [FILTER [INFO]]]` to a VCF line."""
    position, ref, alt, values, *given = short.split()
    keys, filters, info = (*given, *("GT", "PASS", ".")[len(given) :])
    return "\t".join((chromosome, position, ".", ref, alt, ".", filters, info, keys, values)) + "\n"


def bgzipped(path, text):
    with pysam.BGZFile(str(path), "wb") as file:
        file.write(text.encode())
    return path


def as_bcf(path, text):
    """Write a BCF file. Unlike a VCF, it must declare its contigs."""
    names = dict.fromkeys(one.split("\t")[0] for one in text.splitlines() if not one.startswith("#"))
    source = path.with_suffix(".source")
    source.write_text(text.replace("#CHROM", "".join(f"##contig=<ID={name}>\n" for name in names) + "#CHROM"))
    with (
        pysam.VariantFile(str(source)) as read,
        pysam.VariantFile(str(path), "wb", header=read.header) as written,
    ):
        for record in read:
            written.write(record)
    return path


def data_lines(text):
    return [one for one in text.splitlines() if not one.startswith("#")]
