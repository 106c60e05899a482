"""The rule by which a quorum says who is up to date, and what time it is."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.consensus.freshness import (
    NEWEST_BYTES_MAX,
    NEWEST_REQUEST_BYTES_MAX,
    Apart,
    Newest,
    NewestRequest,
    clock_skew,
    corrected_time,
    is_signed,
    median_range,
    needed_height,
    sign_newest,
)
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.validators import Validator, ValidatorSet
from tests.unit.consensus.parts import CHAIN, KEYS

NONCE = b"n" * 16
SETS = {n: ValidatorSet([Validator(bytes([n, at]) * 16, bytes(16)) for at in range(n)]) for n in range(1, 11)}


@given(data=st.data(), n=st.integers(1, 10))
def test_faulty_validators_can_neither_hide_nor_invent_a_decided_block(data: st.DataObject, n: int) -> None:
    """A quorum sealed block 8, and up to f of it lie; others of them are silent. Nobody honest sealed more."""
    validators = SETS[n]
    keys = data.draw(st.permutations(validators.keys))
    liars = set(data.draw(st.permutations(keys))[: data.draw(st.integers(0, validators.f))])
    sealed = set(keys[: validators.quorum])
    heights = {
        key: data.draw(st.integers(0, 99)) if key in liars else (8 if key in sealed else 7) for key in keys
    }
    for silent in data.draw(st.sets(st.sampled_from(keys))):
        del heights[silent]
    needed = needed_height(heights, (validators,))
    assert (needed is None) == (len(heights) < validators.quorum)
    assert needed is None or needed >= 8
    if len(set(heights) - liars) >= validators.quorum:
        assert needed == 8


def test_a_validator_set_change_requires_a_quorum_of_both_sets() -> None:
    before, after = SETS[1], SETS[4]
    assert needed_height(dict.fromkeys(before.keys, 3), (before, after)) is None
    assert needed_height(dict.fromkeys([*before.keys, *after.keys], 3), (before, after)) == 3


@pytest.mark.parametrize(
    ("own_ms", "expected_ms"), [(10_000, 10_000), (11_400, 11_400), (90_000, 10_500), (-90_000, 10_000)]
)
def test_local_time_is_used_if_it_agrees_with_the_quorum(own_ms: int, expected_ms: int) -> None:
    assert corrected_time(own_ms, *median_range([0, 10_000, 10_500, 900_000])) == expected_ms


def test_clock_skew_is_reported_only_if_a_majority_shows_it() -> None:
    assert str(clock_skew([600_000, 600_200, 599_900], 4)) == "this clock is 600 s ahead of 3 of 4 validators"
    assert str(clock_skew([-600_000, -600_200, 5], 4)) == "this clock is 600 s behind 2 of 4 validators"
    assert clock_skew([600_000, 3, 5], 4) is None, "the other one is wrong"
    assert clock_skew([], 4) is None


def test_a_node_at_genesis_is_up_to_date_if_a_quorum_has_sent_no_commit_vote() -> None:
    assert needed_height(dict.fromkeys(SETS[4].keys, 0), (SETS[4],)) == 0


@pytest.mark.parametrize(
    ("values", "medians"), [([7], (7, 7)), ([3, 1, 2], (2, 2)), ([6, 5, 4, 3, 2, 1], (3, 4))]
)
def test_the_two_medians_are_the_middle_values(values: list[int], medians: tuple[int, int]) -> None:
    assert median_range(values) == medians


def test_the_median_of_no_values_is_an_error() -> None:
    with pytest.raises(ValueError, match="no values"):
        median_range([])


@pytest.mark.parametrize(
    ("local_ms", "expected_ms"), [(8_999, 10_000), (9_000, 9_000), (11_500, 11_500), (11_501, 10_500)]
)
def test_local_time_may_differ_from_the_median_by_one_second(local_ms: int, expected_ms: int) -> None:
    assert corrected_time(local_ms, 10_000, 10_500) == expected_ms


@pytest.mark.parametrize("sign", [1, -1], ids=["ahead", "behind"])
def test_clock_skew_is_reported_only_above_two_seconds(sign: int) -> None:
    assert clock_skew([sign * 2_000], 2) is None
    assert clock_skew([sign * 2_001], 2) == Apart(sign * 2_001, 1, 2)


def test_half_of_the_clocks_are_not_a_majority() -> None:
    assert clock_skew([9_000, 9_000, 0, 0], 5) is None


def test_the_reported_skew_is_the_lower_median_of_the_large_skews() -> None:
    assert clock_skew([6_000, 5_000, 4_000, 3_000, 0], 6) == Apart(4_000, 4, 6)


@pytest.mark.parametrize(("ahead_ms", "expected_text"), [(2_499, "2 s ahead"), (2_500, "3 s ahead")])
def test_the_reported_skew_is_rounded_to_the_nearest_second(ahead_ms: int, expected_text: str) -> None:
    assert expected_text in str(Apart(ahead_ms, 3, 4))


def test_a_response_signs_its_height_and_time_as_64_bit_big_endian_integers() -> None:
    key = KEYS[0]
    height_and_time = bytes.fromhex("0000000000000007 0000000000000102")
    digest = Tag("consilium/newest/1").digest(CHAIN, NONCE, key.public, height_and_time)
    response = sign_newest(key, CHAIN, NONCE, 7, 258)
    assert response == Newest(NONCE, key.public, 7, 258, key.sign(digest))
    assert is_signed(response, CHAIN)
    assert not is_signed(response, bytes(32))


@pytest.mark.parametrize(("hops", "is_valid"), [(-1, False), (0, True), (3, True), (4, False)])
def test_a_request_may_ask_for_up_to_three_hops(hops: int, is_valid: bool) -> None:
    assert codec.fits(codec.encode(NewestRequest(NONCE, hops)), NewestRequest) == is_valid


def test_the_largest_request_and_response_fit_the_size_limits_that_peers_enforce() -> None:
    response = sign_newest(KEYS[0], CHAIN, NONCE, codec.UINT_MAX, codec.UINT_MAX)
    assert len(codec.encode(NewestRequest(NONCE, 3))) <= NEWEST_REQUEST_BYTES_MAX == 32
    assert len(codec.encode(response)) <= NEWEST_BYTES_MAX == 192
