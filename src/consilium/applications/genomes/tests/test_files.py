"""`consilium genomes call` on the variations of a file, and on damaged or unsuitable files."""

import gzip
import json
import sys
import tracemalloc

import pytest
from typer.testing import CliRunner

from consilium.applications.genomes import client
from consilium.applications.genomes.cli import app
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats import vcf
from consilium.applications.genomes.formats.panels import parse_panel
from consilium.applications.genomes.formats.splitting import region_names, split
from consilium.applications.genomes.tests.files import DATA, as_bcf, bgzipped, line, needs_data, write_panel
from consilium.ledger.errors import Refused

TEXT = sample.vcf()
RESULT = {
    "CYP2C19": {"phenotype": "Poor Metabolizer", "diplotypes": ["*2/*2"]},
    "TPMT": {"phenotype": "uncertain", "diplotypes": ["*1/*3A", "*3B/*3C"]},
}
STATED = "##reference=GRCh38"


@pytest.fixture
def run(tmp_path):
    panel = write_panel(tmp_path / "panel")

    def run(content, panel=panel):
        path = tmp_path / "genome"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        done = CliRunner().invoke(app, ["call", str(path), "--panel", str(panel), "--json"])
        value = json.loads(done.stdout)
        assert (done.exit_code != 0) == ("error" in value)
        return value

    return run


VARIATIONS = {
    "plain": TEXT,
    "no prefix": TEXT.replace("\nchr", "\n"),
    "CRLF": TEXT.replace("\n", "\r\n"),
    "byte order mark": "\ufeff" + TEXT,
    "blank lines": TEXT + "\n\n",
    "no final line break": TEXT[:-1],
    "gzip": gzip.compress(TEXT.encode()),
    "unsorted": sample.HEADER + "".join(reversed(TEXT.removeprefix(sample.HEADER).splitlines(True))),
    "undeclared fields": TEXT.replace("\t.\tGT\t", "\tAF=0.5;DB\tGT\t").replace("##FORMAT", "##note"),
    "Latin-1 header": TEXT.replace(STATED, f"{STATED}\n##source=Universität").encode("latin-1"),
    "reference path": TEXT.replace("GRCh38", "file:///data/Homo_sapiens_assembly38.fasta"),
    "contig length": TEXT.replace(STATED, "##reference=genome.fa\n##contig=<ID=10,length=133797422>"),
    "lifted over": TEXT.replace(STATED, f"{STATED}\n##liftOverCommand=hg19ToHg38.over.chain hg19.fa"),
}


@pytest.mark.parametrize("content", VARIATIONS.values(), ids=VARIATIONS)
def test_vcf_format_variations_give_the_same_calls(run, content):
    assert run(content) == RESULT


@pytest.mark.parametrize("write", [bgzipped, as_bcf])
def test_a_complete_binary_vcf_is_read_and_a_truncated_one_is_rejected(run, tmp_path, write):
    whole = write(tmp_path / "whole", TEXT).read_bytes()
    assert run(whole) == RESULT
    for size in (5, 20, len(whole) // 2, len(whole) - 28, len(whole) - 1):
        assert run(whole[:size])["error"]["code"] == "genomes.truncated", size


def test_a_plain_vcf_that_is_truncated_within_any_line_is_rejected(tmp_path):
    path, panel = tmp_path / "cut.vcf", parse_panel(sample.PANEL_FILES)
    for size in range(len(TEXT)):
        if size < len(sample.HEADER) or "\n" not in TEXT[size - 1 : size + 1]:
            path.write_text(TEXT[:size])
            with pytest.raises(Refused, match=r"genomes\.truncated"):
                client.call_file(path, panel)


REFUSED = {
    "GRCh37": (TEXT.replace("GRCh38", "GRCh37"), "other_build", "GRCh37"),
    "hg19 path": (TEXT.replace("GRCh38", "/data/ucsc.hg19.fasta"), "other_build", "hg19"),
    "1000 Genomes": (TEXT.replace("GRCh38", "human_g1k_v37.fasta"), "other_build", "g1k_v37"),
    "T2T": (TEXT.replace("GRCh38", "chm13v2.0.fa"), "other_build", "chm13"),
    "assembly": (TEXT.replace(STATED, f"{STATED}\n##contig=<ID=6,assembly=b37>"), "other_build", "b37"),
    "length": (TEXT.replace(STATED, f"{STATED}\n##contig=<ID=10,length=135534747>"), "other_build", "GRCh37"),
    "reference base": (TEXT.replace("rs4244285\tG", "rs4244285\tC"), "other_build", "chr10:94781859"),
    "no build": (TEXT.replace(f"{STATED}\n", ""), "unknown_build", "genome build"),
    "two samples": (TEXT.replace("EXAMPLE", "A\tB"), "multi_sample", "2 samples"),
    "an unnamed sample": (TEXT.replace("1/1", "1/1\t0/0"), "multi_sample", "line 10"),
    "no sample": (TEXT.replace("\tFORMAT\tEXAMPLE", ""), "bad_vcf", "no sample"),
    "short line": (TEXT.replace("\tGT\t1/1", ""), "truncated", "line 10"),
    "cut value": (TEXT + line("5 A C 0/1:35 GT:DP")[:-2], "truncated", "line 12"),
    "cut gzip": (gzip.compress(TEXT.encode())[:-9], "truncated", "truncated"),
    "damaged gzip": (gzip.compress(TEXT.encode())[:-8] + bytes(8), "bad_vcf", "damaged"),
    "bad position": (TEXT.replace("1000000", "1e6"), "bad_vcf", "line 5"),
    "bad genotype": (TEXT.replace("1/1", "A/A"), "bad_vcf", "chr10:94781859"),
    "other format": ("rsid,genotype\nrs4244285,AA\n", "bad_vcf", "fileformat"),
    "endless line": (gzip.compress(TEXT.encode() + b"A" * 2 * vcf.LINE_BYTES_MAX, 1), "bad_vcf", "more than"),
}


@pytest.mark.parametrize(("content", "code", "detail"), REFUSED.values(), ids=REFUSED)
def test_an_invalid_vcf_is_rejected_with_a_specific_error_code(run, content, code, detail):
    error = run(content)["error"]
    assert error["code"] == f"genomes.{code}"
    assert detail in error["detail"]


@needs_data
def test_many_matching_positions_prove_the_build_without_a_header(run):
    def stripped(name):
        lines = (DATA / "people" / name).read_text().splitlines(True)
        return "".join(one for one in lines if "GRCh38" not in one)

    assert run(stripped("P29.vcf"), DATA)["CYP2C19"] == {
        "phenotype": "Poor Metabolizer",
        "diplotypes": ["*2/*3"],
    }
    assert run(stripped("P28.vcf"), DATA)["error"]["code"] == "genomes.unknown_build"


def test_the_error_for_a_missing_genomes_extra_says_how_to_install_it(run, monkeypatch):
    monkeypatch.setitem(sys.modules, "pysam", None)
    error = run(TEXT)["error"]
    assert error["code"] == "genomes.extra_missing"
    assert "pip install '.[genomes]'" in error["detail"]


def test_splitting_does_not_keep_the_file_in_memory(tmp_path):
    path, panel = tmp_path / "large.vcf", parse_panel(sample.PANEL_FILES)
    path.write_text(TEXT + "".join(line(f"{at} A C 0/1 GT PASS NOTE={'x' * 400}") for at in range(1, 10_001)))
    tracemalloc.start()
    try:
        assert split(path, panel, tmp_path).remainder_lines == 10_001
        assert tracemalloc.get_traced_memory()[1] < path.stat().st_size / 4
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("file", "old", "new", "detail"),
    [
        ("positions.csv", "ref,alts", "ref,other", "the column alts is missing"),
        ("positions.csv", "94761900", "many", "line 2: 'many' is not a position"),
        ("alleles.csv", "94781859=A", "94781859=T", "does not list '94781859=T'"),
        ("alleles.csv", "CYP2C19,*3", "CYP2C19,*2", "line 4"),
        ("phenotypes.csv", "*2/*3", "*2/*1", "two phenotypes"),
        ("regions.bed", " APOE", "", "line 3"),
        ("regions.bed", "chr19 44905000 44910000", "chr10 94855999 94860000", "CYP2C19 and APOE overlap"),
        ("regions.bed", "APOE", "A_VERY_LONG_NAME", "at most 11 characters"),
        ("regions.bed", "94856000", "94770000", "contains the position chr10:94780653"),
    ],
)
def test_a_bad_panel_is_refused(file, old, new, detail):
    with pytest.raises(Refused, match=r"genomes\.bad_panel") as refusal:
        region_names(parse_panel({**sample.PANEL_FILES, file: sample.PANEL_FILES[file].replace(old, new)}))
    assert detail in refusal.value.detail


def test_a_panel_saved_by_a_spreadsheet_has_the_same_digest(tmp_path):
    saved = {
        name: "\ufeff" + text.replace(",", ";").replace("\n", "\r\n")
        for name, text in sample.PANEL_FILES.items()
    }
    assert client.read_panel(write_panel(tmp_path, saved)).digest == parse_panel(sample.PANEL_FILES).digest
