"""Allergies, duplicate therapy and interactions, and the cards that say what was not checked."""

import pytest

from consilium.formats import decision_support as cds
from consilium.formats.decision_support.checks import CARDS_MAX, NOTICE
from tests.unit.formats.decision_support.examples import (
    INTERACTIONS,
    allergy,
    chart,
    check,
    concept,
    kinds,
    order,
    status,
    taken,
)

NO_ALERTS, NOT_CHECKED = ["info no-alerts"], ["warning not-checked"]
IPS = "http://hl7.org/fhir/uv/ips/CodeSystem/absent-unknown-uv-ips"
DRUGS = "system,code,name,ingredients,atc\npzn,04492224,Infectomox,,J01CA04\nrxnorm,308191,,amoxicillin,\n"


@pytest.mark.parametrize(
    "allergen",
    [
        *("snomed|91936005", "snomed|764146007", "rxnorm|7980", "rxnorm|70618", "atc|J01C", "atc|J01CE02"),
        *(
            "Penicillins",
            "PCN",
            "Penizillin",
            "Penicillin V",
            "Alergia a la penicilina",
            "Beta-lactam antibiotics",
        ),
        *("Penicillinallergie", "Flucloxacillin"),
    ],
)
@pytest.mark.parametrize(
    "medication",
    [
        "Amoxicillin500mg",
        "rxnorm|723",
        "atc|J01CA04",
        "Co-amoxiclav 500/125",
        "rxnorm|1|Amoxicillin 250 MG/5 ML Oral Suspension",
    ],
)
def test_a_penicillin_allergy_applies_to_amoxicillin_in_any_coding(allergen, medication):
    assert kinds(check([allergy(allergen)], [medication])) == ["critical allergy"]


@pytest.mark.parametrize(
    ("allergen", "medication", "expected"),
    [
        ("Penicillin", "Cephalexin 500 mg", ["warning allergy"]),
        ("Penicillin", "Azithromycin 250 mg", NO_ALERTS),
        ("Penicillin", "Penicillamine 250 mg", NOT_CHECKED),
        ("Penicillin", "rxnorm|308191", NOT_CHECKED),
        ("Penicillin", "Metformin / Zorblax", NOT_CHECKED),
        ("Penicillin", "Zorblax antibiotic ointment", NOT_CHECKED),
        ("Penicillin, Zorblax", "Metformin", NOT_CHECKED),
        ("Sulfa drugs", "Bactrim DS", ["critical allergy"]),
        ("Sulfa drugs", "Morphine sulfate", NO_ALERTS),
        ("Aspirin", "Naproxen", ["critical allergy"]),
        ("Statins", "Nystatin", NO_ALERTS),
        ("Zorblax", "Amoxicillin", NOT_CHECKED),
        ("Penicillin, Zorblax", "Zorblax 10 mg", ["critical allergy", *NOT_CHECKED]),
        ("Allergy to peanut", "Amoxicillin", NO_ALERTS),
        ("Peanut and Zorblax", "Amoxicillin", NOT_CHECKED),
        ("snomed|716186003", "Amoxicillin", NO_ALERTS),
        ("No known drug allergies", "Amoxicillin", NO_ALERTS),
        (f"{IPS}|no-known-allergies|No known allergies", "Amoxicillin", NO_ALERTS),
        (f"{IPS}|no-allergy-info|No information about allergies", "Amoxicillin", NOT_CHECKED),
        ("Codeine", "Trazodone 50 mg", NO_ALERTS),
        ("Cypress pollen", "Ciprofloxacin 500 mg", NO_ALERTS),
        ("Penicillin, April 2010", "Lisinopril 10 mg", NOT_CHECKED),
        ("Gentamicin", "Neomycin sulfate", ["critical allergy"]),
        ("Sulfa", "Erythromycin-sulfisoxazole", ["critical allergy"]),
        ("Steroids", "Budesonide", ["critical allergy"]),
        ("ASA", "Ibuprofen", ["critical allergy"]),
        ("Zorblax", "Acetaminophen-zorblax 325-50 mg", ["critical allergy", *NOT_CHECKED]),
        ("Penicillin", "24 HR metoprolol succinate 50 MG Extended Release Oral Tablet [Toprol]", NO_ALERTS),
        ("Penicillin", "Paracetamol 500 mg at 8 pm if needed", NO_ALERTS),
        ("Penicillin", "Tylenol 325 mg", NO_ALERTS),
    ],
)
def test_an_allergy_check_gives_an_alert_no_alert_or_not_checked(allergen, medication, expected):
    assert kinds(check([allergy(allergen)], [medication])) == expected


@pytest.mark.parametrize(
    ("substance", "product"),
    [
        ("Valsartan", "Tareg HCT 160/12.5 mg"),
        ("Codeine", "Tylenol #3"),
        ("Codeine", "Tylenol No. 3"),
        ("Codeine", "Tylenol 3"),
        ("Diphenhydramine", "Advil PM"),
        ("Paracetamol", "Advil Dual Action"),
        ("Doxycycline", "Vibramycin 100 mg"),
        ("Aspirin", "atc|B01AC30|DuoPlavin"),
        ("Metformin", "atc|A10BD08|Eucreas"),
        ("Ciprofloxacin", "atc|S01AE03|Oftacilox"),
    ],
)
def test_a_partly_recognised_product_is_reported_as_not_checked(substance, product):
    assert kinds(check([allergy(substance)], [product])) == NOT_CHECKED
    assert kinds(check([allergy(product)], [substance])) == NOT_CHECKED


@pytest.mark.parametrize("product", ["http://fhir.de/CodeSystem/ifa/pzn|4492224", "rxnorm|308191"])
def test_a_drug_table_identifies_products_in_orders_and_allergies(product):
    assert kinds(check([allergy()], [product], DRUGS)) == ["critical allergy"]
    assert kinds(check([allergy(product)], ["Ampicillin"], DRUGS)) == ["critical allergy"]


def test_references_to_medications_are_followed():
    medication = {
        "resourceType": "Medication",
        "id": "m",
        "ingredient": [{"itemCodeableConcept": concept("rxnorm|723")}],
    }
    draft = {"resourceType": "MedicationRequest", "medicationReference": {"reference": "Medication/m"}}
    contained = {**draft, "medicationReference": {"reference": "#m"}, "contained": [medication]}
    for records, orders in (([], [draft, medication]), ([medication], [draft]), ([], [contained])):
        assert kinds(check([allergy(), *records], orders)) == ["critical allergy"]
    assert kinds(check([allergy()], [draft])) == NOT_CHECKED


@pytest.mark.parametrize(
    "elements",
    [
        {"verificationStatus": status("verification", "refuted")},
        {"verificationStatus": status("verification", "entered-in-error")},
        {"clinicalStatus": status("clinical", "resolved")},
        {"clinicalStatus": status("clinical", "inactive")},
    ],
)
def test_a_refuted_erroneous_resolved_or_inactive_allergy_raises_no_alert(elements):
    assert kinds(check([allergy(**elements)], ["Amoxicillin"])) == NO_ALERTS


@pytest.mark.parametrize(
    "record",
    [
        allergy(verificationStatus=status("verification", "unconfirmed")),
        cds.ChartRecord(allergy(), is_confirmed=False),
    ],
)
def test_an_unconfirmed_allergy_is_not_stated_as_a_fact(record):
    (card,) = check([record], ["Amoxicillin"])
    assert (card.indicator, card.summary.partition(":")[0]) == ("warning", "Unconfirmed allergy")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("icd|Z88.0", ["critical allergy"]),
        ("Anaphylaxis due to penicillin", ["critical allergy"]),
        ("snomed|91936005", ["critical allergy"]),
        ("icd|Z88.8", NOT_CHECKED),
        ("snomed|416098002", NOT_CHECKED),
        ("Drug allergy", NOT_CHECKED),
        ("Allergy to Trimox", NOT_CHECKED),
        ("icd|T36.0X5A|Adverse effect of penicillins, initial encounter", ["critical allergy"]),
        ("Allergic rhinitis", NO_ALERTS),
        ("Allergic rhinitis due to pollen", NO_ALERTS),
        ("Peanut allergy", NO_ALERTS),
        ("Penicillin-resistant pneumonia", NO_ALERTS),
    ],
)
def test_a_drug_allergy_may_be_recorded_as_a_diagnosis(text, expected):
    assert kinds(check([{"resourceType": "Condition", "code": concept(text)}], ["Amoxicillin"])) == expected


def test_a_resolved_anaphylaxis_diagnosis_still_raises_an_allergy_alert():
    def diagnosed(text, **elements):
        resolved = {"clinicalStatus": concept("resolved"), "abatementDateTime": "2019-03-02"}
        diagnosis = {"resourceType": "Condition", "code": concept(text), **resolved, **elements}
        return kinds(check([diagnosis], ["Amoxicillin"]))

    assert diagnosed("Anaphylaxis due to penicillin") == ["warning allergy"]
    assert diagnosed("Anaphylaxis due to penicillin", verificationStatus=concept("refuted")) == NO_ALERTS
    assert diagnosed("Allergy to penicillin") == NO_ALERTS
    assert diagnosed("Acute allergic reaction") == NO_ALERTS


def test_a_diagnosis_of_an_allergy_to_an_unknown_substance_matches_by_name():
    diagnosis = {"resourceType": "Condition", "code": concept("Allergy to Zorblax")}
    assert kinds(check([diagnosis], ["Zorblax 5 mg"])) == ["critical allergy", *NOT_CHECKED]


def test_one_card_names_all_its_records_and_its_rule():
    reaction = [{"manifestation": [{"text": "Anaphylaxis"}]}]
    (card,) = check([allergy(reaction=reaction), allergy("Ampicillin")], [order("Amoxicillin", id="o1")])
    shown = card.to_json()
    assert card.order == "MedicationRequest/o1"
    assert "reaction: Anaphylaxis" in shown["detail"]
    for number in (0, 1):
        assert f"Source: AllergyIntolerance/r{number}, recorded by North on 2001-09-09." in shown["detail"]
    assert shown["source"]["label"] == f"Consilium: allergy check (version {card.rule.digest[:12]})"


@pytest.mark.parametrize(("stated", "day"), [("2020-12-12T23:30:00-08:00", "2020-12-12"), ("2020", "2020")])
def test_a_card_dates_its_source_as_the_chart_does(stated, day):
    (card,) = check([allergy(recordedDate=stated)], ["Amoxicillin"])
    assert f"Source: AllergyIntolerance/r0, recorded by North, dated {day}." in card.text()
    (source,) = card.to_json()["extension"]["consilium.card"]["records"]
    assert (source["date"], source["recorded"]) == (day, "2001-09-09")


def test_a_records_text_cannot_inject_markup():
    (card,) = check(
        [allergy("Penicillin ![x](https://a.example) <b>\n\n# \x1b[2J" + "x" * 500)], ["Amoxicillin"]
    )[:1]
    shown = card.to_json()
    assert r"\!\[x\](https:\//a.example) \<b\> \#" in shown["detail"]
    assert len(shown["summary"]) < 140
    assert "\x1b" not in card.text() + shown["summary"]


@pytest.mark.parametrize(
    ("current", "expected"),
    [
        (taken("rxnorm|5640"), ["warning duplicate"]),
        (taken("Naproxen 500 mg"), ["warning duplicate"]),
        (taken("Ibuprofen", status="on-hold"), ["info duplicate"]),
        (taken("Ibuprofen", status="stopped"), NO_ALERTS),
        (taken("Ibuprofen", status="entered-in-error"), NO_ALERTS),
        (taken("Paracetamol"), NO_ALERTS),
        (taken("Zorblax"), NOT_CHECKED),
    ],
)
def test_duplicate_therapy_is_detected(current, expected):
    assert kinds(check([current], ["Ibuprofen 400 mg"])) == expected


def test_an_order_does_not_duplicate_itself_or_what_it_replaces():
    number = [{"system": "urn:orders", "value": "7"}]
    current = [taken("Ibuprofen", identifier=number)]
    assert kinds(check(current, [order("Ibuprofen", identifier=number)])) == NO_ALERTS
    assert (
        kinds(check(current, [order("Ibuprofen", priorPrescription={"reference": "MedicationRequest/r0"})]))
        == NO_ALERTS
    )


@pytest.mark.parametrize(
    ("current", "ordered"), [("Warfarin 5 mg", "atc|M01AE01"), ("Diclofenac", "Coumadin")]
)
def test_an_interaction_applies_in_both_directions_and_between_orders(current, ordered):
    for cards in (
        check([taken(current)], [ordered], INTERACTIONS),
        check([], [current, ordered], INTERACTIONS),
    ):
        assert kinds(cards) == ["critical interaction"]
        assert (cards[0].rule.id, cards[0].paragraphs[0]) == ("table0, row 2", "Both slow clotting.")


def test_a_table_may_name_substances_classes_and_value_sets():
    assert kinds(check([taken("atc|C10AA01")], ["Clarithromycin"], INTERACTIONS)) == ["warning interaction"]
    table = "first,second,severity,sentence\nvalueset:table1,metformin,minor,Take care.\n"
    assert kinds(check([taken("rxnorm|723")], ["Metformin"], table, "system,code\nrxnorm,723\n")) == [
        "info interaction"
    ]
    assert "not loaded: table1" in check([taken("rxnorm|723")], ["Metformin"], table)[0].text()


def test_only_selected_orders_are_checked_but_others_are_compared_with_them():
    orders = [order("Amoxicillin", id="a"), order("Warfarin", id="w"), order("Ibuprofen", id="i")]
    cards = cds.check_orders(chart([allergy()], INTERACTIONS), orders, selected={"MedicationRequest/i"})
    assert kinds(cards) == ["critical interaction"]


def test_there_is_always_a_card_that_says_what_was_not_checked():
    (card,) = check([], ["Metformin", {"resourceType": "ServiceRequest"}], INTERACTIONS)
    assert card.limits[-1] == NOTICE
    assert "interactions of Metformin, which no interaction table lists" in card.text()
    assert "Not checked: ServiceRequest" in card.text()
    assert kinds(cds.check_orders(chart([]), [order("Metformin")], ["A part is missing."])) == NOT_CHECKED


def test_too_many_alerts_are_reported():
    cards = check([allergy()], ["Amoxicillin"] * 60)
    assert len(cards) == CARDS_MAX + 1
    assert kinds(cards).count("critical allergy") == 60
    assert "Only the 100 most urgent of 119 alerts" in cards[-1].text()


def test_opening_a_chart_shows_allergies_and_conflicts_once():
    records = [allergy(), taken("Amoxicillin"), taken("Warfarin"), taken("Warfarin 5 mg"), taken("Ibuprofen")]
    assert kinds(cds.check_patient(chart(records, INTERACTIONS))) == [
        "critical allergy",
        "critical interaction",
        "info allergy",
    ]


@pytest.mark.parametrize(
    "junk", [None, 7, "text", [], [7], {"coding": 7}, {"coding": [{"code": []}]}, [{"coding": [None]}]]
)
def test_malformed_elements_are_reported_as_not_checked(junk):
    names = (
        "medicationCodeableConcept",
        "medicationReference",
        "identifier",
        "priorPrescription",
        "contained",
    )
    draft = {"resourceType": "MedicationRequest", **dict.fromkeys(names, junk)}
    record = {"resourceType": "AllergyIntolerance", **dict.fromkeys(("code", "reaction", "category"), junk)}
    assert kinds(check([taken("Metformin")], [draft])) == NOT_CHECKED
    assert kinds(check([record], ["Metformin"])) == NOT_CHECKED


def product(text, *codings):
    codes = [coding for code in codings for coding in concept(code)["coding"]]
    return order(text, medicationCodeableConcept={"text": text, "coding": codes})


@pytest.mark.parametrize(
    ("draft", "expected"),
    [
        (product("naloxone 0.5 MG / Zorblax 50 MG", "rxnorm|7242", "rxnorm|1", "rxnorm|2"), NOT_CHECKED),
        (product("naloxone / Zorblax", "rxnorm|7242"), NOT_CHECKED),
        (product("naloxone / Zorblax", "rxnorm|7242|naloxone"), NOT_CHECKED),
        (product("naloxone / Zorblax", "atc|V03AB15"), NOT_CHECKED),
        (product("", "rxnorm|7242", "rxnorm|1"), NOT_CHECKED),
        (product("", "rxnorm|7242|naloxone", "rxnorm|1|Zorblax"), NOT_CHECKED),
        (product("naloxone 0.4 MG Injection", "rxnorm|7242", "rxnorm|1"), NO_ALERTS),
        (product("naloxone / acetaminophen", "rxnorm|7242", "rxnorm|161", "rxnorm|1"), NO_ALERTS),
        (product("Zorblax", "atc|V03AB15", "rxnorm|1"), NO_ALERTS),
    ],
)
def test_one_known_code_does_not_identify_a_product(draft, expected):
    assert kinds(check([allergy()], [draft])) == expected


@pytest.mark.parametrize(("second", "expected"), [("Zorblax", NOT_CHECKED), ("paracetamol", NO_ALERTS)])
def test_every_listed_ingredient_must_be_known(second, expected):
    table = f"system,code,name,ingredients,atc\nrxnorm,1,,naloxone;{second},\n"
    assert kinds(check([allergy()], ["rxnorm|1"], table)) == expected
    ingredients = [{"itemCodeableConcept": concept(text)} for text in ("atc|V03AB15", second)]
    medication = {"resourceType": "Medication", "id": "m", "ingredient": ingredients}
    draft = {"resourceType": "MedicationRequest", "medicationReference": {"reference": "Medication/m"}}
    assert kinds(check([allergy()], [draft, medication])) == expected


@pytest.mark.parametrize(
    ("draft", "expected"),
    [
        (product("naloxone 0.5 mg-Zorblax 50 mg tablet"), NOT_CHECKED),
        (product("naloxone 0.5mg Zorblax HCl 50mg", "rxnorm|7242"), NOT_CHECKED),
        (product("naloxone 0.5 mg - Zorblax 50 mg", "atc|V03AB15"), NOT_CHECKED),
        (product("naloxone 0.5 mg-acetaminophen 325 mg-Zorblax 16 mg"), NOT_CHECKED),
        (product("naloxone 0.5 mg-acetaminophen 325 mg tablet"), NO_ALERTS),
        (product("acetaminophen 500 mg maximum 4 g"), NO_ALERTS),
        (product("acetaminophen 500 mg increase to 1 g"), NO_ALERTS),
    ],
)
def test_an_ingredient_may_follow_the_strength_of_another(draft, expected):
    assert kinds(check([allergy()], [draft])) == expected


def test_the_atc_code_of_one_ingredient_does_not_classify_the_product():
    ingredients = [{"itemCodeableConcept": concept(text)} for text in ("naloxone", "Zorblax")]
    medication = {
        "resourceType": "Medication",
        "id": "m",
        "code": concept("atc|V03AB15"),
        "ingredient": ingredients,
    }
    draft = {"resourceType": "MedicationRequest", "medicationReference": {"reference": "Medication/m"}}
    assert kinds(check([allergy()], [draft, medication])) == NOT_CHECKED
