"""Drug-gene results."""

import csv
import json

import pytest

from consilium.formats import decision_support as cds
from tests.unit.formats.decision_support.examples import DRUG_GENES, check, concept, kinds, phenotype

pytestmark = pytest.mark.extended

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


@pytest.mark.parametrize(
    ("record", "drug", "expected"),
    [
        (phenotype("HLA-A", "*31:01 positive"), "Carbamazepine", "warning gene"),
        (phenotype("G6PD", "Deficient"), "Nitrofurantoin", "warning gene"),
        (observation("MT-RNR1 m.1555A>G", valueString="Detected"), "Gentamicin", "warning gene"),
        ({"resourceType": "Condition", "code": concept("G6PD deficiency")}, "Rasburicase", "warning gene"),
        ({"resourceType": "Condition", "code": concept("icd|D55.0")}, "Dapsone", "warning gene"),
        (
            {"resourceType": "Condition", "code": concept("Malignant hyperthermia")},
            "Sevoflurane",
            "warning gene",
        ),
        (phenotype("G6PD", "Normal"), "Nitrofurantoin", "info gene"),
        (phenotype("CYP3A5", "Normal Metabolizer"), "Tacrolimus", "warning gene"),
        (observation("HLA-B*57:01", valueString="Positive"), "Abacavir", "warning gene"),
        (observation("HLA-B*57:01", valueString="Negative"), "Abacavir", "info gene"),
        (observation("HLA-B*57:01", valueString="Negative"), "Allopurinol", "info no-alerts"),
        (phenotype("CYP2D6", "Poor Metabolizer"), "Fluoxetine", "info no-alerts"),
    ],
)
def test_a_result_or_diagnosis_warns_without_a_table_unless_it_is_normal(record, drug, expected):
    assert set(kinds(check([record], [drug]))) == {expected}


def test_a_table_for_one_ingredient_does_not_remove_the_warning_for_another():
    table = (
        "drug,gene1,phenotype1,recommendation\nomeprazole,CYP2C19,Poor Metabolizer,Use the standard dose.\n"
    )
    assert kinds(check([POOR], ["omeprazole / clopidogrel"], table)) == ["warning gene", "info gene"]


def test_exactly_the_final_cpic_pairs_of_levels_a_and_b_raise_an_alert(test_data):
    pairs = list(csv.DictReader((test_data / "medications/cpic-pairs.csv").read_text().splitlines()))
    actionable = {
        (pair["Gene"], pair["Drug"])
        for pair in pairs
        if pair["CPICLevel"] in ("A", "B") and pair["CPICLevelStatus"] == "Final"
    }
    assert len(actionable) == 110
    for pair in pairs:
        codes = [f"rxnorm|{pair['RxNorm']}"] if pair["RxNorm"].isdecimal() else []
        for drug in (pair["Drug"], *codes):
            cards = check([phenotype(pair["Gene"], "Poor Metabolizer")], [drug])
            assert ("warning gene" in kinds(cards)) == ((pair["Gene"], pair["Drug"]) in actionable), pair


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
