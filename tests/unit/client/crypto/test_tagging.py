"""Tags: what k members answer blindly is what one who knew the secret would compute."""

from __future__ import annotations

from itertools import combinations

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.client.crypto import group, sharing, tagging
from consilium.client.crypto.tag_keys import TagKey
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

SECRET = sharing.make_compartment(2, 3)
KEY = TagKey(bytes(32), tuple(bytes([n]) * 16 for n in range(3)), SECRET.commitments)


def twin(number: bytes, use: str) -> bytes:
    """The tag, by somebody who has the secret."""
    point = group.hash_to_point(Tag("consilium/number-point/1"), number)
    power = group.multiply(SECRET.coefficients[0], point)
    return Tag("consilium/number-tag/1").digest(codec.encode((KEY.chain_id, KEY.point, use, number, power)))


@settings(max_examples=15, deadline=None)
@given(st.binary(max_size=40), st.sampled_from(["patients", "trial"]))
def test_any_k_partial_evaluations_give_the_same_tag(number: bytes, use: str) -> None:
    asked = tagging.blind(number)
    parts = [tagging.make_part(share, KEY, asked.point) for share in SECRET.shares]
    assert all(tagging.part_is_valid(part, KEY, asked.point) for part in parts)
    for some in (*combinations(parts, 2), parts):
        assert tagging.finish(asked, KEY, some, use) == twin(number, use)


def test_blinding_gives_a_different_point_each_time() -> None:
    points = {tagging.blind(b"943").point for _ in range(20)}
    assert len(points) == 20


def test_invalid_or_too_few_partial_evaluations_are_rejected() -> None:
    asked = tagging.blind(b"943")
    first, second, _ = (tagging.make_part(share, KEY, asked.point) for share in SECRET.shares)
    other = tagging.make_part(SECRET.shares[0], KEY, tagging.blind(b"943").point)
    moved = msgspec.structs.replace(KEY, members=KEY.members[::-1])
    assert not tagging.part_is_valid(other, KEY, asked.point)
    assert not tagging.part_is_valid(msgspec.structs.replace(first, index=2), KEY, asked.point)
    assert not tagging.part_is_valid(msgspec.structs.replace(first, index=4), KEY, asked.point)
    assert not tagging.part_is_valid(first, moved, asked.point)
    assert not tagging.part_is_valid(msgspec.structs.replace(first, point=second.point), KEY, asked.point)
    with pytest.raises(Refused) as refused:
        tagging.finish(asked, KEY, [first, first], "patients")
    assert refused.value.code == "patients.too_few_parts"


def test_a_point_outside_the_group_gets_no_partial_evaluation() -> None:
    with pytest.raises(Refused):
        tagging.make_part(SECRET.shares[0], KEY, bytes(32))


@settings(max_examples=50)
@given(st.binary(max_size=40))
def test_hash_to_point_returns_group_points(text: bytes) -> None:
    point = group.hash_to_point(Tag("test/point"), text)
    assert group.is_point(point)
    assert point == group.hash_to_point(Tag("test/point"), text)
    scalar = group.random_scalar()
    assert group.multiply(group.invert(scalar), group.multiply(scalar, point)) == point
