"""What must never work, by name: the refusals that privacy stands on, as far as contracts give them.

Custodians' refusals stand in `tests/unit/node/test_custodian.py`, those of wraps and envelopes in `tests/unit/client`.
"""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import (
    access,
    consent,
)
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.people import (
    credentials,
    identity,
    representation,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.ledger.execution import ReceiptLeaf, execute
from consilium.ledger.transaction import VALIDITY_MAX_MS, sign_transaction, verify_transaction
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.people.representation_fixtures import managed
from tests.unit.contracts.records.records_fixtures import beginning

PLACE = w.compartment_of(PETRA)
OTHER_CHAIN = Tag("test/another-network").digest(b"")


@pytest.fixture
def world() -> ContractHarness:
    """Petra lets South read for treatment."""
    world = ContractHarness().populate()
    world.ok(PETRA, w.granting("c", SOUTH))
    return world


def denied(world: ContractHarness, who: w.Actor, place: bytes = PLACE, purpose: str = "TREAT") -> str:
    (verdict,) = world.ask(who, compartments=[place], purpose=purpose).verdicts
    assert not verdict.allow
    return verdict.basis


def test_a_third_party_cannot_add_a_permission(world: ContractHarness) -> None:
    for who in (SOUTH, WEST, DORA, DAN, PAUL):
        assert world.refused(who, w.granting("x", who)) == "consent.not_the_patient"


def test_a_third_party_cannot_remove_a_permission(world: ContractHarness) -> None:
    for who in (NORTH, SOUTH, WEST, DORA, PAUL):
        assert world.refused(who, w.revoking("c")) == "consent.not_the_patient"
    assert world.ask(SOUTH, compartments=[PLACE]).verdicts[0].allow


def test_a_third_party_cannot_choose_the_custodians_of_a_patients_records(world: ContractHarness) -> None:
    """A custodian is enabled by an epoch that names it."""
    for who in (SOUTH, WEST, DORA, PAUL):
        assert world.refused(who, beginning(PETRA)) == "records.not_yours"


def test_removing_an_unknown_custodian_removes_no_other(world: ContractHarness) -> None:
    unknown = records.BeginEpoch(PLACE, [w.some_point("new")], [w.actor("unknown").id])
    assert world.refused(PETRA, unknown) == "identity.unknown"
    epoch = records.EPOCHS.get(world.state, PLACE, records.epoch_bytes(0))
    compartment = records.COMPARTMENTS.get(world.state, PLACE)
    assert epoch is not None
    assert compartment is not None
    assert (epoch.custodians, compartment.epoch) == ([NORTH.id], 0)


def test_removing_an_unknown_representative_or_consent_removes_no_other(world: ContractHarness) -> None:
    care.with_guardians(world, PAUL)
    assert world.refused(PETRA, representation.Dismiss(PETRA.id, DAN.id)) == "representation.not_appointed"
    assert world.refused(PETRA, w.revoking("unknown")) == "consent.unknown"
    assert len(representation.account_of(world.state, PETRA.id).representatives) == 1
    assert len(consent.consents_between(world.state, PETRA.id, SOUTH.id)) == 1


def test_the_last_key_of_an_identity_cannot_be_revoked(world: ContractHarness) -> None:
    assert world.refused(PETRA, identity.RevokeKey(PETRA.key.public)) == "identity.last_key"


def test_a_signed_request_cannot_be_replayed_on_the_same_network(world: ContractHarness) -> None:
    request = world.sign(SOUTH, w.asking(compartments=[PLACE]))
    assert world.block([request]).skipped == ()
    replayed = execute(
        chain_id=world.chain_id,
        height=world.height + 1,
        time_ms=world.time_ms + 1,
        transactions=[request, request],
        state=world.state,
        seen=frozenset({request.id}),
        contracts=world.registry,
        validators=world.validators,
    )
    assert [code for _, code in replayed.skipped] == ["transaction.duplicate"] * 2
    assert replayed.leaves == ()


def test_a_signed_request_cannot_be_replayed_on_another_network(world: ContractHarness) -> None:
    request = world.sign(SOUTH, w.asking(compartments=[PLACE]))
    with pytest.raises(Refused):
        verify_transaction(request.raw, OTHER_CHAIN)


@pytest.mark.parametrize("late", [True, False])
def test_an_expired_or_future_dated_request_is_rejected(world: ContractHarness, late: bool) -> None:
    valid_until = world.time_ms - 1 if late else world.time_ms + VALIDITY_MAX_MS + 60_000
    request = sign_transaction(
        SOUTH.key,
        chain_id=world.chain_id,
        sender=SOUTH.id,
        nonce=bytes(16),
        valid_until=valid_until,
        operations=[world.operation(w.asking(compartments=[PLACE]))],
    )
    outcome = execute(
        chain_id=world.chain_id,
        height=world.height + 1,
        time_ms=world.time_ms + 1,
        transactions=[request],
        state=world.state,
        seen=frozenset(),
        contracts=world.registry,
        validators=world.validators,
    )
    assert outcome.leaves == ()
    assert len(outcome.skipped) == 1


def test_an_expired_consent_allows_nothing(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("short", DAN, not_after=world.time_ms + 3 * w.STEP_MS))
    assert world.ask(DAN, compartments=[PLACE]).verdicts[0].allow
    assert denied(world, DAN) == "no-basis"


def test_a_future_dated_consent_allows_nothing_yet(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("later", DAN, not_before=world.time_ms + 60_000))
    assert denied(world, DAN) == "no-basis"


def test_a_request_for_the_wrong_purpose_is_denied(world: ContractHarness) -> None:
    for purpose in ("HPAYMT", "HRESCH", "HMARKT"):
        assert denied(world, SOUTH, purpose=purpose) == "no-basis"
    world.ok(PETRA, w.granting("emergency", DAN, purposes=["ETREAT"]))
    assert denied(world, DAN) == "no-basis"


def test_a_request_for_the_wrong_compartment_is_denied(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("general", DAN, compartments=[PLACE]))
    assert denied(world, DAN, w.compartment_of(PETRA, HIV)) == "no-basis"
    assert denied(world, SOUTH, w.compartment_of(PAUL)) == "no-basis"


def test_an_unknown_purpose_code_is_rejected(world: ContractHarness) -> None:
    for purpose in ("FooBar", "treat", "PurposeOfUse", "TREATMENT"):
        assert (
            world.refused(SOUTH, w.asking(compartments=[PLACE], purpose=purpose)) == "consent.unknown_purpose"
        )
        assert world.refused(PETRA, w.granting("p", SOUTH, purposes=[purpose])) == "consent.unknown_purpose"


def test_a_revoked_licence_ends_break_glass_access(world: ContractHarness) -> None:
    care.with_licence(world)
    world.ok(DORA, care.declaring(world))
    world.ok(PETRA, w.revoking("c"))
    assert world.ask(DORA, compartments=[PLACE], purpose="BTG").verdicts[0].allow
    world.ok(WEST, credentials.RevokeCredential(w.some("credential/licence")))
    assert denied(world, DORA, purpose="BTG") == "unlicensed"


def test_a_rotated_key_can_no_longer_sign(world: ContractHarness) -> None:
    second = w.actor("south's second")
    digest = identity.addition_digest(chain_id=world.chain_id, identity=SOUTH.id, key=second.key.public)
    decision = world.ask(SOUTH, compartments=[PLACE])
    adding = identity.AddKey(second.key.public, second.key.sign(digest))
    world.ok(SOUTH, adding, identity.RevokeKey(SOUTH.key.public))
    assert world.refused(SOUTH, w.asking(compartments=[PLACE])) == "identity.key_not_authorised"
    code = access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
    assert code == "identity.key_not_authorised"


def test_a_suspended_institution_and_its_staff_are_rejected(world: ContractHarness) -> None:
    decision = world.ask(DORA, compartments=[PLACE])
    known = identity.IDENTITIES.get(world.state, SOUTH.id)
    assert known is not None
    suspended = msgspec.structs.replace(known, status="suspended")
    world.state.values[identity.IDENTITIES.key(SOUTH.id)] = codec.encode(suspended)
    for who in (SOUTH, DORA):
        assert world.refused(who, w.asking(compartments=[PLACE])) == "identity.suspended"
    code = access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
    assert code == "identity.suspended"


def test_a_grantee_cannot_delegate_a_non_transferable_consent(world: ContractHarness) -> None:
    assert world.refused(SOUTH, care.passing_on()) == "delegation.not_transferable"
    assert world.refused(SOUTH, w.granting("x", DAN)) == "consent.not_the_patient"


def test_a_grantee_cannot_delegate_more_or_for_longer(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("t", SOUTH, transferable=True, compartments=[PLACE]))
    assert world.refused(SOUTH, care.passing_on("t")) == "delegation.wider"
    assert world.refused(SOUTH, care.passing_on("t", purposes=["HRESCH"])) == "delegation.wider"
    longer = care.passing_on("t", compartments=[PLACE], not_after=w.START_MS + 31 * w.DAY_MS)
    assert world.refused(SOUTH, longer) == "delegation.longer"


def test_a_release_needs_an_allow_an_open_window_and_an_unrevoked_consent(world: ContractHarness) -> None:
    decision = world.ask(SOUTH, compartments=[PLACE])
    (verdict,) = decision.verdicts
    state, now = world.state, world.time_ms
    no = world.ask(DAN, compartments=[PLACE])
    assert access.still_stands(state, no, no.verdicts[0], world.time_ms) == "access.not_allowed"
    # Another's verdict beside this decision.
    assert access.still_stands(state, no, verdict, now) == "access.not_allowed"
    assert access.still_stands(state, decision, verdict, verdict.valid_until) == "access.window_closed"
    assert access.still_stands(state, decision, verdict, now) is None
    world.ok(PETRA, w.revoking("c"))
    assert access.still_stands(state, decision, verdict, world.time_ms) == "access.consent_ended"


def test_a_record_encrypted_for_an_ended_epoch_is_rejected(world: ContractHarness) -> None:
    world.ok(PETRA, beginning(PETRA))
    assert world.refused(NORTH, w.anchoring("r", PETRA, epoch=0)) == "records.epoch_ended"


def test_a_managing_organisation_cannot_consent_beyond_its_bounds(world: ContractHarness) -> None:
    assert world.refused(NORTH, managed(purposes=["HRESCH"])) == "consent.beyond_bounds"


def test_a_managing_organisation_cannot_sign_as_the_patient(world: ContractHarness) -> None:
    assert world.refused(NORTH, managed(), sender=PETRA.id) == "identity.key_not_authorised"


def test_a_revocation_runs_before_the_requests_of_its_block(world: ContractHarness) -> None:
    """Wherever the primary put it: a withheld one is the business of agreement."""
    request = world.sign(SOUTH, w.asking(compartments=[PLACE]))
    outcome = world.block([request, world.sign(PETRA, w.revoking("c"))])
    leaves = [codec.decode(one, ReceiptLeaf, 1 << 20) for one in outcome.leaves]
    (decided,) = [leaf for leaf in leaves if leaf.transaction == request.id]
    assert not access.DECISIONS.decode(decided.results[0]).verdicts[0].allow
