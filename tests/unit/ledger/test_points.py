"""Sums and multiples of points, against the definition of the curve: answered for all bytes, and right for points."""

from __future__ import annotations

import pytest
from hypothesis import given, settings, strategies as st

from consilium.ledger import crypto
from consilium.ledger.crypto import GROUP_ORDER, NEUTRAL_POINT
from tests.unit.ledger import curve
from tests.unit.ledger.crypto_fixtures import SMALL_ORDER

SMALL = [bytes.fromhex(one) for one in SMALL_ORDER]
OF_ORDER_EIGHT = curve.decode(SMALL[4]) or curve.NEUTRAL

numbers = st.one_of(st.integers(0, 9), st.integers(0, GROUP_ORDER - 1))
points = numbers.map(lambda number: curve.multiply(number, curve.BASE))
mixed = st.builds(
    lambda point, times: curve.encode(curve.add(point, curve.multiply(times, OF_ORDER_EIGHT))),
    points,
    st.integers(1, 7),
)
"""Points of the curve that are a point of the group and something more."""
written_twice = st.integers(0, 18).map(lambda y: (y + curve.FIELD).to_bytes(32, "little"))
"""What decoders that do not look take for the point with that y."""
anything = st.one_of(
    points.map(curve.encode),
    mixed,
    st.sampled_from(SMALL),
    written_twice,
    st.binary(min_size=32, max_size=32),
    st.binary(max_size=40),
)
scalars = st.one_of(
    numbers.map(lambda number: number.to_bytes(32, "little")),
    st.integers(GROUP_ORDER, 2**256 - 1).map(lambda number: number.to_bytes(32, "little")),
    st.binary(max_size=40),
)


@settings(max_examples=60)
@given(anything, anything)
def test_add_points_matches_the_reference_curve(left: bytes, right: bytes) -> None:
    one, other = curve.decode_in_group(left), curve.decode_in_group(right)
    expected = None if one is None or other is None else curve.encode(curve.add(one, other))
    assert crypto.add_points(left, right) == expected


@settings(max_examples=60)
@given(scalars, anything)
def test_multiply_point_matches_the_reference_curve(scalar: bytes, point: bytes) -> None:
    found, number = curve.decode_in_group(point), int.from_bytes(scalar, "little")
    is_scalar = len(scalar) == 32 and number < GROUP_ORDER
    expected = None if found is None or not is_scalar else curve.encode(curve.multiply(number, found))
    assert crypto.multiply_point(scalar, point) == expected


@given(anything, anything, st.binary(max_size=70))
def test_verify_and_is_group_point_accept_arbitrary_bytes_without_raising(
    key: bytes, digest: bytes, signature: bytes
) -> None:
    assert not crypto.verify(key, crypto.Digest(digest), signature)
    assert crypto.is_group_point(key) == (
        key != NEUTRAL_POINT and crypto.add_points(key, NEUTRAL_POINT) == key
    )


@given(numbers, numbers)
@settings(max_examples=30)
def test_scalar_multiplication_distributes_over_addition(one: int, other: int) -> None:
    """So a contract can hold a sum against its parts without seeing any of them."""
    base = curve.encode(curve.BASE)
    left, right, both = (
        crypto.multiply_point((number % GROUP_ORDER).to_bytes(32, "little"), base) or b""
        for number in (one, other, one + other)
    )
    assert crypto.add_points(left, right) == both


def test_the_neutral_point_is_the_identity_and_the_sum_of_opposites() -> None:
    point = curve.encode(curve.BASE)
    opposite = crypto.multiply_point((GROUP_ORDER - 1).to_bytes(32, "little"), point)
    assert opposite is not None
    assert crypto.add_points(point, opposite) == NEUTRAL_POINT
    assert crypto.add_points(point, NEUTRAL_POINT) == point
    assert crypto.multiply_point(bytes(32), point) == NEUTRAL_POINT
    assert not crypto.is_group_point(NEUTRAL_POINT)


@pytest.mark.parametrize("point", [one for one in SMALL if one != NEUTRAL_POINT])
def test_a_point_outside_the_group_cannot_be_added_or_multiplied(point: bytes) -> None:
    """libsodium adds it: a sum would be off by something that no multiple shows."""
    assert crypto.add_points(point, curve.encode(curve.BASE)) is None
    assert crypto.multiply_point((8).to_bytes(32, "little"), point) is None
