"""Session keys: a shift and no longer, by the employer, and never more than the practitioner's own voice."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import access
from consilium.contracts.people import (
    identity,
    sessions,
)
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care

KEY = w.actor("a shift")
PLACE = [w.compartment_of(PETRA)]


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def ending(key: w.Actor = KEY) -> sessions.EndSession:
    return sessions.EndSession(DORA.id, key.key.public)


def test_a_session_key_stops_working_exactly_at_expiry(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("c", SOUTH))
    world.ok(SOUTH, care.beginning_session(world, KEY, lasts_ms=5 * w.STEP_MS))
    request = w.asking(compartments=PLACE)
    world.ok(KEY, request, sender=DORA.id)
    world.ok(KEY, request, sender=DORA.id)
    world.ok(KEY, request, sender=DORA.id)
    assert world.refused(KEY, request, sender=DORA.id) == "identity.session_over"
    world.ok(DORA, request)


def test_a_session_lasts_at_most_twelve_hours(world: ContractHarness) -> None:
    longest = sessions.SESSION_MS_MAX + w.STEP_MS
    too_long = care.beginning_session(world, KEY, lasts_ms=longest + 1)
    assert world.refused(SOUTH, too_long) == "session.bad_period"
    over = care.beginning_session(world, KEY, lasts_ms=0)
    assert world.refused(SOUTH, over) == "session.bad_period"
    world.ok(SOUTH, care.beginning_session(world, KEY, lasts_ms=longest - 1_000))


def test_only_the_employer_can_begin_a_session(world: ContractHarness) -> None:
    for who in (NORTH, DORA, PETRA):
        body = care.beginning_session(world, KEY, employer=who)
        assert world.refused(who, body) == "identity.not_the_sponsor"
    for other in (PETRA, SOUTH, DAN):
        body = care.beginning_session(world, KEY, practitioner=other)
        assert world.refused(SOUTH, body) == "identity.not_the_sponsor"


def test_a_session_key_must_be_unused_and_must_sign_the_sessions_terms(world: ContractHarness) -> None:
    body = care.beginning_session(world, KEY)
    longer = msgspec.structs.replace(body, not_after=body.not_after + 1)
    assert world.refused(SOUTH, longer) == "identity.bad_proof"
    taken = care.beginning_session(world, DAN)
    assert world.refused(SOUTH, taken) == "identity.key_taken"
    world.ok(SOUTH, body)
    assert world.refused(SOUTH, body) == "identity.key_taken"


def test_a_session_key_cannot_add_or_revoke_keys(world: ContractHarness) -> None:
    world.ok(SOUTH, care.beginning_session(world, KEY))
    second = w.actor("second")
    digest = identity.addition_digest(chain_id=world.chain_id, identity=DORA.id, key=second.key.public)
    adding = identity.AddKey(second.key.public, second.key.sign(digest))
    assert world.refused(KEY, adding, sender=DORA.id) == "identity.session_key"
    for key in (DORA, KEY):
        body = identity.RevokeKey(key.key.public)
        assert world.refused(KEY, body, sender=DORA.id) == "identity.session_key"
    assert world.refused(DORA, identity.RevokeKey(KEY.key.public)) == "identity.not_own_key"


@pytest.mark.parametrize("by", [SOUTH, DORA])
def test_logging_out_invalidates_the_sessions_access_decisions(world: ContractHarness, by: w.Actor) -> None:
    world.ok(PETRA, w.granting("c", SOUTH))
    world.ok(SOUTH, care.beginning_session(world, KEY))
    leaf = world.ok(KEY, w.asking(compartments=PLACE), sender=DORA.id)
    decision = access.DECISIONS.decode(leaf.results[0])
    assert access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms) is None
    world.ok(by, ending())
    code = access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
    assert code == "identity.key_not_authorised"
    assert world.refused(by, ending()) == "session.unknown"


def test_session_expiry_blocks_a_pending_release(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("c", SOUTH))
    world.ok(SOUTH, care.beginning_session(world, KEY, lasts_ms=60_000))
    end = world.time_ms + 59_000
    leaf = world.ok(KEY, w.asking(compartments=PLACE), sender=DORA.id)
    decision = access.DECISIONS.decode(leaf.results[0])
    assert access.still_stands(world.state, decision, decision.verdicts[0], end - 1) is None
    assert access.still_stands(world.state, decision, decision.verdicts[0], end) == "identity.session_over"


def test_a_suspended_practitioners_session_key_is_rejected(world: ContractHarness) -> None:
    world.ok(SOUTH, care.beginning_session(world, KEY))
    world.ok(SOUTH, identity.Suspend(DORA.id))
    assert world.refused(KEY, w.asking(compartments=PLACE), sender=DORA.id) == "identity.suspended"


def test_sessions_are_limited_in_number_and_expired_ones_do_not_count(world: ContractHarness) -> None:
    for number in range(sessions.SESSIONS_PER_PRACTITIONER_MAX):
        body = care.beginning_session(world, w.actor(f"shift {number}"), lasts_ms=care.HOUR_MS)
        world.ok(SOUTH, body)
    assert world.refused(SOUTH, care.beginning_session(world, KEY)) == "session.too_many"
    world.time_ms += care.HOUR_MS
    world.ok(SOUTH, care.beginning_session(world, KEY))
    kept = sessions.SESSIONS.get(world.state, DORA.id)
    assert kept == sessions.Sessions([KEY.key.public])


def test_a_third_party_cannot_end_a_session(world: ContractHarness) -> None:
    world.ok(SOUTH, care.beginning_session(world, KEY))
    for who in (NORTH, DAN, PETRA):
        assert world.refused(who, ending()) == "identity.not_the_sponsor"
