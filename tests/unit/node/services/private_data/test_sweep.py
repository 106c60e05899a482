"""Letters leave the node once nothing names them, wherever their things have moved."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.client.private_data import leave
from consilium.testkit.contracts import DAY_MS, NORTH, ContractHarness
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import REGISTRY, SLIP, TEXT, issuing
from tests.unit.node.services.private_data.post import PostNode


@pytest.fixture
async def node() -> Any:
    """It has the letter of a slip."""
    world = ContractHarness(registry=REGISTRY)
    world.ok(NORTH, issuing())
    node: Any = PostNode(world)
    await leave(node.session(NORTH), [], slips.LETTER, SLIP, TEXT)
    return node


def kept(node: Any) -> tuple[int, int]:
    return node.index.totals.letters, node.vault.totals().envelopes


async def test_private_data_is_kept_if_its_object_moves_to_another_key(node: Any) -> None:
    values = node.world.state.values
    assert await node.sweep.round() == 0
    values[slips.SLIPS.key(bytes(16))] = values.pop(slips.SLIPS.key(SLIP))
    assert await node.sweep.round() == 0
    assert kept(node) == (1, 1)
    del values[slips.SLIPS.key(bytes(16))]
    assert await node.sweep.round() == 1
    assert kept(node) == (0, 0)


async def test_the_private_data_of_an_expired_object_is_deleted(node: Any) -> None:
    node.world.time_ms += 31 * DAY_MS
    assert await node.sweep.round() == 1
    assert kept(node) == (0, 0)


async def test_a_node_that_has_not_caught_up_deletes_nothing(node: Any) -> None:
    del node.world.state.values[slips.SLIPS.key(SLIP)]
    node.is_current = False
    assert await node.sweep.round() == 0
    assert kept(node) == (1, 1)
