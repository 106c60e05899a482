"""A merge patch is held to the limit that a JSON Patch is held to."""

import pytest

from consilium.gateway.writes.incoming import BODY_BYTES_MAX
from consilium.gateway.writes.patch import patched
from consilium.ledger.errors import Refused


def test_a_patch_of_either_kind_makes_no_resource_that_is_too_long():
    half = "x" * (BODY_BYTES_MAX // 2)
    kept = {"resourceType": "Observation", "first": half}
    for steps in ({"second": half}, [{"op": "add", "path": "/second", "value": half}]):
        with pytest.raises(Refused, match="more than"):
            patched(kept, steps, merges=True)


def test_a_merge_patch_changes_what_it_names():
    made = patched({"resourceType": "Observation", "a": 1, "b": 2}, {"a": None, "b": 3}, merges=True)
    assert made == b'{"resourceType":"Observation","b":3}'
