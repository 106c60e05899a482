"""The first block after the activation time of protocol version 7 still has the results of version 6."""

from __future__ import annotations

from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.kernel.switches import SHARED, SWITCHES, Switch, Switched, Switches
from consilium.contracts.registry import Rulebook, operation
from consilium.ledger import codec
from consilium.ledger.execution import Outcome, execute
from consilium.testkit.contracts import PAUL, ContractHarness, sign_operations
from tests.unit.contracts.golden_erasure_cases import erasure
from tests.unit.contracts.people.family_fixtures import ERASE_RECORD, family


def guardians_erasure(world: ContractHarness, activation_ms: int) -> Outcome:
    """Execute a guardian's erasure in a block that is 2 ms after its parent."""
    upgrade = Switch(SHARED, 7, activation_ms, [], [], is_accepted=True, is_equipped=True)
    world.state.apply([(SWITCHES.key(), codec.encode(Switches([Switched(SHARED, 6, 0, True)], [upgrade])))])
    request = operation("erasure.request", ERASE_RECORD)
    return execute(
        chain_id=world.chain_id,
        height=world.height + 1,
        time_ms=world.time_ms + 2,
        transactions=[sign_operations(world, PAUL, [request], world.time_ms)],
        state=world.state,
        seen=frozenset(),
        contracts=Rulebook().at(world.state, world.time_ms),
        validators=world.validators,
    )


def erasure_outcome(block: Outcome) -> str:
    return ERASURES.decode(dict(block.changes)[ERASURES.key(erasure())]).outcome


def test_the_rules_of_version_7_start_with_its_contracts() -> None:
    world = family()
    earlier_block = guardians_erasure(world, world.time_ms + 3)
    switch_block = guardians_erasure(world, world.time_ms + 1)
    assert erasure_outcome(earlier_block) == "carried-out"
    assert (switch_block.leaves, switch_block.events, switch_block.changes) == (
        earlier_block.leaves,
        earlier_block.events,
        earlier_block.changes,
    )
    assert erasure_outcome(guardians_erasure(world, world.time_ms)) == "pending"
