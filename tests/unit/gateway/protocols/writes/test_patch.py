"""A merge patch is held to the limit that a JSON Patch is held to."""

import pytest

from consilium.gateway.protocols.writes.incoming import BODY_BYTES_MAX
from consilium.gateway.protocols.writes.patch import patched
from consilium.ledger.errors import Refused


def test_json_and_merge_patches_cannot_produce_an_oversized_resource():
    half = "x" * (BODY_BYTES_MAX // 2)
    kept = {"resourceType": "Observation", "first": half}
    for steps in ({"second": half}, [{"op": "add", "path": "/second", "value": half}]):
        with pytest.raises(Refused, match="more than"):
            patched(kept, steps, merges=True)


def test_a_merge_patch_changes_only_the_given_elements():
    made = patched({"resourceType": "Observation", "a": 1, "b": 2}, {"a": None, "b": 3}, merges=True)
    assert made == b'{"resourceType":"Observation","b":3}'
