"""Of a file that is handed in, each part is used or refused by itself, with its line."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, strategies as st

from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.input_items import InputItems
from consilium.applications.claims.model.json_positions import lines_of
from consilium.applications.claims.tests.resources import bundle, claim, coverage, item, money, raw
from consilium.ledger.errors import Refused

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers() | st.text(),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(st.text('ab.[]"\\é', max_size=3), inner),
    max_leaves=20,
)


def test_an_invalid_resource_does_not_block_the_others() -> None:
    bad = claim(item(net=money("12,345")), id="bad", identifier=[{"system": "s", "value": "2"}])
    text = json.dumps(bundle(coverage(), claim(), bad), indent=1)
    found = InputItems(text.encode(), bill_of, "Claim")
    first, second = found.all
    assert (first.label, isinstance(first.parsed, Refused)) == ("1", False)
    assert isinstance(second.parsed, Refused)
    assert (second.label, second.parsed.code) == ("2", "money.bad_sum")
    line = found.line(second)
    assert line is not None
    assert '"resource": {' in text.splitlines()[line - 1]
    assert '"id": "bad"' in "".join(text.splitlines()[line - 1 : line + 3])


def test_each_ndjson_resource_has_its_line_number() -> None:
    text = b"\n".join((raw(claim()), b"", raw(claim(id="second"))))
    found = InputItems(text, bill_of, "Claim")
    assert [found.line(one) for one in found.all] == [1, 3]


def test_the_error_for_a_file_without_claims_names_the_resources_found() -> None:
    with pytest.raises(Refused, match="Coverage"):
        InputItems(raw(coverage()), bill_of, "Claim")


@given(VALUES)
def test_json_paths_map_to_their_line_numbers(value: object) -> None:
    """Written out, a value stands on the line on which a walk through the text meets it."""
    text = json.dumps({"a": value}, indent=1)
    assert lines_of(text)["a"] == 2
    assert max(lines_of(text).values()) <= len(text.splitlines())
