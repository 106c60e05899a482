"""The replacement of institutions' and patients' keys, and the new epochs that a vote authorises."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.contracts.access import consent
from consilium.contracts.network import ballot, key_votes
from consilium.contracts.people import identity, key_history, representation
from consilium.contracts.records import exposure, records, sharings
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger.state import Overlay
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import golden_key_cases as k
from tests.unit.contracts.golden_erasure_cases import erasing
from tests.unit.contracts.network.governance_fixtures import A, B, C, Council, keys_of

GENERAL, SENSITIVE = w.compartment_of(PETRA), w.compartment_of(PETRA, 1)
NEW = k.NEW


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def test_protocol_version_4_has_no_key_renewal_operations():
    assert not [name for name in Registry(SHARED[4]).operations if name.startswith("keys.")]


def test_an_institution_replaces_its_keys_and_a_full_history_keeps_the_first_key(world):
    assert world.refused(DORA, k.replacing()) == "identity.not_an_institution"
    assert world.refused(NORTH, replace(k.replacing(), author_point=bytes(32))) == "identity.bad_point"
    for number in range(key_history.FORMER_KEYS_MAX + 2):
        world.ok(NORTH, k.replacing(w.actor(f"keys {number}")))
    assert world.refused(NORTH, k.replacing(NORTH)) == "keys.not_new"
    known = identity.require(world.state, NORTH.id)
    former = key_history.former_keys(key_history.HISTORIES.get(world.state, NORTH.id), known)
    assert known.encryption_key == w.actor(f"keys {number}").encryption_key
    assert (len(former), former[0].encryption_key) == (key_history.FORMER_KEYS_MAX, NORTH.encryption_key)
    assert key_history.replaced_ms(world.state, NORTH.id) == world.time_ms - w.STEP_MS


def test_a_renewal_vote_allows_one_new_epoch_per_exposed_secret(world):
    assert world.refused(NORTH, k.beginning()) == "keys.not_authorised"
    k.authorise(world, NORTH)
    assert world.refused(SOUTH, k.beginning()) == "keys.not_authorised"
    assert world.refused(NORTH, k.beginning(patient=PAUL)) == "keys.not_exposed"
    assert (
        world.refused(NORTH, k.beginning(k.next_epoch(GENERAL), patient=PAUL))
        == "records.unknown_compartment"
    )
    assert world.refused(NORTH, k.beginning(k.next_epoch(GENERAL, 2))) == "records.epoch_ended"
    world.ok(NORTH, k.beginning())
    assert records.COMPARTMENTS.get(world.state, GENERAL).epoch == 1
    assert world.refused(NORTH, k.beginning(k.next_epoch(GENERAL, 2))) == "keys.not_exposed"
    assert exposure.is_exposed(world.state, GENERAL, NORTH.id, world.time_ms), (
        "its dealer could have kept the secret"
    )
    world.time_ms += key_votes.RENEWAL_LIFETIME_MS
    assert world.refused(NORTH, k.beginning(k.next_epoch(SENSITIVE))) == "keys.not_authorised"


def test_one_share_of_a_patient_generated_key_does_not_allow_renewing_that_key(world):
    world.ok(PETRA, k.next_epoch(SENSITIVE).epoch)
    k.authorise(world, NORTH)
    assert world.refused(NORTH, k.beginning(k.next_epoch(SENSITIVE, 2))) == "keys.not_exposed"


def test_a_key_still_counts_as_exposed_to_its_former_sole_custodian_after_resharing(world):
    world.ok(PETRA, k.next_epoch(GENERAL, custodians=[NORTH], threshold=1).epoch)
    state, place = Overlay(world.state), (GENERAL, records.epoch_bytes(1))
    reshared = k.next_epoch(GENERAL, custodians=[SOUTH, w.WEST]).epoch
    records.EPOCHS.put(state, records.Epoch(reshared.commitments, reshared.custodians, 0), *place)
    sharings.SHARINGS.put(state, sharings.Sharing(1, NORTH.id, 0, 1, [NORTH.id], reshared.custodians), *place)
    assert [exposure.is_exposed(state, GENERAL, one.id, world.time_ms) for one in (NORTH, SOUTH)] == [
        True,
        False,
    ]


def test_key_renewal_is_rejected_for_an_erased_patient(world):
    k.authorise(world, NORTH)
    world.ok(PETRA, erasing())
    assert world.refused(NORTH, k.beginning()) == "keys.not_exposed"
    assert world.refused(NORTH, k.replacing_patient(world, NORTH)) == "erasure.erased"


def test_the_manager_replaces_a_patients_keys_only_with_the_patients_current_key(world):
    world.ok(PETRA, granted := w.granting("care", DORA))
    body = k.replacing_patient(world, NORTH, k.next_epoch(GENERAL))
    assert world.refused(NORTH, k.replacing_patient(world, NORTH, old=PAUL)) == "identity.not_own_key"
    assert world.refused(NORTH, replace(body, epochs=[])) == "identity.bad_proof"
    assert world.refused(NORTH, replace(body, old_signature=body.new_signature)) == "identity.bad_proof"
    world.ok(NORTH, body)
    assert world.refused(NORTH, body) == "identity.not_own_key"
    known = identity.require(world.state, PETRA.id)
    assert (known.keys, known.encryption_key) == ([NEW.key.public], NEW.encryption_key)
    assert world.refused(PETRA, w.granting("thief", DORA)) == "identity.key_not_authorised"
    assert consent.permits_still(
        world.state, consent.CONSENTS.get(world.state, granted.consent), world.time_ms
    )


def test_a_successor_takes_over_a_patient_and_cannot_keep_the_old_manager_as_custodian(world):
    world.ok(PETRA, representation.Appoint(PETRA.id, NORTH.id, "delegate", world.time_ms + w.DAY_MS, 0, None))
    at_south = k.next_epoch(GENERAL, custodians=[SOUTH], threshold=1)
    assert world.refused(SOUTH, k.replacing_patient(world, SOUTH, at_south)) == "keys.not_authorised"
    k.authorise(world, SOUTH)
    assert (
        world.refused(SOUTH, k.replacing_patient(world, SOUTH, k.next_epoch(GENERAL)))
        == "records.bad_sharing"
    )
    assert world.refused(SOUTH, k.replacing_patient(world, NORTH, at_south)) == "identity.bad_proof"
    world.ok(SOUTH, k.replacing_patient(world, SOUTH, at_south))
    account = representation.account_of(world.state, PETRA.id)
    assert account.manager == identity.require(world.state, PETRA.id).sponsor == SOUTH.id
    assert [one.identity for one in account.representatives] == [SOUTH.id]


def test_a_quorum_replaces_a_lost_node_key_that_its_own_institution_proposes():
    council = Council()
    before, change = keys_of(council), k.replacing_validator(council, A, council.node(A))
    assert council.refused(B, k.proposing(change)) == "governance.not_validator"
    assert council.refused(A, k.proposing(replace(change, proof=bytes(64)))) == "governance.bad_signature"
    assert (
        council.refused(A, k.proposing(k.replacing_validator(council, A, council.node(B))))
        == "governance.not_validator"
    )
    council.ok(A, k.proposing(change))
    council.ok(B, w.voting("keys"))
    assert ballot.VALIDATORS.get(council.state) is None or keys_of(council) == before
    council.ok(C, w.voting("keys"))
    assert {*keys_of(council)} == {*before} - {change.old} | {NEW.key.public}
    assert ballot.newest_key(council.state, change.old) == NEW.key.public


def test_a_vote_restores_an_institution_whose_key_a_thief_holds(world):
    change = k.restoring(world, SOUTH)
    assert world.refused(NORTH, k.proposing(replace(change, institution=NORTH.id))) == "identity.bad_proof"
    assert world.refused(NORTH, k.proposing(k.restoring(world, PETRA))) == "identity.not_an_institution"
    world.ok(NORTH, k.proposing(change))
    assert world.refused(SOUTH, k.replacing(w.actor("thief"))) == "identity.key_not_authorised"
    world.ok(NEW, k.replacing(w.actor("owner")), sender=SOUTH.id)
