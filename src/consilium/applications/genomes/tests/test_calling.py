"""Phenotypes from known genomes, and from the ways in which pipelines write the same genotypes."""

import random
import shutil
import subprocess
from dataclasses import replace

import pytest

from consilium.applications.genomes import client
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats.panels import parse_panel
from consilium.applications.genomes.tests.files import DATA, REPEAT_PANEL, known_answers, line, needs_data

PANEL = parse_panel(REPEAT_PANEL)
REFERENCE = {1000: "1000 T C,G 0/0", 1001: "1001 A G 0/0", 1100: "1100 AGGAGTC A 0/0", 1300: "1300 C T 0/0"}
ANY_AT_1300 = "*1/*1 *1/*6 *6/*6"
ANY_REPEAT = "*1/*1 *1/*4 *1/*5 *4/*4 *4/*5 *5/*5"


def block(first, last, values="0/0", keys="GT"):
    return f"{first} N <NON_REF> {values} {keys} . END={last}"


@pytest.fixture
def call(tmp_path):
    def call(replaced, *lines):
        """Call the gene after replacing the reference calls at some positions with these lines."""
        kept = [short for position, short in REFERENCE.items() if position not in replaced]
        path = tmp_path / "one.vcf"
        path.write_text(sample.HEADER + "".join(map(line, (*kept, *lines))))
        return client.call_file(path, PANEL)[0]

    return call


@needs_data
def test_reference_genomes_give_the_expected_calls():
    panel, people = client.read_panel(DATA), known_answers()
    assert len(people) == 29
    for person in people:
        calls = client.call_file(DATA / person["file"], panel)
        assert [one.gene for one in calls] == list(person["genes"])
        for one in calls:
            known = person["genes"][one.gene]
            diplotypes, phenotypes = known["diplotypes_that_fit"], known["phenotypes_that_fit"]
            if isinstance(diplotypes, str):  # A long list is given as its length.
                assert len(one.diplotypes) == int(diplotypes.partition(",")[0]), (person["file"], one.gene)
            else:
                assert sorted(one.diplotypes) == sorted(diplotypes), (person["file"], one.gene)
            assert list(one.phenotypes) == phenotypes
            assert one.phenotype == (phenotypes[0] if len(phenotypes) == 1 else "uncertain")


CASES = {
    "reference": ((), [], "*1/*1"),
    "absent position": ((1300,), [], ANY_AT_1300),
    "no call": ((1300,), ["1300 C T ./."], ANY_AT_1300),
    "single dot": ((1300,), ["1300 C T ."], ANY_AT_1300),
    "no genotype field": ((1300,), ["1300 C T 30 DP"], ANY_AT_1300),
    "half call with the variant": ((1300,), ["1300 C T ./1"], "*1/*6 *6/*6"),
    "half call with the reference": ((1300,), ["1300 C T 0/."], "*1/*1 *1/*6"),
    "haploid call": ((1300,), ["1300 C T 1"], "*1/*6 *6/*6"),
    "triploid call": ((1300,), ["1300 C T 0/1/1"], ANY_AT_1300),
    "index without an allele": ((1300,), ["1300 C T 2/2"], ANY_AT_1300),
    "lower case": ((1300,), ["1300 c t 1/0"], "*1/*6"),
    "no alternative allele": ((1300,), ["1300 C . 0/0"], "*1/*1"),
    "duplicate line": ((1300,), ["1300 C T 0/1", "1300 C T 0/1"], "*1/*6"),
    "contradictory lines": ((), ["1300 C T 1/1"], ""),
    "failed variant": ((1300,), ["1300 C T 1/1 GT LowQual"], ANY_AT_1300),
    "failed reference": ((1300,), ["1300 C T 0/0 GT LowQual;LowDP"], ANY_AT_1300),
    "failed sample filter": ((1300,), ["1300 C T 0/1:LowGQ GT:FT"], ANY_AT_1300),
    "no filter applied": ((1300,), ["1300 C T 0/1:PASS GT:FT ."], "*1/*6"),
    "DeepVariant reference call": ((1300,), ["1300 C T 0/0 GT RefCall"], "*1/*1"),
    "dropped trailing fields": ((1300,), ["1300 C T 0/1 GT:DP:GQ"], "*1/*6"),
    "reference without reads": ((1300,), ["1300 C T 0/0:0 GT:DP"], ANY_AT_1300),
    "block": (REFERENCE, [block(900, 1400)], "*1/*1"),
    "block without coverage": ((1300,), [block(1200, 1400, "0/0:0:0", "GT:GQ:MIN_DP")], ANY_AT_1300),
    "block that ends too early": ((1300,), [block(1200, 1299)], ANY_AT_1300),
    "block of bcftools": ((1300,), ["1200 G <*> 0/0 GT . END=1300;MinDP=9"], "*1/*1"),
    "blocks around a variant": (REFERENCE, [block(900, 1299), "1300 C T,<NON_REF> 0/1"], "*1/*6"),
    "block over a failed variant": (REFERENCE, [block(900, 1400), "1300 C T 0/1 GT LowQual"], ANY_AT_1300),
    "two blocks over a repeat": ((1100,), [block(1090, 1102), block(1103, 1120)], "*1/*1"),
    "block over part of a repeat": ((1100,), [block(1090, 1102)], ANY_REPEAT),
    "unspecified other allele": ((1300,), ["1300 C T,<NON_REF> 0/2"], ""),
    "joined alleles": ((1000,), ["1000 T G,C 1/2"], "*2/*3"),
    "split alleles": ((1000,), ["1000 T C 1/0", "1000 T G 0/1"], "*2/*3"),
    "split with missing indexes": ((1000,), ["1000 T C 1/.", "1000 T G ./1"], "*2/*3"),
    "split homozygote": ((1000,), ["1000 T C 0/0", "1000 T G 1/1"], "*3/*3"),
    "split heterozygote": ((1000,), ["1000 T C 0/1", "1000 T G 0/0"], "*1/*2"),
    "split with one line failed": ((1000,), ["1000 T C 0/0", "1000 T G ./."], "*1/*1 *1/*3 *3/*3"),
    "unknown allele": ((1300,), ["1300 C A 0/1"], ""),
    "unknown allele on its own line": ((), ["1300 C A 0/1"], ""),
    "unknown allele that is not carried": ((1300,), ["1300 C A,T 0/2"], "*1/*6"),
    "unknown combination": ((1000, 1001), ["1000 T G 1/1", "1001 A G 1/1"], ""),
    "variant at another position": ((), ["1250 G A 1/1", "1300 C CA 0/1"], "*1/*1"),
    "unknown deletion of a position": ((), ["1298 GACT G 0/1"], ""),
    "deletion that is not carried": ((1300,), ["1298 GACT G 0/0"], ANY_AT_1300),
    "spanning deletion": ((1300,), ["1300 C T,* 1/2"], ""),
    "structural deletion": ((), ["500 N <DEL> 0/1 GT PASS SVTYPE=DEL;END=5000"], ""),
    "structural variant that is not carried": ((1300,), ["500 N <DEL> 0/0 GT PASS END=5000"], ANY_AT_1300),
    "two bases on one line": ((1000, 1001), ["1000 TA CA,TG 1/2"], "*2/*10"),
    "two bases on one haplotype": ((1000, 1001), ["1000 TA CG 0/1"], ""),
    "shortest insertion": ((1100,), ["1100 A AGGAGTC 0/1"], "*1/*5"),
    "padded deletion": ((1100,), ["1099 CAGGAGTCGG CAGG 1/1"], "*4/*4"),
    "split insertion and deletion": ((1100,), ["1100 A AGGAGTC 0/1", "1100 AGGAGTC A 1/0"], "*4/*5"),
    "shifted insertion": ((1100,), [block(1090, 1105), "1106 C CGGAGTC 0/1"], "*1/*5"),
    "rotated deletion": ((1100,), ["1102 GAGTCGG G 0/1"], "*1/*4"),
    "shifted deletion": ((1100,), ["1106 CGGAGTC C 1/1"], "*4/*4"),
    "shift over unknown bases": ((), ["1112 C CGGAGTC 0/1"], "*1/*1 *1/*5 *5/*5"),
    "other insertion nearby": ((), ["1130 T TGGAGTC 0/1"], "*1/*1"),
    "unknown repeat count": ((1100,), ["1100 A AGGAGTCGGAGTC 0/1"], ""),
    "unphased": ((1000, 1300), ["1000 T C 0/1", "1300 C T 0/1"], "*1/*7 *2/*6"),
    "same haplotype": ((1000, 1300), ["1000 T C 1|0", "1300 C T 1|0"], "*1/*7"),
    "opposite haplotypes": ((1000, 1300), ["1000 T C 0|1", "1300 C T 1|0"], "*2/*6"),
    "one phased call": ((1000, 1300), ["1000 T C 0|1", "1300 C T 0/1"], "*1/*7 *2/*6"),
    "one phase set": ((1000, 1300), ["1000 T C 0|1:7 GT:PS", "1300 C T 1|0:7 GT:PS"], "*2/*6"),
    "two phase sets": ((1000, 1300), ["1000 T C 0|1:7 GT:PS", "1300 C T 1|0:8 GT:PS"], "*1/*7 *2/*6"),
    "two GATK phase groups": (
        (1000, 1300),
        ["1000 T C 0|1:a GT:PID", "1300 C T 0|1:b GT:PID"],
        "*1/*7 *2/*6",
    ),
}


@pytest.mark.parametrize(("replaced", "lines", "expected"), CASES.values(), ids=CASES)
def test_exactly_the_diplotypes_that_fit_are_listed(call, replaced, lines, expected):
    assert call(replaced, *lines).diplotypes == tuple(expected.split())


def test_an_uncertain_result_gives_its_reason(call):
    assert call(()).conclusion == "GENE *1/*1: Normal."
    assert call((1001,), "1001 A G 1/1").phenotype == "Indeterminate"
    uncertain = {
        "no reliable call at chr1:1300": call((1300,)),
        "Phasing would decide between *1/*7 and *2/*6": call((1000, 1300), "1000 T C 0/1", "1300 C T 0/1"),
        "The calls at chr1:1300 match no allele": call((1300,), "1300 C A 0/1"),
        "No pair of the panel's alleles": call((1000, 1001), "1000 T G 1/1", "1001 A G 1/1"),
    }
    for reason, result in uncertain.items():
        assert result.phenotype == "uncertain"
        assert reason in result.conclusion


@pytest.mark.extended
@needs_data
@pytest.mark.integration
@pytest.mark.skipif(not shutil.which("bcftools"), reason="bcftools is not installed; see .ci/install-tools")
def test_files_that_bcftools_has_rewritten_give_the_same_calls(tmp_path):
    panel = client.read_panel(DATA)
    for person in known_answers():
        original, rewritten = DATA / person["file"], tmp_path / "rewritten"
        expected_calls = client.call_file(original, panel)
        for conversion in (("norm", "-m-", "-Oz"), ("view", "--trim-alt-alleles", "-Ou")):
            subprocess.run(
                ["bcftools", *conversion, "-o", rewritten, original], check=True, capture_output=True
            )
            assert client.call_file(rewritten, panel) == expected_calls, (person["file"], conversion)


@needs_data
def test_every_allele_of_the_known_panel_is_found_in_a_gvcf(tmp_path):
    """Write each allele beside a random second one, as phased variants with reference blocks between them."""
    panel, choices, path = client.read_panel(DATA), random.Random(1), tmp_path / "one.g.vcf"
    for gene in panel.genes:
        only_gene = replace(panel, genes=(gene,))
        for name in gene.alleles:
            pair, lines, position = (
                (name, choices.choice(list(gene.alleles))),
                [],
                gene.sites[0].position - 50,
            )
            for index, site in enumerate(gene.sites):
                alleles = [choices.choice(sorted(gene.alleles[one][index])) for one in pair]
                if alts := sorted(set(alleles) - {site.ref}):
                    genotype = "|".join(str([site.ref, *alts].index(one)) for one in alleles)
                    lines += [block(position, site.position - 1)] if position < site.position else []
                    lines.append(f"{site.position} {site.ref} {','.join(alts)},<NON_REF> {genotype}")
                    position = site.last + 1
            lines.append(block(position, gene.sites[-1].last + 50))
            path.write_text(sample.HEADER + "".join(line(one, gene.sites[0].chromosome) for one in lines))
            (result,) = client.call_file(path, only_gene)
            assert [set(one.split("/")) for one in result.diplotypes] == [set(pair)], (gene.name, pair)
