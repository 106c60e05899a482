"""Which queries are understood, which are refused, and with what."""

from __future__ import annotations

import pytest

from consilium.gateway.protocols.search import query
from consilium.gateway.protocols.search.query import parse
from consilium.ledger.errors import Refused

PERSON = "0" * 32


@pytest.mark.parametrize(
    ("name", "value", "code"),
    [
        ("colour", "red", "search.unknown_parameter"),
        ("_content", "asthma", "search.unknown_parameter"),
        ("code.text", "x", "search.unknown_parameter"),
        ("subject:Practitioner.name", "x", "search.unknown_parameter"),
        ("subject:Patient.colour", "red", "search.unknown_parameter"),
        ("_has:Observation:patient", "x", "search.unknown_parameter"),
        ("_has:Patient:link:name", "x", "search.unknown_parameter"),
        ("_include", "Observation:colour", "search.unknown_parameter"),
        ("_include:again", "Observation:subject", "search.unsupported"),
        ("_sort", "colour", "search.unknown_parameter"),
        ("_count:exact", "1", "search.unsupported"),
        ("code:in", "http://example.org/codes", "search.unsupported"),
        ("code:below", "1", "search.unsupported"),
        ("subject:Organization", "1", "search.unsupported"),
        ("date", "yesterday", "search.bad_value"),
        ("status:missing", "perhaps", "search.bad_value"),
        ("subject:Patient", "Group/1", "search.bad_value"),
        ("code-value-quantity", "2339-0", "search.bad_value"),
        ("_sort", "code-value-quantity", "search.bad_value"),
        ("_include", "Observation:code", "search.bad_value"),
        ("_count", "-1", "search.bad_value"),
        ("_count", "²", "search.bad_value"),
        ("_summary", "some", "search.bad_value"),
        ("_total", "all", "search.bad_value"),
        ("subject:Patient.organization.name", "x", "search.over_limit"),
        ("_has:Observation:has-member:encounter.status", "x", "search.over_limit"),
        ("code", ",".join("x" * (query.VALUES_MAX + 1)), "search.over_limit"),
        ("code", "x" * query.QUERY_BYTES_MAX, "search.over_limit"),
        ("code", "é" * (query.QUERY_BYTES_MAX // 2), "search.over_limit"),
    ],
)
def test_an_invalid_or_unsupported_query_is_refused(name, value, code):
    with pytest.raises(Refused) as refused:
        parse("Observation", [(name, value)])
    assert refused.value.code == code


def test_a_query_over_the_parameter_limit_is_refused():
    with pytest.raises(Refused, match=str(query.PARAMETERS_MAX)):
        parse("Observation", [("code", "x")] * (query.PARAMETERS_MAX + 1))


@pytest.mark.parametrize("name", ["code:in", "encounter.status:above", "_count:exact", "_include:deep"])
def test_lenient_handling_ignores_an_unsupported_modifier_unless_the_client_is_strict(name):
    given = [(name, "1"), ("status", "final")]
    query = parse("Observation", given, lenient=True)
    assert (query.ignored, query.parameters, len(query.criteria)) == ([name], given[1:], 1)
    with pytest.raises(Refused, match=r"search\.unsupported"):
        parse("Observation", given, lenient=True, strict_modifiers=True)


def test_lenient_handling_ignores_unknown_parameters_but_not_invalid_values():
    read = parse("Observation", [("colour", "red"), ("code", "y")], lenient=True)
    assert read.ignored == ["colour"]
    assert read.parameters == [("code", "y")]
    with pytest.raises(Refused, match=r"search\.bad_value"):
        parse("Observation", [("date", "yesterday")], lenient=True)


def test_a_parameter_without_a_value_is_ignored():
    read = parse("Observation", [("code", ""), ("status", "final")])
    assert (len(read.criteria), read.ignored) == (1, ["code"])


def test_count_is_capped_and_count_zero_requests_only_the_total():
    assert parse("Observation", [("_count", "999999999999")]).count == query.COUNT_MAX
    assert parse("Observation", [("_count", "0")]).summary == "count"


@pytest.mark.parametrize(
    ("kind", "name", "value", "named"),
    [
        ("Observation", "patient", PERSON, 1),
        ("Observation", "patient", f"Patient/{PERSON}", 1),
        ("Observation", "subject", f"Patient/{PERSON}", 1),
        ("Observation", "subject:Patient", f"{PERSON},{'1' * 32}", 2),
        ("Observation", "subject", "Group/1", 0),
        ("Observation", "encounter", PERSON, 0),
        ("Patient", "_id", f"{PERSON},{PERSON}", 1),
        ("Patient", "organization", PERSON, 0),
        ("Organization", "_id", PERSON, 0),
    ],
)
def test_patients_of_returns_the_patient_ids_in_a_query(kind, name, value, named):
    assert len(query.patients_of(parse(kind, [(name, value)]))) == named


def test_types_of_includes_the_types_used_in_chains():
    read = parse(
        "Observation", [("subject:Patient.name", "a"), ("_has:Provenance:target:recorded", "ge2020")]
    )
    assert query.types_of(read) == {"Observation", "Patient", "Provenance"}
