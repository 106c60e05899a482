"""Whom an issuer lets see patients, and where: what is taken back counts at once, and leaves nothing behind."""

from __future__ import annotations

import pytest

from consilium.applications.visit import contract
from consilium.applications.visit.tests.cases import permitting
from consilium.contracts.network import quotas
from consilium.ledger import codec
from consilium.testkit.contracts import DORA, WEST, ContractHarness


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def permits(world: ContractHarness) -> int:
    return sum(key.startswith(contract.PERMITS.prefix) for key in world.state.values)


def test_revoking_a_permit_deletes_it_from_the_state(world: ContractHarness) -> None:
    world.ok(WEST, permitting())
    assert contract.may_see(world.state, DORA.id, "DE-BY", world.time_ms)
    world.ok(WEST, permitting(days=-1))
    assert not contract.may_see(world.state, DORA.id, "DE-BY", world.time_ms)
    assert permits(world) == 0
    world.ok(WEST, permitting("FR", days=-1))  # there was none
    assert permits(world) == 0


def test_a_full_quota_blocks_new_permits_but_allows_revocation(world: ContractHarness) -> None:
    """There are a million regions to write: nobody fills the state with them."""
    world.ok(WEST, permitting())
    world.state.values[quotas.QUOTAS.key()] = codec.encode(
        quotas.Quotas(quotas.QUOTA_BYTES_MIN, quotas.QUOTA_BYTES_MIN)
    )
    used_up = quotas.Added(quotas.CARE_FACTOR * quotas.QUOTA_BYTES_MIN, world.time_ms)
    world.state.values[quotas.ADDED.key(WEST.id)] = codec.encode(used_up)
    assert world.refused(WEST, permitting("FR")) == "quota.member_full"
    world.ok(WEST, permitting(days=-1))
    assert permits(world) == 0
