"""A pair of drugs is reported as checked only if the classes, prodrugs and enantiomers of both are known."""

import csv

import pytest

from consilium.formats import decision_support as cds
from consilium.formats.decision_support.vocabulary import vocabulary
from consilium.formats.fhir.partly_converted import PARTLY_CONVERTED
from tests.unit.formats.decision_support.examples import (
    TODAY,
    allergy,
    check,
    concept,
    kinds,
    order,
    rules,
    status,
    taken,
)

CHECKED, NOT_CHECKED = ["info no-alerts"], ["warning not-checked"]
ALLERGY, CROSS_REACTION = ["critical allergy"], ["warning allergy"]
DRUGS = """system,code,name,ingredients,atc
rxnorm,901,zorblaxone 5 MG Oral Tablet [Zorbex],zorblaxone;rxnorm|900,N07XX99
rxnorm,902,levetiracetam 500 MG Oral Tablet [Levex],levetiracetam;rxnorm|114477,
rxnorm,903,naloxone 0.5 MG / zorblaxone 5 MG Oral Tablet,naloxone;rxnorm|7242;zorblaxone;rxnorm|900,
rxnorm,904,naloxone 0.5 MG,naloxone;rxnorm|7242,
rxnorm,905,zorbafen 5 MG Oral Tablet,zorbafen,M01AE99
"""
MARK = {"modifierExtension": [{"url": PARTLY_CONVERTED, "valueString": "also with cefalexin"}]}


@pytest.mark.parametrize(
    ("allergen", "medication", "expected"),
    [
        ("citalopram", "escitalopram 10 MG", ALLERGY),
        ("capecitabine", "fluorouracil", ALLERGY),
        ("phenytoin", "fosphenytoin", ALLERGY),
        ("acyclovir", "valacyclovir", ALLERGY),
        ("NSAIDs", "nabumetone", ALLERGY),
        ("salicylates", "sulfasalazine", ALLERGY),
        ("sulfonamides", "celecoxib", CROSS_REACTION),
        ("carbamazepine", "phenytoin", CROSS_REACTION),
        ("sertraline", "citalopram", CROSS_REACTION),
        ("metoprolol", "stanozolol", CHECKED),
        ("Macrolide antibiotics", "amoxicillin", CHECKED),
        ("antibiotics", "vancomycin", ALLERGY),
        ("penicillin", "aztreonam", CHECKED),
        ("Vitamin B12", "Vitamin B6 50 mg", CHECKED),
        ("Vitamin K", "Vitamin C 500 mg", CHECKED),
        ("metformin", "Zorbacillin", NOT_CHECKED),
        ("penicillin", "Zorbacillin", [*ALLERGY, *NOT_CHECKED]),
        ("sulfonamides", "NSAID", NOT_CHECKED),
        ("metformin", "Zorblax salicylate", NOT_CHECKED),
        ("metformin", "potassium nitrate 50 MG / sodium fluoride 2 MG", NOT_CHECKED),
    ],
)
def test_classes_prodrugs_and_enantiomers_are_compared(allergen, medication, expected):
    assert kinds(check([allergy(allergen)], [medication])) == expected


def test_a_prodrug_duplicates_its_active_substance_and_has_its_interactions():
    assert kinds(check([taken("azathioprine")], ["mercaptopurine"])) == ["warning duplicate"]
    table = "first,second,severity,sentence\nphenytoin,warfarin,major,Monitor both.\n"
    assert kinds(check([taken("warfarin")], ["fosphenytoin"], table)) == ["critical interaction"]


@pytest.mark.parametrize(
    ("records", "medication", "expected"),
    [
        ([allergy("phenytoin")], "rxnorm|901", NOT_CHECKED),
        ([allergy("Zorbex")], "phenytoin", NOT_CHECKED),
        ([taken("rxnorm|901")], "phenytoin", NOT_CHECKED),
        ([], "rxnorm|901", CHECKED),
        ([allergy("Zorbex")], "rxnorm|903", [*ALLERGY, *NOT_CHECKED]),
        ([allergy("NSAIDs")], "rxnorm|905", [*ALLERGY, *NOT_CHECKED]),
        ([allergy("Allergy to Levex")], "levetiracetam", ALLERGY),
        ([taken("Levex 500 mg tablet")], "levetiracetam", ["warning duplicate"]),
        ([allergy()], "Levex 500 mg", CHECKED),
        ([allergy()], "Levex Plus 500 mg", NOT_CHECKED),
        ([allergy()], "Levex 500 mg / Quux 5 mg", NOT_CHECKED),
        ([allergy()], "rxnorm|904|naloxone / Quux", NOT_CHECKED),
    ],
)
def test_a_drug_table_supplies_ingredients_and_brands_but_rules_out_no_relation(
    records, medication, expected
):
    assert kinds(check(records, [medication], DRUGS)) == expected


def test_the_card_names_the_unknown_ingredient_whichever_code_comes_first():
    codings = [*concept("rxnorm|904")["coding"], *concept("rxnorm|903")["coding"]]
    (card,) = check([allergy()], [order("", medicationCodeableConcept={"coding": codings})], DRUGS)
    assert card.paragraphs[0].endswith("are not known, so an alert may be missing: zorblaxone.")


def test_only_a_checked_order_gets_the_answer_no_alerts():
    (card,) = check([allergy()], ["Metformin"])
    assert card.paragraphs[0].startswith("Checked for drug allergies and duplicate therapy")
    assert kinds(check([allergy()], [{"resourceType": "ServiceRequest"}])) == ["info not-checked"]


def test_a_partly_converted_record_keeps_its_alert_and_the_card_says_so():
    cards = check([allergy(**MARK)], ["Amoxicillin"])
    assert kinds(cards) == [*ALLERGY, *NOT_CHECKED]
    assert "only partly converted. Its source also says: also with cefalexin" in cards[0].text()
    resolved_allergy = allergy(clinicalStatus=status("clinical", "resolved"), **MARK)
    assert kinds(check([resolved_allergy], ["Metformin"])) == NOT_CHECKED
    assert kinds(check([taken("Ibuprofen", **MARK)], ["Naproxen"])) == ["warning duplicate"]
    (card,) = check([taken("Ibuprofen", **MARK)], ["Metformin"])
    assert (card.kind, "partly converted" in card.text()) == ("no-alerts", True)


def test_the_built_in_lists_refer_only_to_their_own_entries():
    substances, classes = vocabulary().substances, vocabulary().classes
    for substance in substances.values():
        assert classes.keys() >= set(substance.classes)
        assert substances.keys() >= set(substance.form_of)
    for drug_class in classes.values():
        assert classes.keys() >= {*drug_class.parents, *drug_class.cross_reacts}


@pytest.mark.extended
@pytest.mark.parametrize("step", [20, pytest.param(1, marks=pytest.mark.soak)])
def test_an_rxnorm_product_is_never_reported_as_unrelated_to_its_own_ingredients(test_data, step):
    text = (test_data / "medications/rxnorm-products.csv").read_text()
    products, with_table, without_table = (
        list(csv.DictReader(text.splitlines()))[::step],
        rules(text),
        rules(),
    )
    checked_counts = {with_table: 0, without_table: 0}
    for product in products:
        draft = order(f"rxnorm|{product['code']}|{product['name']}")
        allergens = product["ingredients"].split(";")[::2]
        for rule_set in checked_counts:
            records = [cds.ChartRecord(allergy(allergens[-1], category=["medication"]))]
            (first_card, *_) = cds.check_orders(cds.Chart(records, rule_set, TODAY), [draft])
            assert first_card.indicator != "info", product
            assert first_card.indicator == "critical" or rule_set is without_table, product
            checked_counts[rule_set] += rule_set.identify(
                product["name"], [f"rxnorm|{product['code']}"]
            ).is_complete
    print(*checked_counts.values(), "of", len(products), "products can be checked with and without the table")
    assert checked_counts[with_table] > checked_counts[without_table] > 0.6 * len(products)
    assert not with_table.identify("", ["rxnorm|308191"]).is_identified  # The file lacks amoxicillin.
