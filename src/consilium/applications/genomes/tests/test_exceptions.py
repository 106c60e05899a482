"""The genes for which PharmCAT documents rules beyond matching a diplotype. The positions are invented."""

from itertools import combinations_with_replacement

import pytest

from consilium.applications.genomes import client
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.formats import fhir
from consilium.applications.genomes.formats.panels import parse_panel
from consilium.applications.genomes.tests.files import line

POOR, INTERMEDIATE, NORMAL = (f"{level} Metabolizer" for level in ("Poor", "Intermediate", "Normal"))
DPYD_SITES = {100: "", 200: "", 300: "", 400: "", 500: "rs75017182", 600: "rs56038477"}
DPYD_ALLELES = {
    "Reference": ("", 1),
    "*2A": ("100=T", 0),
    "*13": ("200=T", 0),
    "*5": ("300=T", 1),
    "*9A": ("400=T", 1),
    "intronic": ("500=T", 0.5),
    "HapB3": ("500=T 600=T", 0.5),
}


def call(folder, gene, sites, alleles, genotypes):
    """Call a gene whose alleles have activity values. A site that `genotypes` omits has the reference."""
    phenotypes = [
        f"{gene},{first}/{second},{(POOR, INTERMEDIATE, NORMAL)[int(alleles[first][1] + alleles[second][1])]}\n"
        for first, second in combinations_with_replacement(alleles, 2)
    ]
    files = {
        "regions.bed": f"chr1\t0\t1000\t{gene}\n",
        "positions.csv": "gene,chromosome,position,rsid,ref,alts\n"
        + "".join(f"{gene},chr1,{position},{rsid},C,T\n" for position, rsid in sites.items()),
        "alleles.csv": "gene,allele,differs_from_reference\n"
        + "".join(f"{gene},{name},{changes}\n" for name, (changes, _) in alleles.items()),
        "phenotypes.csv": "gene,diplotype,phenotype\n" + "".join(phenotypes),
    }
    lines = [line(f"{position} C T {genotypes.get(position, '0/0')}") for position in sites]
    (path := folder / "person.vcf").write_text(sample.HEADER + "".join(lines))
    return client.call_file(path, parse_panel(files))[0]


@pytest.mark.parametrize(
    ("genotypes", "phenotype", "variants"),
    [
        ({}, NORMAL, ""),
        ({100: "1/1", 300: "0/1"}, POOR, "*2A *2A *5"),
        ({300: "1/1", 400: "0/1"}, NORMAL, "*5 *5 *9A"),
        ({100: "0/1", 300: "0/1", 400: "0/1"}, INTERMEDIATE, "*2A *5 *9A"),
        ({100: "0/1", 200: "0/1", 300: "0/1"}, POOR, "*2A *13 *5"),
        ({100: "0|1", 200: "0|1"}, INTERMEDIATE, "*2A *13"),
        ({100: "0|1", 200: "1|0", 300: "0|1"}, POOR, "*2A *13 *5"),
        ({100: "1/1", 200: "./.", 300: "0/1"}, POOR, "*2A *2A *5"),
        ({100: "0/1", 200: "./.", 300: "1/1"}, "uncertain", "*2A *5 *5"),
        ({500: "0/1", 600: "0/1", 300: "1/1"}, INTERMEDIATE, "*5 *5 HapB3"),
        ({500: "0/1", 300: "1/1"}, INTERMEDIATE, "*5 *5 intronic"),
        ({600: "0/1"}, NORMAL, ""),
        ({500: "./.", 600: "0/1", 300: "1/1"}, INTERMEDIATE, "*5 *5 HapB3"),
    ],
)
def test_the_two_dpyd_variants_with_the_lowest_function_decide(tmp_path, genotypes, phenotype, variants):
    gene_call = call(tmp_path, "DPYD", DPYD_SITES, DPYD_ALLELES, genotypes)
    assert (gene_call.phenotype, sorted(gene_call.variants)) == (phenotype, sorted(variants.split()))
    assert all(variant in gene_call.conclusion for variant in gene_call.variants)


def test_slco1b1_falls_back_to_its_main_variant_and_states_no_genotype(tmp_path):
    sites, alleles = {100: "rs4149056", 200: ""}, {"*1": ("", 1), "*5": ("100=T", 0), "*9": ("200=T", 1)}
    gene_call = call(tmp_path, "SLCO1B1", sites, alleles, {100: "1/1", 200: "0/1"})
    assert gene_call.phenotype == POOR
    assert "dataAbsentReason" in fhir.genotype(gene_call, "g", fhir.Provenance(b"", "", ""))
    assert call(tmp_path, "TPMT", sites, alleles, {100: "1/1", 200: "0/1"}).phenotype == "uncertain"
