"""Who may learn what about a patient at South's portal listener."""

import pytest

from consilium.contracts.access import accounting, consent, emergency
from consilium.contracts.kernel import settings
from consilium.contracts.people import identity
from consilium.contracts.people.credentials import RevokeCredential
from consilium.contracts.records import records
from consilium.contracts.writing import segments
from consilium.ledger.errors import Refused
from consilium.node.portal import access
from consilium.node.portal.listener import GUARDED, Host, portal_methods
from consilium.node.rpc.methods import METHODS
from consilium.runtime.clock import NodeClock
from consilium.testkit import contracts as w
from consilium.testkit.contracts import APP, DORA, NOBODY, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.golden_lost_key_cases import replacing

CHAIN, NOW_MS = bytes(32), 10**12
ABOUT_PETRA = (
    records.PATIENTS.key(PETRA.id),
    consent.GRANTS.key(PETRA.id, consent.EVERYBODY),
    b"a" + PETRA.id,
    identity.IDENTITIES.key(PETRA.id),
)


@pytest.fixture
def world():
    return ContractHarness().populate()


def credentials(world, who):
    return access.Credentials(None if who is None else who.key.public, world.time_ms, SOUTH.id)


def sees_petra(world, who):
    known = credentials(world, who)
    answers = {access.may_read_state(known, key, world.state) for key in ABOUT_PETRA}
    (answer,) = answers | {access.may_read_events(known, PETRA.id, ["erasure.requested"], world.state)}
    return answer


def test_only_the_patient_and_staff_see_a_patients_activity(world):
    callers = (None, NOBODY, PAUL, APP, PETRA, DORA, SOUTH)
    assert [one for one in callers if sees_petra(world, one)] == [PETRA, DORA, SOUTH]
    w.settle(world, DORA, "suspended")
    assert not sees_petra(world, DORA)


def test_a_record_id_alone_does_not_reveal_the_other_records_of_its_segment(world):
    bodies = [w.anchoring(f"result {position}", PETRA, position=position, count=2) for position in range(2)]
    world.ok(SOUTH, segments.AnchorSegment.of(bytes(32), bytes(64), bodies))
    key = segments.SEGMENTS.key(bodies[0].record)

    def readers():
        callers = (None, NOBODY, PAUL, care.GUEST, PETRA, DORA)
        return [
            caller
            for caller in callers
            if access.may_read_state(credentials(world, caller), key, world.state)
        ]

    assert readers() == [PETRA, DORA]
    world.ok(PETRA, care.appointing(PAUL), care.inviting(world))
    assert readers() == [PAUL, care.GUEST, PETRA, DORA]


def test_a_practitioner_whose_licence_has_ended_is_not_staff(world):
    world.ok(WEST, care.licensing(world))
    assert sees_petra(world, DORA)
    world.ok(WEST, RevokeCredential(w.some("credential/licence")))
    assert not sees_petra(world, DORA)
    assert not access.may_read_events(credentials(world, DORA), None, None, world.state)


def test_a_representative_and_a_guest_see_activity_until_their_access_expires(world):
    world.ok(PETRA, care.appointing(PAUL), care.inviting(world))
    assert sees_petra(world, PAUL)
    assert sees_petra(world, care.GUEST)
    assert not access.may_read_events(credentials(world, care.GUEST), PAUL.id, None, world.state)
    world.time_ms += 400 * w.DAY_MS
    assert not sees_petra(world, PAUL)
    assert not sees_petra(world, care.GUEST)


def test_a_representative_and_a_guest_of_lost_keys_see_nothing(world):
    world.ok(PETRA, care.appointing(PAUL), care.inviting(world))
    world.ok(PETRA, replacing(world))
    assert not sees_petra(world, PAUL)
    assert not sees_petra(world, care.GUEST)


@pytest.mark.parametrize(
    ("subject", "kinds"),
    [
        (None, None),
        (None, [accounting.DECIDED.name]),
        (SOUTH.id, ["claims.filed"]),
        (DORA.id, None),
        (care.TEAM, None),
        (consent.EVERYBODY, [consent.GRANTED.name]),
    ],
)
def test_only_staff_list_the_events_of_several_patients(world, subject, kinds):
    allowed = [
        access.may_read_events(credentials(world, one), subject, kinds, world.state)
        for one in (None, PETRA, DORA)
    ]
    assert allowed == [False, False, True]


def test_an_anonymous_caller_can_read_public_entries_and_those_with_random_ids(world):
    anonymous, state = credentials(world, None), world.state
    for key in (
        settings.SETTINGS.key(),
        identity.IDENTITIES.key(DORA.id),
        records.RECORDS.key(w.some("record")),
    ):
        assert access.may_read_state(anonymous, key, state)
    assert not access.may_read_state(anonymous, emergency.REVIEWS.key(SOUTH.id), state)
    assert access.may_read_events(anonymous, w.some("prescription"), ["prescription.changed"], state)


def test_the_co_signer_of_an_emergency_finds_their_licence_without_a_token(world):
    anonymous, state, issued = credentials(world, None), world.state, "credential.issued"
    assert access.may_read_events(anonymous, DORA.id, [issued], state)
    assert not access.may_read_events(anonymous, DORA.id, [issued, accounting.DECIDED.name], state)
    for subject in (None, PETRA.id, SOUTH.id):
        assert not access.may_read_events(anonymous, subject, [issued], state)


def test_a_patient_finds_an_institutions_trial_invitations_without_a_token(world):
    anonymous, state = credentials(world, None), world.state
    assert access.may_read_events(anonymous, SOUTH.id, ["trials.invited"], state)
    assert not access.may_read_events(anonymous, SOUTH.id, ["trials.invited", "claims.filed"], state)


def token(chain=CHAIN, time_ms=NOW_MS, signer=PETRA):
    signature = signer.key.sign(access.token_digest(chain, PETRA.key.public, time_ms))
    return f"{PETRA.key.public.hex()}.{time_ms}.{signature.hex()}"


def test_a_token_proves_a_key_on_one_network_for_an_hour():
    clock = NodeClock(lambda: NOW_MS)
    assert access.verify_token(token(), CHAIN, clock).key == PETRA.key.public
    for invalid in (
        token(chain=b"x" * 32),
        token(time_ms=NOW_MS - access.TOKEN_AGE_MS_MAX - 1),
        token(signer=PAUL),
    ):
        with pytest.raises(Refused, match=r"portal\.unauthorised"):
            access.verify_token(invalid, CHAIN, clock)


def test_the_listener_offers_no_privileged_method_and_no_blocks():
    offered = portal_methods(NodeClock(lambda: NOW_MS), Host(None, dict))
    assert not any(one.privileged for one in offered.values())
    assert offered.keys().isdisjoint({"block.get", "transaction.get", "records.reasons", "emergency.alarms"})
    assert all(offered[name].handler is not METHODS[name].handler for name in GUARDED)
