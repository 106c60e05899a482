"""What a gateway anchored stays as it was, and whose turn it is follows from the time."""

from __future__ import annotations

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices import contract
from consilium.applications.devices.tests.cases import (
    ANSWERING,
    CLOSING,
    FLAGGED,
    NOW,
    PLANNED,
    anchoring,
    flagging,
    planning,
)
from consilium.contracts.people import identity, teams
from consilium.ledger import codec, merkle
from consilium.testkit.contracts import APP, DAN, DORA, NORTH, SOUTH, ContractHarness, some

TURN_MS = planning().minutes * contract.MINUTE_MS


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def flagged(world: ContractHarness, *responders) -> None:
    world.ok(SOUTH, planning(responders or (DORA, SOUTH)))
    world.ok(APP, flagging())


def test_minutes_without_an_anchor_are_counted_as_missing(world: ContractHarness) -> None:
    world.time_ms += 60 * contract.MINUTE_MS
    spans = [(0, 0), (1, 1), (5, 9), (12, 12)]
    for count in range(1, len(spans) + 1):
        world.ok(APP, anchoring(*spans[:count]))
    known = contract.GATEWAYS.get(world.state, APP.id)
    assert known is not None
    assert (known.since, known.last, known.missing, known.count) == (NOW, NOW + 12, 5, 4)


def test_resubmitting_an_anchor_changes_nothing(world: ContractHarness) -> None:
    world.ok(APP, anchoring((0, 0)))
    before = dict(world.state.values)
    world.ok(APP, anchoring((0, 0)))
    assert contract.GATEWAYS.get(world.state, APP.id) == contract.GATEWAYS.decode(
        before[contract.GATEWAYS.key(APP.id)]
    )


@given(st.lists(st.integers(0, 3), min_size=1, max_size=40))
def test_every_anchored_minute_has_an_inclusion_proof_against_the_newest_merkle_root(gaps: list[int]) -> None:
    leaves, known, last = [], merkle.MountainRange(), 0
    for gap in gaps:
        first, last = last + 1 + gap, last + 1 + gap
        leaves.append(contract.minute_leaf(first, last, some(str(first), 32)))
        known = known.append(leaves[-1])
    entry = contract.Gateway(1, last, sum(gaps), known.count, list(known.peaks))
    root = contract.history_of(entry)
    for place, leaf in enumerate(leaves):
        proof = merkle.inclusion_proof_of_hashes(leaves, place)
        assert merkle.verify_inclusion(leaf, place, len(leaves), proof.path, root)


def test_a_revoked_gateway_cannot_anchor_readings(world: ContractHarness) -> None:
    world.ok(APP, anchoring((0, 0)))
    world.ok(SOUTH, identity.Suspend(APP.id))
    assert world.refused(APP, anchoring((0, 0), (1, 1))) == "identity.suspended"


def test_an_earlier_responder_can_still_acknowledge_after_escalation(world: ContractHarness) -> None:
    flagged(world, DORA, SOUTH)
    world.time_ms += 10 * TURN_MS
    world.ok(DORA, ANSWERING)


def test_an_alert_escalates_exactly_when_the_turn_ends(world: ContractHarness) -> None:
    flagged(world, DORA, DAN)
    look = contract.LOOKS.get(world.state, some("look"))
    assert look is not None
    turns = [contract.turn_of(look, look.flagged_ms + ms) for ms in (0, TURN_MS - 1, TURN_MS, 9 * TURN_MS)]
    assert turns == [0, 0, 1, 1]
    world.time_ms = look.flagged_ms + TURN_MS - 2_000
    assert world.refused(DAN, ANSWERING) == "devices.not_your_turn"
    world.ok(DAN, ANSWERING)


def test_a_team_responder_uses_the_current_team_membership(world: ContractHarness) -> None:
    night = some("night")
    world.ok(SOUTH, teams.FormTeam(night, "role"))
    plan = contract.Plan(some("plan"), some("rules", 32), [night], 15)
    world.ok(SOUTH, plan)
    world.ok(APP, flagging())
    assert world.refused(DORA, ANSWERING) == "devices.not_a_responder"
    world.ok(SOUTH, teams.AdmitMember(night, DORA.id))
    world.ok(DORA, ANSWERING)


def test_changing_a_plan_does_not_affect_open_alerts(world: ContractHarness) -> None:
    flagged(world, DORA)
    world.ok(SOUTH, planning([DAN]))
    assert world.refused(DAN, ANSWERING) == "devices.not_a_responder"
    world.ok(DORA, ANSWERING)
    world.ok(SOUTH, planning([]))
    world.ok(DORA, CLOSING)


def test_the_institution_can_close_an_alert_whose_responders_have_left(world: ContractHarness) -> None:
    flagged(world, DORA)
    world.ok(SOUTH, identity.Suspend(DORA.id))
    assert world.refused(NORTH, CLOSING) == "devices.not_a_responder"
    assert world.refused(SOUTH, ANSWERING) == "devices.not_a_responder"
    world.ok(SOUTH, CLOSING)


def test_alert_events_name_the_responders_and_who_acknowledged(world: ContractHarness) -> None:
    for who, body in (PLANNED, FLAGGED):
        world.ok(who, body)
    (told,) = world.events
    assert (told.kind, set(told.subjects)) == ("devices.flagged", {some("look"), SOUTH.id, DORA.id})
    world.ok(DORA, ANSWERING)
    answered_ms = world.time_ms
    world.ok(SOUTH, CLOSING)
    (told,) = world.events
    data = contract.CLOSED.data
    assert contract.LOOKS.get(world.state, some("look")) is None
    flagged_ms = answered_ms // contract.MINUTE_MS * contract.MINUTE_MS
    expected = contract.Looked(some("look"), SOUTH.id, flagged_ms, DORA.id, answered_ms)
    assert codec.decode(told.data, data, 256) == expected


def test_another_institution_cannot_raise_an_alert_under_a_plan(world: ContractHarness) -> None:
    world.ok(SOUTH, planning())
    assert world.refused(NORTH, flagging()) == "devices.not_yours"
