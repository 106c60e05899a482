"""What the ledger keeps of questions while many do something at the same time."""

from __future__ import annotations

from consilium.appkit import plugins
from consilium.applications.questions.tests import cases
from consilium.client.certified_state import CertifiedState
from consilium.client.transactions.dry_run import rehearse
from consilium.contracts.network import documents
from consilium.contracts.registry import operation
from consilium.testkit.contracts import NORTH, SOUTH, ContractHarness
from tests.unit.contracts.samples.nodes import WorldNode


async def test_a_dry_run_of_open_succeeds_while_another_site_opens_the_same_study() -> None:
    """South's is in a block between two entries that North reads."""
    world = ContractHarness()
    for who, body in cases.published():
        world.ok(who, body)
    node = WorldNode(world)
    kept = documents.KEPT.key(cases.document())

    class Meanwhile:
        async def state(self, key: bytes) -> tuple[bytes | None, int]:
            found = world.state.values.get(key), 1
            if key == kept and found[0] is None:
                world.ok(SOUTH, cases.opening(SOUTH))
            return found

    operations = [operation("questions.open", cases.opening())]
    state = CertifiedState(Meanwhile())
    assert await rehearse(node.session(NORTH), plugins.registry(), operations, state, world.time_ms)
