"""Built elements are read back as the names from which they were built."""

from consilium.applications.claims.errors import BAD_MEMBER
from consilium.formats.fhir import builders, values
from consilium.formats.fhir.elements import Member


def test_a_built_concept_round_trips():
    for names in (("http://loinc.org|1", "urn:local|2"), ("|only a text",), ()):
        assert Member(builders.concept(names), "code", BAD_MEMBER).codes() == names
    assert values.codes(builders.coded("s", "c", "Text", display="Display")) == {("s", "c")}


def test_a_reference_prefers_a_url_and_never_points_into_another_resource():
    assert builders.reference(["Patient|1", "urn:mrn|7", "https://example.org/Patient/1"]) == {
        "reference": "https://example.org/Patient/1",
        "identifier": {"system": "urn:mrn", "value": "7"},
    }
    assert builders.reference(["Patient|#inner", "Patient|1"]) == {"reference": "Patient/1"}


def test_lean_keeps_zero_false_and_the_nulls_that_align_a_list():
    value = {"a": 0, "b": False, "c": [None, "x", {"d": ""}], "e": {"f": [], "g": None}}
    assert builders.lean(value) == {"a": 0, "b": False, "c": [None, "x"]}


def test_lenient_readers_skip_values_of_the_wrong_type():
    assert values.codes([7, {"coding": 7}, {"coding": {"code": "c"}}]) == {("", "c")}
    bundle = {"resourceType": "Bundle", "entry": [7, {"resource": 7}, {"resource": {"id": "a"}}]}
    assert values.resources(bundle) == [{"id": "a"}]
    assert values.resources({"resourceType": "Bundle", "entry": 7}) == values.resources([]) == []
