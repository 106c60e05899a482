"""What the ledger would refuse is known before anybody hears of it."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.client.certified_state import CertifiedState
from consilium.client.session import RefusedByLedger
from consilium.client.transactions.dry_run import rehearse
from consilium.contracts.registry import operation
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.nodes import WorldNode
from tests.unit.contracts.samples.samples_fixtures import REGISTRY, SLIP, claiming, issuing


async def tried(world: ContractHarness, who: Actor, *bodies: Any) -> dict[bytes, bytes | None]:
    names = {slips.Issue: "slips.issue", slips.Claim: "slips.claim", slips.Release: "slips.release"}
    node = WorldNode(world)
    operations = [operation(names[type(body)], body) for body in bodies]
    state = CertifiedState(node)
    return dict(await rehearse(node.session(who), REGISTRY, operations, state, world.time_ms))


async def test_a_dry_run_returns_the_changes_without_applying_them() -> None:
    world = ContractHarness(registry=REGISTRY)
    before = dict(world.state.values)
    changes = await tried(world, NORTH, issuing())
    assert world.state.values == before
    world.ok(NORTH, issuing())
    assert changes[slips.SLIPS.key(SLIP)] == world.state.values[slips.SLIPS.key(SLIP)]


async def test_a_dry_run_raises_the_ledgers_error_code() -> None:
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    claim = claiming(world, SOUTH)
    await tried(world, SOUTH, claim, slips.Release(SLIP))
    for who, bodies in ((WEST, [claim]), (SOUTH, [claim, claim]), (SOUTH, [slips.Release(SLIP)])):
        with pytest.raises(RefusedByLedger) as refusal:
            await tried(world, who, *bodies)
        assert refusal.value.code == world.refused(who, *bodies)
