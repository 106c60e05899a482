"""Tokens, references, texts and quantities: what a query's value means."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.search import quantities, references, texts, tokens
from consilium.gateway.protocols.search.predicates import remove_escapes, split
from consilium.ledger.errors import Refused

BASE = "https://hospital.example/fhir"
GLUCOSE = {"coding": [{"system": "http://loinc.org", "code": "2339-0"}, {"code": "GLU"}], "text": "Glucose"}


def any_holds(wanted, values):
    return any(wanted.holds(one) for one in values)


@pytest.mark.parametrize(
    ("text", "is_meant"),
    [
        ("2339-0", True),
        ("http://loinc.org|2339-0", True),
        ("http://loinc.org|", True),
        ("|2339-0", False),
        ("|glu", True),
        ("GLU", True),
        ("http://loinc.org|GLU", False),
        ("http://snomed.info/sct|", False),
    ],
)
def test_a_token_matches_by_system_by_code_or_by_both(text, is_meant):
    assert any_holds(tokens.parse_token_predicate(text), tokens.read(GLUCOSE, "CodeableConcept")) is is_meant


@pytest.mark.parametrize("text", ["|", "a|b|c"])
def test_an_invalid_token_is_refused(text):
    with pytest.raises(Refused, match=r"search\.bad_value"):
        tokens.parse_token_predicate(text)


@pytest.mark.parametrize(
    ("text", "is_meant"),
    [
        ("Patient/1", True),
        ("1", True),
        (f"{BASE}/Patient/1", True),
        ("https://elsewhere.example/fhir/Patient/1", False),
        ("Group/1", False),
        ("Patient/10", False),
    ],
)
def test_equivalent_forms_of_a_reference_match(text, is_meant):
    known = references.read({"reference": "Patient/1"}, "Reference")
    assert any_holds(references.parse_reference_predicate(text, BASE), known) is is_meant


def test_an_external_reference_matches_by_its_url():
    known = list(references.read({"reference": "http://other.example/Patient/1"}, "Reference"))
    assert any_holds(references.parse_reference_predicate("http://other.example/Patient/1", BASE), known)
    assert not any_holds(references.parse_reference_predicate("Patient/1", BASE), known)


def test_only_references_to_a_parameters_target_types_are_indexed():
    assert not list(references.read({"reference": "Group/1"}, "Reference", {"Patient"}))
    assert list(references.read({"reference": "urn:uuid:1", "type": "Patient"}, "Reference", {"Patient"}))


@pytest.mark.parametrize(
    ("text", "is_meant"),
    [("ord", True), ("ORDÓÑEZ", True), ("ordonez  g", True), ("donez", False), ("sorensen", False)],
)
def test_strings_match_by_prefix_ignoring_case_and_accents(text, is_meant):
    assert texts.starting(text).holds(texts.folded("Ordóñez  García")) is is_meant


def test_letters_with_a_stroke_are_found_without_it():
    assert texts.starting("sorensen").holds(texts.folded("Sørensen"))
    assert texts.starting("Łódź").holds(texts.folded("lodz"))


def test_contains_matches_substrings_and_exact_matches_the_whole_string():
    assert texts.containing("ñez").holds(texts.folded("Ordóñez"))
    assert texts.exactly("Ordóñez").holds("Ordóñez")
    assert not texts.exactly("ordóñez").holds("Ordóñez")


def test_a_name_is_found_by_each_of_its_parts():
    name = {"family": "Wyman", "given": ["Alfreda", "Jo"], "use": "official", "period": {"start": "2020"}}
    assert list(texts.read(name, "HumanName")) == ["Wyman", "Alfreda", "Jo"]


@pytest.mark.parametrize(
    ("text", "is_meant"),
    [
        ("5.4", True),
        ("5.40", False),
        ("5", True),
        ("5.4|http://unitsofmeasure.org|mmol/L", True),
        ("5.4||mmol", True),
        ("5.4||mmol/L", True),
        ("5.4||mg", False),
        ("5.4|http://other.example|mmol/L", False),
        ("gt5.4", True),
        ("gt5.42", False),
        ("le5.42", True),
        ("ap5", True),
        ("ap4", False),
    ],
)
def test_a_quantity_matches_at_its_written_precision(text, is_meant):
    measured = {"value": 5.42, "unit": "mmol", "system": "http://unitsofmeasure.org", "code": "mmol/L"}
    assert (
        any_holds(quantities.parse_quantity_predicate(text), quantities.read(measured, "Quantity"))
        is is_meant
    )


def test_a_measurement_with_a_less_than_comparator_covers_all_lower_values():
    measured = {"value": 5, "comparator": "<"}
    assert any_holds(quantities.parse_quantity_predicate("lt1"), quantities.read(measured, "Quantity"))
    assert not any_holds(quantities.parse_quantity_predicate("gt5"), quantities.read(measured, "Quantity"))
    assert not any_holds(quantities.parse_quantity_predicate("5"), quantities.read(measured, "Quantity"))


@pytest.mark.parametrize("text", ["", "ge", "five", "1e9999", "NaN", "Infinity", "5|mg", "1" * 50, "5|a|b|c"])
def test_an_invalid_quantity_is_refused(text):
    with pytest.raises(Refused, match=r"search\.bad_value"):
        quantities.parse_quantity_predicate(text)


def test_a_backslash_escapes_a_separator():
    assert split(r"a\,b,c", ",") == [r"a\,b", "c"]
    assert remove_escapes(r"a\,b\|c\\") == r"a,b|c" + "\\"
    assert split("", ",") == [""]
