"""Drug-gene results."""

import json

import pytest

from consilium.formats import decision_support as cds
from tests.unit.formats.decision_support.examples import DRUG_GENES, check, concept, kinds, phenotype

POOR = phenotype("CYP2C19", "Poor Metabolizer")
GENE = {
    "code": concept("loinc|48018-6"),
    "valueCodeableConcept": concept("http://www.genenames.org|HGNC:2621"),
}


def observation(code, **elements):
    return {"resourceType": "Observation", "status": "final", "code": concept(code), **elements}


GENOTYPE = observation("loinc|84413-4", id="g", valueCodeableConcept={"text": "*2/*2"}, component=[GENE])


@pytest.mark.parametrize(
    "records",
    [
        [POOR],
        [observation("loinc|79714-2", valueCodeableConcept=concept("loinc|LA9657-3"))],
        [observation("loinc|53040-2", valueCodeableConcept=concept("Poor metaboliser"), component=[GENE])],
        [observation("CYP2C19 phenotype", valueString="*2/*2 (poor metabolizer)")],
        [
            GENOTYPE,
            observation(
                "loinc|53040-2", valueString="Poor metabolizer", derivedFrom=[{"reference": "Observation/g"}]
            ),
        ],
        [POOR, phenotype("CYP2C19", None), phenotype("CYP2C9", "Normal Metabolizer")],
    ],
)
def test_different_laboratory_result_formats_match_the_same_drug_gene_rule(records):
    (card,) = check(records, ["Plavix 75 mg"], DRUG_GENES)
    assert (card.kind, card.indicator, card.rule.row) == ("gene", "warning", "3")
    assert card.paragraphs == ("Use prasugrel or ticagrelor.",)


@pytest.mark.parametrize(
    "records",
    [
        [phenotype("CYP2C19", None)],
        [phenotype("CYP2C19", "uncertain")],
        [phenotype("CYP2C19", "Not a poor metabolizer")],
        [phenotype("CYP2C19", "Normal or intermediate metabolizer")],
        [GENOTYPE],
        [POOR, phenotype("CYP2C19", "Normal Metabolizer")],
        [cds.ChartRecord(phenotype("CYP2C19", "Normal Metabolizer"), is_confirmed=False)],
    ],
)
def test_an_uncertain_phenotype_is_never_taken_as_normal(records):
    (card,) = check(records, ["Clopidogrel"], DRUG_GENES)
    assert (card.indicator, card.summary) == ("warning", "Drug-gene result: Clopidogrel (CYP2C19 uncertain)")


def test_an_uncertain_card_lists_each_possible_recommendation():
    result = phenotype("CYP2C19", None, note=[{"text": "Intermediate Metabolizer or Poor Metabolizer fit."}])
    (card,) = check([result], ["Clopidogrel"], DRUG_GENES)
    assert [one.rpartition(": ")[2] for one in card.paragraphs[1:]] == [
        "Avoid the standard dose.",
        "Use prasugrel or ticagrelor.",
    ]


@pytest.mark.parametrize(
    ("stated", "indicator", "text"),
    [
        ("Extensive metabolizer", "info", "Use the standard dose."),
        ("Indeterminate", "warning", "no recommendation"),
        ("Likely Poor Metabolizer", "warning", "does not list this result"),
    ],
)
def test_each_phenotype_gets_a_card_with_the_expected_urgency_and_text(stated, indicator, text):
    (card,) = check([phenotype("CYP2C19", stated)], ["Clopidogrel"], DRUG_GENES)
    assert card.indicator == indicator
    assert text in card.text()


def test_a_missing_result_is_reported_and_an_erroneous_one_counts_as_missing():
    for records in ([], [{**POOR, "status": "entered-in-error"}]):
        cards = check(records, ["Clopidogrel"], DRUG_GENES)
        assert kinds(cards) == ["info no-alerts"]
        assert "Not checked: Clopidogrel against the gene CYP2C19." in cards[0].text()


def test_a_drug_gene_rule_can_depend_on_two_genes():
    tpmt, nudt15 = phenotype("TPMT", "Poor Metabolizer"), phenotype("NUDT15", "Normal Metabolizer")
    assert [check(one, ["Azathioprine"], DRUG_GENES)[0].rule.row for one in ([tpmt, nudt15], [tpmt])] == [
        "5",
        "6",
    ]


def test_a_known_drug_gene_pair_gets_a_card_without_a_table():
    (card,) = check([POOR], ["Clopidogrel"])
    assert (card.kind, card.rule.name) == ("gene", "drug-gene pairs")


def test_the_sample_genomes_get_the_expected_drug_gene_recommendations(test_data):
    folder = test_data / "genomics"
    table, answers = (folder / "advice.csv").read_text(), json.loads((folder / "answers.json").read_text())
    compared = 0
    for person in answers["people"]:
        fits = {gene: one["phenotypes_that_fit"] for gene, one in person["genes"].items()}
        records = [phenotype(gene, found[0] if len(found) == 1 else None) for gene, found in fits.items()]
        for drug, row in person["advice_row"].items():
            (card,) = check(records, [drug], table)
            assert (card.rule.row or ("uncertain" in card.summary and "uncertain")) == str(row), (
                drug,
                card.text(),
            )
            compared += 1
    assert compared == 29 * 6
