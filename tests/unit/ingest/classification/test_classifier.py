"""Every rule of classification: what it finds, what it leaves alone, and how often each spoke."""

from __future__ import annotations

import base64
import json
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from consilium.contracts.kernel.classes import (
    GENERAL,
    NAMES,
    RESTRICTED,
    SUBSTANCE_USE,
)
from consilium.ingest.classification.classifier import (
    INLINE_LABEL,
    RULES,
    Author,
    Classified,
    SourcedResource,
    classify,
    is_withheld_by_label,
)
from consilium.ingest.classification.table import extended_table, network_table
from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.labelled import generate_labelled
from consilium.testkit.synthetic.patients import generate_population

pytestmark = pytest.mark.extended


def count_rules(classified: Iterable[Classified]) -> dict[str, int]:
    """Return the number of resources that each rule matched."""
    counts_by_rule = Counter(
        rule for classification in classified for rule in {reason.rule for reason in classification.reasons}
    )
    return {rule: counts_by_rule[rule] for rule in RULES}


V3 = "http://terminology.hl7.org/CodeSystem/v3-"


def one(resource: dict, **arguments) -> Classified:
    (found,) = classify([SourcedResource(None, resource)], **arguments)
    return found


def labelled(*labels: tuple[str, str]) -> dict:
    security = [{"system": V3 + system, "code": code} for system, code in labels]
    return {"resourceType": "Observation", "meta": {"security": security}}


@pytest.mark.parametrize("minor", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_generated_patients_get_their_expected_categories(seed: int, minor: bool) -> None:
    made = generate_labelled(seed, minor=minor)
    prepared = prepare(parse_bundle(made.raw))
    assert [frozenset(found.names) for found in prepared.classified] == list(made.expected)
    assert [payload.classes for payload in prepared.payloads] == [c.classes for c in prepared.classified]


def test_labelled_patients_are_deterministic_and_differ_by_seed() -> None:
    assert generate_labelled(3) == generate_labelled(3)
    assert len({generate_labelled(seed).raw for seed in range(8)}) == 8


def test_classification_counts_the_matches_of_each_rule_in_generated_patients() -> None:
    counted: Counter[str] = Counter()
    for seed in range(2):
        counted.update(count_rules(prepare(parse_bundle(generate_labelled(seed, minor=True).raw)).classified))
    assert list(counted) == list(RULES)
    assert all(counted[rule] > 0 for rule in RULES if rule not in ("author", "word"))


def test_only_documents_are_restricted_in_unlabelled_generated_patients() -> None:
    """No label, yet documents: these are restricted, and all the rest of it is general."""
    for raw in generate_population(1, 4):
        bundle = parse_bundle(raw)
        for entry, found in zip(bundle.entries, prepare(bundle).classified, strict=True):
            assert (RESTRICTED in found.classes) == (entry.resource_type == "DocumentReference")


def test_synthea_patients_are_classified_without_labels(test_data: Path) -> None:
    """None of them carries a label: what is found is found by codes, links and text."""
    counted: Counter[str] = Counter()
    total = 0
    for path in sorted((test_data / "synthea").glob("*.json")):
        classified = prepare(parse_bundle(path.read_bytes())).classified
        counted.update(count_rules(classified))
        total += len(classified)
        assert all(found.reasons for found in classified)
    assert counted["label"] == counted["confidentiality"] == 0
    assert 0 < counted["default"] <= total
    assert sum(counted.values()) >= total


@pytest.mark.parametrize(
    ("labels", "classes", "confidentiality"),
    [
        ([("Confidentiality", "N")], {"general"}, "N"),
        ([("Confidentiality", "U")], {"general"}, "U"),
        ([("Confidentiality", "R")], {"restricted"}, "R"),
        ([("Confidentiality", "N"), ("Confidentiality", "V")], {"restricted"}, "V"),
        ([("ActCode", "PSY")], {"psychiatry"}, "R"),
        ([("ActCode", "PSY"), ("Confidentiality", "V")], {"psychiatry"}, "V"),
        # sensitive and yet normal: somebody made a mistake, and it is not the patient who pays for it
        ([("ActCode", "PSY"), ("Confidentiality", "N")], {"psychiatry"}, "R"),
        ([("ActCode", "PSY"), ("ActCode", "SDV")], {"psychiatry", "violence"}, "R"),
        ([("ActCode", "SOMETHING")], {"restricted"}, "R"),
        ([("ActReason", "HTEST")], {"general"}, "N"),
        ([("ObservationValue", "SUBSETTED")], {"general"}, "N"),
        ([("Confidentiality", "X")], {"restricted"}, "R"),
    ],
)
def test_labels_determine_categories_and_confidentiality(
    labels: list[tuple[str, str]], classes: set[str], confidentiality: str
) -> None:
    found = one(labelled(*labels))
    assert (set(found.names), found.confidentiality) == (classes, confidentiality)


def test_every_hl7_sensitivity_label_maps_to_a_category() -> None:
    table = network_table()
    raw = json.loads(
        (Path(prepare.__code__.co_filename).parent / "classification/classification_table.json").read_text()
    )
    for label in {*raw["sensitivities"], *raw["parents"], *raw["parents"].values()}:
        assert table.classes_of_label(label), label
    assert table.classes_of_label("nothing") == frozenset()


def test_a_nested_security_label_applies() -> None:
    contained = {"resourceType": "MedicationRequest", "contained": [labelled(("ActCode", "HIV"))]}
    assert one(contained).names == ("hiv",)
    inline = {
        "resourceType": "Observation",
        "component": [
            {"extension": [{"url": INLINE_LABEL, "valueCoding": {"system": f"{V3}ActCode", "code": "PSY"}}]}
        ],
    }
    assert one(inline).names == ("psychiatry",)


def test_an_encounters_class_code_is_not_a_security_label() -> None:
    assert one({"resourceType": "Encounter", "class": {"system": f"{V3}ActCode", "code": "PHY"}}).classes == (
        GENERAL,
    )


def test_a_part_2_author_makes_records_substance_use() -> None:
    note = {"resourceType": "Observation", "performer": [{"reference": "Practitioner/7"}]}
    assert one(note).classes == (GENERAL,)
    assert one(note, author=Author(is_part2=True)).classes == (SUBSTANCE_USE,)
    assert one(note, author=Author(part2_references=frozenset({"Practitioner/7"}))).classes == (
        SUBSTANCE_USE,
    )
    assert one(note, author=Author(part2_references=frozenset({"Practitioner/8"}))).classes == (GENERAL,)
    place = {"resourceType": "Organization", "name": "x"}
    assert one(place, author=Author(is_part2=True)).classes == (GENERAL,)


def test_categories_are_inherited_transitively_and_from_earlier_records() -> None:
    resources = [
        SourcedResource(
            "urn:uuid:3", {"resourceType": "DiagnosticReport", "result": [{"reference": "urn:uuid:2"}]}
        ),
        SourcedResource(
            "urn:uuid:2", {"resourceType": "Observation", "partOf": [{"reference": "Procedure/1"}]}
        ),
        SourcedResource(
            "urn:uuid:1", {**labelled(("ActCode", "PSY")), "resourceType": "Procedure", "id": "1"}
        ),
    ]
    assert [found.names for found in classify(resources)] == [("psychiatry",)] * 3
    again = classify(resources[:2], classes_by_reference={"Procedure/1": (GENERAL, SUBSTANCE_USE)})
    assert [found.names for found in again] == [("substance-use",)] * 2


def test_a_reference_to_a_labelled_patient_passes_on_no_category() -> None:
    patient = {"resourceType": "Patient", "id": "p", "meta": labelled(("ActCode", "HIV"))["meta"]}
    pulse = {"resourceType": "Observation", "subject": {"reference": "Patient/p"}}
    focus = {"resourceType": "Observation", "focus": [{"reference": "Patient/p"}]}
    found = classify(
        [SourcedResource(None, patient), SourcedResource(None, pulse), SourcedResource(None, focus)]
    )
    assert [f.names for f in found] == [("hiv",), ("general",), ("general",)]


def test_classification_terminates_on_a_cycle_of_links() -> None:
    one_, two = (
        {"resourceType": "Observation", "id": i, "hasMember": [{"reference": f"Observation/{o}"}]}
        for i, o in (("1", "2"), ("2", "1"))
    )
    assert [f.names for f in classify([SourcedResource(None, one_), SourcedResource(None, two)])] == [
        ("general",)
    ] * 2


def test_an_extension_adds_to_the_table_and_removes_nothing() -> None:
    codes = {"https://hospital.example": {"genetics": ["X1"]}, "http://loinc.org": {"hiv": ["44249-1"]}}
    extension = {"version": 1, "codes": codes, "sensitivities": {"LOCAL": ["violence"], "PSY": []}}
    table = extended_table(json.dumps(extension).encode())
    local = {
        "resourceType": "Observation",
        "code": {"coding": [{"system": "https://hospital.example", "code": "X1"}]},
    }
    assert one(local).names == ("general",)
    assert one(local, table=table).names == ("genetics",)
    both = {
        "resourceType": "Observation",
        "code": {"coding": [{"system": "http://loinc.org", "code": "44249-1"}]},
    }
    assert one(both, table=table).names == ("psychiatry", "hiv")
    assert one(labelled(("ActCode", "LOCAL")), table=table).names == ("violence",)
    assert one(labelled(("ActCode", "PSY")), table=table).names == ("psychiatry",)


@pytest.mark.parametrize(
    "raw",
    [
        b"{",
        b"[]",
        b'{"version": 2}',
        b'{"version": 1, "codes": {"s": {"unheard of": ["c"]}}}',
        b'{"version": 1, "other": 1}',
    ],
)
def test_a_bad_extension_is_refused(raw: bytes) -> None:
    with pytest.raises(Refused, match=r"classification\.bad_table"):
        extended_table(raw)


def test_every_category_in_the_table_is_a_network_category() -> None:
    folder = Path(prepare.__code__.co_filename).parent / "classification"
    raw = json.loads((folder / "classification_table.json").read_text())
    codes = json.loads((folder / "classification_codes.json").read_text())
    used = {name for names in raw["sensitivities"].values() for name in names}
    used |= {name for by_class in codes["codes"].values() for name in by_class}
    assert used - {"restricted"} <= {*NAMES.values()}
    assert {*NAMES.values()} - used == {"general"}


# --- allergies, words, and what a visit tells -------------------------------------------------------------------------

SNOMED, LOINC, ICD_10 = "http://snomed.info/sct", "http://loinc.org", "http://hl7.org/fhir/sid/icd-10"
DEPRESSION = {"coding": [{"system": SNOMED, "code": "35489007"}]}


def named(kind: str, text: str, element: str = "code", **more: object) -> dict:
    """A resource with a code that no table knows, and its name."""
    coding = {"system": "https://hospital.example/codes", "code": "L1", "display": text}
    return {"resourceType": kind, element: {"coding": [coding]}, **more}


@pytest.mark.parametrize(
    "code",
    [
        {"text": "penicillin"},
        {"text": "Methadon"},
        {"text": "see the letter"},
        {"coding": [{"system": SNOMED, "code": "86406008"}], "text": "HIV drugs"},
        {"coding": [{"system": "http://www.whocc.no/atc", "code": "N07BC02", "display": "methadone"}]},
    ],
)
def test_an_allergy_is_general_whatever_its_substance(code: dict) -> None:
    visit = {"resourceType": "Encounter", "id": "1", "reasonCode": [DEPRESSION]}
    allergy = {
        "resourceType": "AllergyIntolerance",
        "code": code,
        "encounter": {"reference": "Encounter/1"},
        "note": [{"text": "told in psychotherapy"}],
    }
    assert classify([SourcedResource(None, visit), SourcedResource(None, allergy)])[1].names == ("general",)
    assert one({**allergy, **labelled(("ActCode", "PSY")), "resourceType": "AllergyIntolerance"}).names == (
        "psychiatry",
    )
    assert one(allergy, author=Author(is_part2=True)).names == ("substance-use",)


@pytest.mark.parametrize(
    "text",
    [
        "Allergy to heroin",
        "Allergie gegen Efavirenz",
        "abacavir hypersensitivity",
        "Adverse reaction to antidepressant",
        "Reazione avversa a litio",
        "Agranulocytosis due to clozapine",
    ],
)
def test_a_condition_that_is_an_allergy_is_general_too(text: str) -> None:
    assert one(named("Condition", text)).names == ("general",)
    assert "hiv" in one(named("Condition", f"HIV infection, {text}")).names


@pytest.mark.parametrize(
    ("kind", "system", "code", "names"),
    [
        ("Condition", "https://hospital.example/diagnoses", "F32.1", ("psychiatry",)),
        ("Condition", "urn:oid:1.2.3.4", "F10.20", ("substance-use",)),
        ("Condition", "https://hospital.example/diagnoses", "I10.0", ("general",)),
        ("Condition", "https://hospital.example/diagnoses", "P76.01", ("general",)),
        ("Condition", "http://hl7.org/fhir/sid/icpc-2", "F70.1", ("general",)),
        ("Procedure", "https://hospital.example/procedures", "F10.2", ("general",)),
    ],
)
def test_a_diagnosis_in_an_unknown_system_is_read_as_icd_10(
    kind: str, system: str, code: str, names: tuple[str, ...]
) -> None:
    assert one({"resourceType": kind, "code": {"coding": [{"system": system, "code": code}]}}).names == names


def test_a_communication_or_care_plan_inherits_the_category_of_its_result() -> None:
    result = named("Observation", "HIV antibody") | {"id": "1"}
    there = {"reference": "Observation/1"}
    telling = [
        {"resourceType": "Communication", "about": [there]},
        {"resourceType": "CarePlan", "activity": [{"reference": there}]},
    ]
    found = classify([SourcedResource(None, each) for each in (result, *telling)])
    assert all("hiv" in each.names for each in found)


def test_only_notes_reports_and_bills_inherit_a_visits_category() -> None:
    visit = {"resourceType": "Encounter", "id": "1", "reasonCode": [DEPRESSION]}
    there = {"reference": "Encounter/1"}
    ordinary = [
        named("Observation", "Heart rate", encounter=there),
        named("Condition", "Hypertension", encounter=there),
        named("MedicationRequest", "Insulin", "medicationCodeableConcept", encounter=there),
        named("MedicationStatement", "Warfarin", "medicationCodeableConcept", context=there),
        named("Immunization", "Tetanus", "vaccineCode", encounter=there),
        named("Procedure", "Suture", encounter=there),
        named("DiagnosticReport", "Blood count", encounter=there, result=[{"reference": "Observation/1"}]),
    ]
    telling = [
        named("DiagnosticReport", "Summary of the talk", encounter=there),
        {"resourceType": "DocumentReference", "context": {"encounter": [there]}},
        {"resourceType": "Claim", "item": [{"encounter": [there]}]},
        named("MedicationRequest", "Insulin", "medicationCodeableConcept", reasonReference=[there]),
    ]
    found = classify([SourcedResource(None, each) for each in (visit, *ordinary, *telling)])
    assert [each.names for each in found[1 : len(ordinary) + 1]] == [("general",)] * len(ordinary)
    assert [each.names for each in found[len(ordinary) + 1 :]] == [("psychiatry",)] * len(telling)


def test_keywords_can_make_a_document_sensitive_but_never_make_it_general() -> None:
    def letter(text: str, code: str = "34108-1") -> dict:
        data = base64.b64encode(text.encode()).decode()
        return {
            "resourceType": "DocumentReference",
            "type": {"coding": [{"system": LOINC, "code": code}]},
            "content": [{"attachment": {"contentType": "text/plain; charset=utf-8", "data": data}}],
        }

    cleared = "11502-2"
    assert one(letter("Blood pressure 120/80")).names == ("restricted",)
    assert one(letter("HIV positive since 2019")).names == ("hiv", "restricted")
    assert one(letter("Blood pressure 120/80", cleared)).names == ("general",)
    young = {"resourceType": "Patient", "birthDate": "2008-05-01"}
    told = letter("Depression") | {"date": "2024-05-01T10:00:00Z"}
    found = classify([SourcedResource(None, young), SourcedResource(None, told)])[1]
    assert found.names == ("psychiatry", "adolescent-confidential", "restricted")
    assert one(letter("HIV positive since 2019", cleared)).names == ("hiv",)
    # What a word alone says of a visit opens no note of it either.
    visit = {"resourceType": "Encounter", "id": "1", "reasonCode": [{"text": "Schizophrenia"}]}
    note = letter("Blood pressure 120/80") | {"context": {"encounter": [{"reference": "Encounter/1"}]}}
    assert classify([SourcedResource(None, visit), SourcedResource(None, note)])[1].names == (
        "psychiatry",
        "restricted",
    )


@pytest.mark.parametrize(
    ("text", "names"),
    [
        ("Insulin (Humulin N)", ("general",)),
        ("β-blocker", ("general",)),
        ("ВИЧ-инфекция", ("restricted",)),
        ("S. aureus", ("general",)),
        ("siehe Arztbrief", ("restricted",)),
        ("s. Brief", ("restricted",)),
        ("see the letter", ("restricted",)),
        ("came alone.\nSays that nobody may know", ("restricted",)),
        ("x" * 200, ("restricted",)),
        ("Schizophrenie", ("psychiatry",)),
    ],
)
def test_uncoded_text_is_classified_in_place_of_a_code(text: str, names: tuple[str, ...]) -> None:
    assert (
        one({"resourceType": "MedicationStatement", "medicationCodeableConcept": {"text": text}}).names
        == names
    )


def test_a_clinics_name_classifies_an_encounter_but_not_a_result() -> None:
    clinic = {"display": "Klinik für Psychiatrie"}
    assert one(named("Observation", "Heart rate", performer=[clinic])).names == ("general",)
    assert one({"resourceType": "Encounter", "serviceProvider": clinic}).names == ("psychiatry",)


def test_a_generated_narrative_is_not_searched_for_keywords() -> None:
    def told(status: str) -> dict:
        narrative = {"status": status, "div": "<div>Dr. <b>HIV</b></div>"}
        return {**named("Observation", "Heart rate"), "text": narrative}

    assert (one(told("generated")).names, one(told("additional")).names) == (("general",), ("hiv",))


def test_sensitive_fixture_records_are_classified_and_the_allergy_stays_general(test_data: Path) -> None:
    raw = json.loads((test_data / "fhir-cases" / "sensitive-as-general.json").read_bytes())
    found = classify([SourcedResource(entry["fullUrl"], entry["resource"]) for entry in raw["entry"]])
    assert [each.names for each in found] == [
        ("general",),
        ("hiv",),
        ("substance-use",),
        ("hiv",),
        ("hiv",),
        ("substance-use",),
        ("reproductive",),
        ("violence",),
        ("general",),
    ]


def test_an_encounter_for_depression_does_not_make_ordinary_records_sensitive(test_data: Path) -> None:
    """Each of these patients' busiest visit is made one for depression."""
    kinds: Counter[str] = Counter()
    for path in sorted((test_data / "synthea").glob("*.json")):
        resources = [
            SourcedResource(entry["fullUrl"], entry["resource"])
            for entry in json.loads(path.read_bytes())["entry"]
        ]
        visits = Counter(each.resource.get("encounter", {}).get("reference") for each in resources)
        busiest = next(name for name, _ in visits.most_common() if name)
        for each in resources:
            if each.full_url == busiest:
                each.resource["reasonCode"] = [DEPRESSION]  # type: ignore[index]
        closed = [
            each for each, found in zip(resources, classify(resources), strict=True) if found.classes != (0,)
        ]
        kinds.update(str(each.resource["resourceType"]) for each in closed)
    assert set(kinds) == {"Encounter", "Claim", "ExplanationOfBenefit"}


@pytest.mark.parametrize(
    ("record", "class_"),
    [
        (named("Condition", "Newborn of a mother who is HIV positive"), "hiv"),
        (
            {"resourceType": "Condition", "code": {"coding": [{"system": ICD_10, "code": "P04.4"}]}},
            "substance-use",
        ),
        ({"resourceType": "Observation", "focus": [{"reference": "Condition/mothers"}]}, "violence"),
    ],
)
def test_a_newborns_record_inherits_the_category_of_the_mothers_condition(record: dict, class_: str) -> None:
    assert class_ in one(record, classes_by_reference={"Condition/mothers": (6,)}).names
    assert one(named("Observation", "Apgar score")).names == ("general",)


def test_different_forms_of_a_reference_resolve_to_the_same_record() -> None:
    order = {
        "resourceType": "ServiceRequest",
        "id": "7",
        "identifier": [{"system": "https://lab.example", "value": "A7"}],
        "code": {"coding": [{"system": LOINC, "code": "75622-1"}]},
    }
    references: list[dict] = [
        {"reference": "ServiceRequest/7"},
        {"reference": "ServiceRequest/7/_history/3"},
        {"reference": "https://hospital.example/fhir/ServiceRequest/7"},
        {"reference": "urn:uuid:7"},
        {"identifier": {"system": "https://lab.example", "value": "A7"}},
    ]
    results = [named("Observation", "Result", basedOn=[reference]) for reference in references]
    found = classify(
        [SourcedResource("urn:uuid:7", order), *(SourcedResource(None, each) for each in results)]
    )
    assert [each.names for each in found] == [("hiv",)] * (len(references) + 1)


@given(
    st.lists(
        st.tuples(st.sampled_from(["", "PSY", "HIV", "SDV"]), st.lists(st.integers(0, 7), max_size=3)),
        min_size=1,
        max_size=8,
    )
)
def test_categories_propagate_along_references_over_any_number_of_steps(
    graph: list[tuple[str, list[int]]],
) -> None:
    """The simple twin walks from each resource to all that it reaches."""
    resources = [
        {
            "resourceType": "Observation",
            "id": str(number),
            "partOf": [{"reference": f"Observation/{other}"} for other in others],
            "meta": {"security": [{"system": f"{V3}ActCode", "code": label}] if label else []},
        }
        for number, (label, others) in enumerate(graph)
    ]
    own = {"": set(), "PSY": {"psychiatry"}, "HIV": {"hiv"}, "SDV": {"violence"}}

    def reached(number: int, seen: frozenset[int] = frozenset()) -> set[str]:
        if number in seen or number >= len(graph):
            return set()
        label, others = graph[number]
        return own[label].union(*(reached(other, seen | {number}) for other in others))

    found = classify([SourcedResource(None, resource) for resource in resources])
    for number, each in enumerate(found):
        assert set(each.names) == (reached(number) or {"general"})


def test_a_text_that_only_begins_with_a_timestamp_is_searched() -> None:
    def noted(text: str) -> tuple[str, ...]:
        return one({"resourceType": "Observation", "note": [{"text": text}]}).names

    assert noted("2020-03-19T11:39:00Z") == ("general",)
    assert noted("2020-03-19T11:39:00Z schizophrenia") == noted("schizophrenia") != ("general",)


@pytest.mark.parametrize(
    ("document_type", "label", "category", "level"),
    [
        ("11502-2", ("ActCode", "HIV"), "hiv", "R"),
        ("11502-2", ("Confidentiality", "V"), "restricted", "V"),
        ("11502-2", ("Confidentiality", "U"), "general", "N"),
        ("18842-5", ("Confidentiality", "N"), "restricted", "R"),
    ],
)
def test_a_security_label_can_make_a_document_sensitive_but_never_makes_it_general(
    document_type, label, category, level
):
    document = {
        "resourceType": "DocumentReference",
        "type": {"coding": [{"system": "http://loinc.org", "code": document_type}]},
        "securityLabel": [{"coding": labelled(label)["meta"]["security"]}],
    }
    assert (one(document).names, one(document).confidentiality) == ((category,), level)
    assert is_withheld_by_label(document, network_table()) is (label[1] in ("HIV", "V"))
