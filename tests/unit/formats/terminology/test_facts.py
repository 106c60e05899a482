"""How terms match the diagnoses, medications and measurements in a chart."""

from datetime import date
from decimal import Decimal

import pytest

from consilium.formats import strict
from consilium.formats.terminology import (
    MEDICATIONS,
    Drug,
    DrugTable,
    Fact,
    Matcher,
    References,
    Tables,
    Truth,
    ValueSet,
    facts_of,
    latest,
    may_be_related,
    medication_of,
)

YES, NO, UNKNOWN = Truth
TODAY = date(2026, 3, 1)
RXNORM = "http://www.nlm.nih.gov/research/umls/rxnorm"
TABLES = Tables(
    [
        DrugTable("drugs", (Drug("rxnorm", "855332", "", ("warfarin", "rxnorm|11289"), atc=("B01AA03",)),)),
        ValueSet("Asthma", "", (("sct", "195967001"),), (("icd10", "J45"),)),
    ]
)


def concept(system, code, display=None):
    return {"coding": [{"system": system, "code": code, "display": display}]}


WARFARIN = concept(RXNORM, "855332", "Warfarin Sodium 5 MG Oral Tablet")
ASTHMA = concept("http://hl7.org/fhir/sid/icd-10-cm", "J45909")


def has(chart, term, tables=None, day=TODAY):
    matcher = Matcher(tables)
    with strict.collect():
        return matcher.has(facts_of(chart, ("Condition", *MEDICATIONS), matcher.tables, day), [term])


def medication(kind="Request", **elements):
    return {"resourceType": f"Medication{kind}", "medicationCodeableConcept": WARFARIN, **elements}


def dispense(day, **supply):
    return medication("Dispense", status="completed", whenHandedOver=day, daysSupply=supply)


def course(end):
    return {"timing": {"repeat": {"boundsPeriod": {"end": end}}}}


def condition(**elements):
    statuses = {name: concept("", value) for name, value in elements.items() if name.endswith("Status")}
    return {"resourceType": "Condition", "code": ASTHMA, **elements, **statuses}


@pytest.mark.parametrize(
    ("resource", "now", "ever"),
    [
        (medication(status="active", intent="order"), YES, YES),
        (medication(status="stopped"), NO, YES),
        (medication(status="completed"), NO, YES),
        (medication(status="on-hold"), UNKNOWN, YES),
        (medication(status="unknown"), UNKNOWN, UNKNOWN),
        (medication(status="draft"), NO, NO),
        (medication(status="cancelled"), NO, NO),
        (medication(status="entered-in-error"), NO, NO),
        (medication(status="active", intent="proposal"), NO, NO),
        (medication(status="active", doNotPerform=True), NO, NO),
        (medication(status="active", modifierExtension=[{"url": "urn:x"}]), UNKNOWN, UNKNOWN),
        (medication("Statement", status="active"), YES, YES),
        (medication("Statement", status="not-taken"), NO, NO),
        (medication("Statement", status="intended"), UNKNOWN, UNKNOWN),
        (medication("Statement", status="active", effectivePeriod={"end": "2020"}), UNKNOWN, YES),
        (medication("Administration", status="completed"), UNKNOWN, YES),
        (medication("Administration", status="not-done"), NO, NO),
        (
            medication("Administration", status="completed", effectiveDateTime="2026-03-01T08:00:00Z"),
            YES,
            YES,
        ),
        (medication("Administration", status="completed", effectiveDateTime="2026-01-10"), UNKNOWN, YES),
        (medication("Administration", status="completed", effectiveDateTime="2019-01-10"), NO, YES),
        (medication("Administration", status="in-progress", effectivePeriod={"start": "2019"}), UNKNOWN, YES),
        (medication("Administration", effectivePeriod={"start": "2019", "end": "2026-03-02"}), YES, YES),
        (medication("Administration", effectivePeriod={"start": "2019", "end": "2020"}), NO, YES),
        (medication("Dispense", status="completed"), UNKNOWN, YES),
        (dispense("2026-02-10", value=30, unit="days"), YES, YES),
        (dispense("2026-02-10", value=30), YES, YES),
        (dispense("2026-01-30", value=30, unit="d"), UNKNOWN, YES),
        (dispense("2025-10-01", value=30, unit="d"), NO, YES),
        (dispense("2025-10-01"), UNKNOWN, YES),
        (dispense("2019-10-01"), NO, YES),
        (dispense("2026-04-01", value=30, unit="d"), UNKNOWN, YES),
        (dispense("last week", value=30, unit="d"), UNKNOWN, YES),
        (medication(status="active", dosageInstruction=[course("2019-01-10")]), UNKNOWN, YES),
        (medication(status="active", dosageInstruction=[course("2019-01-10"), course(None)]), YES, YES),
        (medication("Dispense", status="declined"), NO, NO),
        (condition(), YES, YES),
        (condition(clinicalStatus="relapse", verificationStatus="confirmed"), YES, YES),
        (condition(clinicalStatus="resolved"), NO, YES),
        (condition(clinicalStatus="remission"), UNKNOWN, YES),
        (condition(abatementDateTime="2025-12-31"), NO, YES),
        (condition(abatementDateTime="2026"), UNKNOWN, YES),
        (condition(verificationStatus="refuted"), NO, NO),
        (condition(verificationStatus="differential"), UNKNOWN, UNKNOWN),
    ],
)
def test_a_resource_status_decides_whether_a_diagnosis_or_drug_is_current_or_ever_applied(
    resource, now, ever
):
    term = "J45" if resource["resourceType"] == "Condition" else "855332"
    assert (has([resource], term), has([resource], term, day=None)) == (now, ever)


@pytest.mark.parametrize(
    ("resource", "term", "without_tables", "with_tables"),
    [
        (medication(), "urn:oid:2.16.840.1.113883.6.88|855332", YES, YES),
        (medication(), "Warfarin", YES, YES),
        (medication(), "lisinopril", NO, NO),
        (medication(), "314076", UNKNOWN, NO),
        (medication(), "B01A", UNKNOWN, YES),
        (medication(), "R03DC03", UNKNOWN, NO),
        (medication(), "rxnorm|11289", UNKNOWN, YES),
        (medication(), "11289", UNKNOWN, YES),
        (medication(), "29046", UNKNOWN, NO),
        (medication(medicationCodeableConcept=concept(RXNORM, "855302")), "rxnorm|11289", UNKNOWN, UNKNOWN),
        (medication(medicationCodeableConcept=concept(RXNORM, "855332")), "warfarin", UNKNOWN, YES),
        (medication(medicationCodeableConcept={"text": "Coumadin"}), "warfarin", UNKNOWN, UNKNOWN),
        (medication(medicationCodeableConcept={"text": "Warfarin"}), "855332", UNKNOWN, UNKNOWN),
        (condition(), "j45.9", YES, YES),
        (condition(), "C34", NO, NO),
        *(
            (condition(), term, YES, YES)
            for term in ("J40-J47", "icd-10|I00\u2013J99", "J45.2-J45.9", "J44, J45")
        ),
        *(
            (condition(), term, YES, YES)
            for term in ("J45.*", "j45%", "J45.x", "J45.-", "ICD-10: J45", "icd10 J45")
        ),
        *((condition(), term, NO, NO) for term in ("C00-C97", "J45.0-J45.8", "J44.*", "E10; E11")),
        (condition(code=concept("icd-10", "J45", "Asthma")), "J45 J46", UNKNOWN, UNKNOWN),
        (condition(code={"text": "Diabetes mellitus type 2"}), "type 2 diabetes", UNKNOWN, UNKNOWN),
        (condition(code={"text": "Diabetes"}), "type 2 diabetes", UNKNOWN, UNKNOWN),
        (condition(code={"text": "Diabetes mellitus type 1"}), "type 2 diabetes", NO, NO),
        (
            medication(medicationCodeableConcept=concept(RXNORM, "312961", "Simvastatin 20 MG")),
            "statin",
            UNKNOWN,
            UNKNOWN,
        ),
        (condition(), "490-496", UNKNOWN, UNKNOWN),
        (condition(), "J47-J40", UNKNOWN, UNKNOWN),
        (condition(), "T2DM", UNKNOWN, UNKNOWN),
        (condition(code=concept("icd-10", "C7A.010")), "C00-C97", YES, YES),
        (condition(), "195967001", UNKNOWN, UNKNOWN),
        (condition(), "valueset:asthma", UNKNOWN, YES),
        (condition(code=concept("icd-10", "J45")), "J45.2", UNKNOWN, UNKNOWN),
        (condition(code=concept("icd-10", "E11.9")), "valueset:asthma", UNKNOWN, NO),
        (condition(code=concept("sct", "195967001", "Asthma (disorder)")), "J45", UNKNOWN, UNKNOWN),
        (condition(code=concept("sct", "195967001", "Asthma (disorder)")), "asthma", YES, YES),
        (condition(code={"text": "No asthma"}), "asthma", UNKNOWN, UNKNOWN),
        (condition(code=concept("urn:local", "AST.1")), "ast", YES, YES),
        (condition(code=concept("urn:local", "X17")), "J45", UNKNOWN, UNKNOWN),
    ],
)
def test_terms_match_with_and_without_tables(resource, term, without_tables, with_tables):
    assert (has([resource], term), has([resource], term, TABLES)) == (without_tables, with_tables)


@pytest.mark.parametrize(
    ("taken", "term", "expected"),
    [
        ("855334", "11289", UNKNOWN),  # The table names the ingredient without its code.
        ("855334", "855332", UNKNOWN),  # A brand of the same drug.
        ("11289", "855332", UNKNOWN),  # The chart has only the ingredient.
        ("855296", "warfarin", UNKNOWN),  # The table has the ingredient's code without its name.
        ("314076", "855332", NO),
        ("314076", "11289", NO),
        ("29046", "855332", NO),
    ],
)
def test_a_drug_table_rules_out_a_match_only_for_drugs_that_it_describes(taken, term, expected):
    drugs = (
        Drug("rxnorm", "855334", "Coumadin 5 mg", ("warfarin",)),
        Drug("rxnorm", "855296", "", ("rxnorm|11289",)),
        Drug("rxnorm", "314076", "", ("rxnorm|29046",)),
    )
    tables = Tables([*TABLES.tables, DrugTable("more", drugs)])
    assert has([medication(medicationCodeableConcept=concept(RXNORM, taken))], term, tables) is expected


def test_a_comparison_without_a_drug_table_is_reported():
    with strict.collect() as notes:
        Matcher().has(facts_of([medication()], MEDICATIONS, Tables()), ["rxnorm|11289"])
    assert "Load a drug table" in notes.lines[0]


@pytest.mark.parametrize(
    ("text", "term", "expected"),
    [("j45.909", "j45", YES), ("j4510", "j45", UNKNOWN), ("e11", "j45", NO), ("b01aa03", "b01", YES)],
)
def test_codes_without_a_system_match_by_their_form(text, term, expected):
    assert Matcher().has([Fact.of_text(text)], [term]) is expected


PRODUCT = {"resourceType": "Medication", "id": "m", "code": WARFARIN}
MIXTURE = {"resourceType": "Medication", "id": "mix", "code": concept(RXNORM, "1")}


def referring(target, **elements):
    return {"resourceType": "MedicationRequest", "medicationReference": {"reference": target}, **elements}


@pytest.mark.parametrize(
    ("chart", "expected"),
    [
        ([referring("Medication/m"), PRODUCT], YES),
        ([referring("https://ward.example/fhir/Medication/m/_history/2"), PRODUCT], YES),
        ([referring("urn:uuid:m"), PRODUCT], YES),
        ([referring("#m", contained=[PRODUCT])], YES),
        ([{"resourceType": "MedicationStatement", "medication": {"concept": WARFARIN}}], YES),
        ([referring("Medication/mix"), {**MIXTURE, "ingredient": [{"itemCodeableConcept": WARFARIN}]}], YES),
        ([referring("Medication/mix"), MIXTURE], UNKNOWN),
        ([referring("Medication/m")], UNKNOWN),
        ([referring("Medication/m"), PRODUCT, {**MIXTURE, "id": "m"}], UNKNOWN),
        ([PRODUCT], NO),
    ],
)
def test_medication_references_are_resolved_before_matching(chart, expected):
    assert has(chart, "855332") is expected


def test_ingredients_that_refer_to_each_other_are_read_once():
    cycle = {**MIXTURE, "ingredient": [{"itemReference": {"reference": "Medication/mix"}}]}
    assert len(medication_of(referring("Medication/mix"), References([cycle])).ingredients) == 1


def systolic(value, **elements):
    component = {"code": concept("LN", "8480-6"), "valueQuantity": {"value": value}}
    return {"resourceType": "Observation", "status": "final", "component": [component], **elements}


@pytest.mark.parametrize(
    ("other", "expected"),
    [
        ({"effectiveDateTime": "2026-02-01T23:00:00-05:00"}, [150]),
        ({"effectiveInstant": "2026-02-02T03:00:00+09:00"}, [120]),
        ({"effectivePeriod": {"start": "2026-02-03"}}, [150]),
        ({"effectiveDateTime": "2026-02-03", "status": "entered-in-error"}, [120]),
        ({"effectiveDateTime": "2026-02-02"}, [120, 150]),
        ({}, [120, 150]),
    ],
)
def test_latest_returns_every_measurement_that_may_be_the_newest(other, expected):
    chart = [systolic(120, effectiveDateTime="2026-02-02T01:00:00Z"), systolic(150, **other)]
    assert [one.quantity.value for one in latest(chart, "8480-6", Matcher())] == list(map(Decimal, expected))


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("j45", "j45.9", True),
        ("j45", "195967001", True),
        ("j45", "asthma", True),
        ("j45", "valueset:asthma", True),
        ("j40-j47", "j44-j45", True),
        ("j45.*", "j45.9*", True),
        ("j40-j47", "e10-e14", False),
        ("j45", "e11", False),
        ("195967001", "38341003", False),
        ("asthma", "gout", False),
    ],
)
def test_may_be_related_detects_related_terms_in_either_order(first, second, expected):
    assert may_be_related(first, second) is may_be_related(second, first) is expected
