"""Arms as they follow from two seeds: balanced in every block, proved place by place, and the same for everybody."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from hypothesis import given, strategies as st

from consilium.applications.trials.contract.trial import Design
from consilium.applications.trials.formats import randomisation_file
from consilium.applications.trials.model import allocation_list
from consilium.ledger.errors import Refused
from tests.conftest import test_data as test_data

SEEDS = [bytes([1]) * 32, bytes([2]) * 32]
DESIGN = Design([2, 1], [3, 6], 2, 30)


@given(st.binary(min_size=32, max_size=32), st.sampled_from([([1, 1], 4), ([2, 1], 6), ([1, 1, 1], 3)]))
def test_every_block_follows_the_allocation_ratio(seed: bytes, shape: tuple[list[int], int]) -> None:
    shares, length = shape
    secret = allocation_list.secret_of([seed, SEEDS[0]])
    for number in range(5):
        arms = allocation_list.block(secret, "0", number, length, shares)
        assert [arms.count(arm) * sum(shares) for arm in range(len(shares))] == [
            one * length for one in shares
        ]


def test_an_allocation_proof_verifies_only_for_its_own_position_and_arm() -> None:
    made = allocation_list.make(SEEDS, DESIGN)
    assert (
        made.root
        == allocation_list.make(SEEDS, DESIGN).root
        != allocation_list.make(SEEDS[::-1], DESIGN).root
    )
    arm, salt, proof = made.arms[1][7], made.salt(1, 7), made.proof(1, 7)
    assert allocation_list.verify_allocation(made.root, DESIGN, salt, 1, 7, arm, proof)
    assert not allocation_list.verify_allocation(made.root, DESIGN, salt, 1, 7, 1 - arm, proof)
    assert not allocation_list.verify_allocation(made.root, DESIGN, salt, 1, 8, arm, proof)
    assert not allocation_list.verify_allocation(made.root, DESIGN, salt, 0, 7, arm, proof)
    assert not allocation_list.verify_allocation(made.root, DESIGN, made.salt(1, 8), 1, 7, arm, proof)


def test_block_sizes_vary_if_the_design_has_several() -> None:
    """Who sees arms could otherwise count to the end of a block."""
    secret = allocation_list.secret_of(SEEDS)
    mixed = allocation_list.stratum_list(secret, "0", Design([1, 1], [4, 6], 1, 120))
    fours = allocation_list.stratum_list(secret, "0", Design([1, 1], [4], 1, 120))
    assert any(mixed[at : at + 4].count(0) != 2 for at in range(0, 120, 4))
    assert all(fours[at : at + 4].count(0) == 2 for at in range(0, 120, 4))


@pytest.mark.parametrize(
    ("name", "told"),
    [
        ("list-good", ""),
        ("list-swapped", "south, places 21, 22"),
        ("seed-other", "seed 2 does not fit its commitment"),
    ],
)
def test_published_allocation_lists_are_verified_by_recomputing_them(
    test_data: Path, name: str, told: str
) -> None:
    raw = (test_data / "trials" / "randomisation" / f"{name}.json").read_bytes()
    if not told:
        assert randomisation_file.check(raw) == 96
        return
    with pytest.raises(Refused) as refused:
        randomisation_file.check(raw)
    assert refused.value.detail == told


@pytest.mark.parametrize(
    ("changed", "told"),
    [
        ({"shares": [0, 1]}, "multiple"),
        ({"blocks": [5]}, "multiple"),
        ({"blocks": [-4]}, "multiple"),
        ({"block": 4}, "different block sizes"),
        ({"commitments": []}, "more seeds"),
        ({"revealed_seeds": ["zz"]}, "not a randomisation file"),
        ({"lists": 7}, "not a randomisation file"),
        ({"lists": {"0": "A" * 20_000}}, "at most"),
    ],
)
def test_an_invalid_randomisation_file_is_rejected_with_the_reason(
    changed: dict[str, object], told: str
) -> None:
    good = {"commitments": ["00"], "revealed_seeds": ["00"], "lists": {"0": "AB"}, "blocks": [2]}
    with pytest.raises(Refused) as refused:
        randomisation_file.check(json.dumps(good | changed).encode())
    assert (refused.value.code, told in refused.value.detail) == ("trials.bad_file", True)
