"""The rules for NUL characters and numbers, and the file readers that apply them."""

import json
from decimal import Decimal

import pytest
from hypothesis import given, strategies as st

from consilium.formats.input_limits import has_nul, value_problem
from consilium.ingest.readers import converted
from consilium.ingest.readers.reader import Resource
from consilium.ingest.readers.resource_checks import check
from consilium.ledger.errors import Refused
from tests.support.tables import for_each


@given(st.lists(st.sampled_from(["\\", "\0", "u0000", '"', "a"])).map("".join))
def test_a_nul_is_found_in_json_exactly_if_the_text_has_one(text):
    assert has_nul(json.dumps([text]).encode()) == ("\0" in text)


@for_each("value", ["a\0", "\ud800", 2**63, -(2**63) - 1, float("nan"), Decimal("sNaN"), Decimal("1e999")])
def test_a_bad_value_is_found_at_any_place(value):
    assert value_problem({"a": [1, (value,)]})


def test_binary_content_and_the_largest_integer_are_accepted():
    assert not value_problem([b"\0", 2**63 - 1, "😀", None, True, Decimal("1.10")])


def test_a_new_resource_may_not_contain_a_nul_but_an_exported_record_may():
    patient = {"resourceType": "Patient", "name": [{"text": "A\0da"}]}
    resource = Resource(json.dumps(patient).encode(), "line 1")
    assert "NUL" in check(resource).faults[0].reason
    assert not check(resource, is_stored=True).faults
    with pytest.raises(Refused, match="NUL"):
        converted.resource(patient, "message 1", "urn:x")
