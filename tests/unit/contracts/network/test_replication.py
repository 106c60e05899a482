"""The vote on the replication factor, and the choice of custodians."""

from __future__ import annotations

from hypothesis import given, strategies as st

from consilium.contracts.network import ballot, replication, rules
from consilium.contracts.network.replication import Placement, ProposeReplication, choose
from consilium.ledger.state import Overlay
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, WEST, ContractHarness

A, B, C, D, E = (bytes([number]) * 16 for number in range(1, 6))


def proposing(factor: int) -> ProposeReplication:
    return ProposeReplication(w.some(f"proposal/{factor}"), ballot.ChangeReplication(factor))


def at_version(world: ContractHarness, version: int) -> Overlay:
    state = Overlay(world.state)
    rules.SWITCHES.put(state, rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], []))
    return state


def test_the_replication_factor_defaults_to_3_in_version_5_and_changes_by_vote() -> None:
    world = ContractHarness().populate()
    assert replication.factor(at_version(world, 4), world.time_ms) == 1
    assert replication.factor(at_version(world, 5), world.time_ms) == 3
    assert world.refused(NORTH, proposing(2)) == "replication.bad_factor"
    assert world.refused(SOUTH, proposing(4)) == "governance.no_validator"
    for factor in (4, 1):
        world.ok(NORTH, proposing(factor))
        assert replication.factor(at_version(world, 5), world.time_ms) == factor


def test_members_are_the_active_institutions_that_may_be_custodians() -> None:
    world = ContractHarness().populate()
    world.ok(NORTH, w.proposing("suspend", ballot.SuspendInstitution(SOUTH.id)))
    world.ok(NORTH, w.proposing("roles", ballot.ChangeRoles(WEST.id, ["author"])))
    assert replication.members(world.state, [NORTH.id, NORTH.id, SOUTH.id, WEST.id, PETRA.id]) == [NORTH.id]


def test_the_members_after_the_first_custodian_become_the_other_custodians() -> None:
    def placed(members: list[bytes], first: list[bytes], factor: int = 3, least: int = 0) -> Placement:
        return choose(members, first, general=not least, factor=factor, sensitive_threshold_min=least or 2)

    assert placed([A, B, C, D], [C]) == ((C, D, A), 2)
    assert placed([A, B, C, D], [C, B]) == ((C, B, D), 2)
    assert placed([A, B, C, D, E], [A], factor=4) == ((A, B, C, D), 2)
    assert placed([A, B, C, D, E], [A], least=3) == ((A, B, C, D), 3)
    assert placed([A, B, C, D], [A], least=1) == ((A, B, C), 2)
    assert placed([A, B, C], [A], factor=5) == ((A, B, C), 2)
    assert placed([A, B], [B]) == placed([A, B, C], [B], factor=1) == ((B,), 1)
    assert placed([A, B], [B], least=2) == ((B, A), 2)
    assert placed([A], [A], least=2) == ((A,), 1)


@given(st.integers(1, 20), st.integers(1, 16), st.integers(1, 16), st.booleans())
def test_replication_never_lets_one_custodian_read_alone(
    count: int, factor: int, least: int, general: bool
) -> None:
    members = [bytes([number]) * 16 for number in range(count)]
    custodians, threshold = choose(
        members, [members[-1]], general=general, factor=factor, sensitive_threshold_min=least
    )
    assert custodians[0] == members[-1]
    assert threshold <= len(custodians) == len({*custodians}) <= 16
    if count >= 3 and factor >= 3:
        assert threshold >= 2
        assert len(custodians) >= min(factor, count)
    elif general:
        assert len(custodians) == 1
