"""These tests cover the numbering of voting generations, and which recovery plans stay in force."""

from __future__ import annotations

import pytest

from consilium.consensus.generations import GENERATION_MAX, RecoveryPlan, certified_in, first_view, lineage
from consilium.ledger import codec
from tests.unit.consensus.parts import BLOCK, commit_certificate
from tests.unit.consensus.recovery_fixtures import plan_of


def test_a_block_belongs_to_the_generation_of_its_certificate_and_genesis_to_generation_0() -> None:
    assert certified_in(commit_certificate(BLOCK, first_view(7) + 2, [0, 1, 2])) == 7
    assert certified_in(None) == 0


def test_a_plan_that_an_earlier_recovery_abandoned_stays_out_of_the_lineage() -> None:
    abandoned, rival, descendant = plan_of(7, 100), plan_of(9, 105), plan_of(11, 120, base_generation=9)
    assert lineage([abandoned, rival, descendant]) == (rival, descendant)


@pytest.mark.parametrize(
    ("generation", "is_valid"), [(-1, False), (0, True), (GENERATION_MAX, True), (GENERATION_MAX + 1, False)]
)
def test_a_plan_is_decoded_only_if_its_base_generation_is_in_range(generation: int, is_valid: bool) -> None:
    assert codec.fits(codec.encode(plan_of(base_generation=generation)), RecoveryPlan) == is_valid
