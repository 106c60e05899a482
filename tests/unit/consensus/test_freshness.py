"""The rule by which a quorum says who is up to date, and what time it is."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.consensus.freshness import clock_skew, corrected_time, median_range, needed_height
from consilium.ledger.validators import Validator, ValidatorSet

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
