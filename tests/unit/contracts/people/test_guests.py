"""Guests: whoever opens a patient's link reads what was shared with them, in their own name, and may nothing else."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import access, accounting, consent, disclosures
from consilium.contracts.kernel import keys
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.network import quotas
from consilium.contracts.people import guests, identity, teams
from consilium.contracts.records import tombstones
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, Actor, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.care import GUEST
from tests.unit.contracts.golden_erasure_cases import erasing

PLACE = [w.compartment_of(PETRA)]
ASKING = w.asking(compartments=PLACE, purpose="PATRQT")
DISMISS = guests.Dismiss(GUEST.id)


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


@pytest.fixture
def shared(world: ContractHarness) -> ContractHarness:
    """Petra shares the general class with a guest, in one transaction."""
    world.ok(PETRA, care.inviting(world), sharing())
    return world


def sharing(label: str = "g", who: Actor = GUEST, patient: Actor = PETRA) -> consent.GrantConsent:
    return w.granting(
        label, who, patient=patient, purposes=["PATRQT"], compartments=[w.compartment_of(patient)]
    )


def reads(world: ContractHarness, who: Actor = GUEST, patient: Actor = PETRA, code: int = 0) -> str:
    """The ground of what the ledger says to this reader."""
    found = world.ask(who, compartments=[w.compartment_of(patient, code)], purpose="PATRQT").verdicts[0]
    return f"{'yes' if found.allow else 'no'}: {found.basis}"


def test_a_guest_reads_what_was_shared_and_nothing_else(shared: ContractHarness) -> None:
    assert reads(shared) == "yes: consent"
    assert reads(shared, code=HIV).startswith("no")
    assert reads(shared, patient=PAUL).startswith("no")
    assert not shared.ask(GUEST, compartments=PLACE, purpose="TREAT").verdicts[0].allow


def test_each_guest_read_appears_in_the_patients_access_log(shared: ContractHarness) -> None:
    leaf = shared.ok(GUEST, ASKING)
    assert leaf.code == "ok"
    (told,) = [one for one in shared.events if one.kind == "access.decided"]
    assert PETRA.id in told.subjects
    found = codec.decode(told.data, accounting.AccessDecided, 1 << 16)
    assert (found.reader, found.institution) == (GUEST.id, None)


def test_a_guests_access_ends_exactly_at_expiry(world: ContractHarness) -> None:
    world.ok(PETRA, care.inviting(world, lasts_ms=3 * w.STEP_MS), sharing())
    leaf = world.ok(GUEST, ASKING)
    decision = access.DECISIONS.decode(leaf.results[0])
    end = world.time_ms + w.STEP_MS
    assert access.still_stands(world.state, decision, decision.verdicts[0], end - 1) is None
    assert access.still_stands(world.state, decision, decision.verdicts[0], end) == "identity.session_over"
    assert world.refused(GUEST, ASKING) == "identity.session_over"


def test_a_share_link_lasts_at_most_ninety_days(world: ContractHarness) -> None:
    longest = guests.GUEST_MS_MAX + w.STEP_MS
    assert world.refused(PETRA, care.inviting(world, lasts_ms=longest + 1)) == "guest.bad_period"
    assert world.refused(PETRA, care.inviting(world, lasts_ms=w.STEP_MS)) == "guest.bad_period"
    world.ok(PETRA, care.inviting(world, lasts_ms=longest))


def test_an_invitation_needs_the_patient_a_valid_proof_and_unused_keys(world: ContractHarness) -> None:
    for who in (NORTH, DORA, w.APP):
        assert world.refused(who, care.inviting(world, patient=who)) == "consent.not_the_patient"
    assert world.refused(PAUL, care.inviting(world)) == "identity.bad_proof"
    longer = care.inviting(world)
    longer = msgspec.structs.replace(longer, not_after=longer.not_after + 1)
    assert world.refused(PETRA, longer) == "identity.bad_proof"
    world.ok(PETRA, care.inviting(world))
    again = w.actor("another guest")
    assert world.refused(GUEST, care.inviting(world, again, patient=GUEST)) == "consent.not_the_patient"
    assert world.refused(PETRA, care.inviting(world, door="b")) == "identity.key_taken"
    assert world.refused(PETRA, care.inviting(world, again)) == "guest.door_taken"


def test_a_consent_to_everybody_does_not_apply_to_guests(world: ContractHarness) -> None:
    world.ok(PETRA, care.inviting(world))
    world.ok(PETRA, w.granting("all", None, purposes=["PATRQT"]))
    assert reads(world).startswith("no")
    assert reads(world, DORA).startswith("yes")


def test_a_denial_to_everybody_also_applies_to_guests(shared: ContractHarness) -> None:
    shared.ok(PETRA, w.granting("none", None, effect="deny", purposes=None))
    assert reads(shared).startswith("no")


def test_a_guest_cannot_add_a_key_or_get_a_session_key(shared: ContractHarness) -> None:
    second = w.actor("second")
    digest = identity.addition_digest(chain_id=shared.chain_id, identity=GUEST.id, key=second.key.public)
    adding = identity.AddKey(second.key.public, second.key.sign(digest))
    assert shared.refused(GUEST, adding) == "identity.session_key"
    assert shared.refused(GUEST, identity.RevokeKey(GUEST.key.public)) == "identity.session_key"
    shift = care.beginning_session(shared, second, practitioner=GUEST, employer=PETRA)
    assert shared.refused(PETRA, shift) == "identity.not_the_sponsor"


def test_a_guest_cannot_join_or_form_a_team(shared: ContractHarness) -> None:
    shared.ok(SOUTH, care.forming())
    admitting = teams.AdmitMember(care.TEAM, GUEST.id)
    assert shared.refused(SOUTH, admitting) == "teams.not_a_practitioner"
    assert shared.refused(GUEST, care.forming(team=w.some("team/other"))) == "identity.not_an_institution"


def test_a_guest_cannot_be_a_representative(shared: ContractHarness) -> None:
    for capacity in ("guardian", "delegate"):
        body = care.appointing(GUEST, capacity=capacity)
        assert shared.refused(PETRA, body) == "representation.bad_representative"
    assert shared.refused(GUEST, w.granting("d", DORA)) == "consent.not_the_patient"
    assert shared.refused(GUEST, DISMISS) == "guest.unknown"


def test_a_guest_cannot_delegate_a_transferable_consent(world: ContractHarness) -> None:
    world.ok(PETRA, care.inviting(world))
    world.ok(PETRA, w.granting("c", GUEST, transferable=True))
    assert world.refused(GUEST, care.passing_on()) == "identity.session_key"


def test_only_the_inviting_patient_can_share_with_a_guest(shared: ContractHarness) -> None:
    assert shared.refused(PAUL, sharing("p", patient=PAUL)) == "consent.unknown_grantee"
    shared.ok(PETRA, w.granting("lent", SOUTH, transferable=True))


def test_a_guest_cannot_write_records(shared: ContractHarness) -> None:
    assert shared.refused(GUEST, w.anchoring("r", PETRA)) == "identity.role_missing"
    assert shared.refused(GUEST, writing.Hide(SOUTH.id, w.some("bundle/b"))).split(".")[0] in (
        "consent",
        "writing",
    )


def test_a_guest_cannot_see_the_patients_access_log(shared: ContractHarness) -> None:
    leaf = shared.ok(GUEST, disclosures.ConsultAccounting(PETRA.id, None))
    assert not codec.decode(leaf.results[0], disclosures.Consultation, 1 << 16).allow


def test_a_guests_usage_is_charged_to_the_patient_and_not_to_a_member(shared: ContractHarness) -> None:
    before = {one: quotas.ADDED.get(shared.state, one.id) for one in (NORTH, SOUTH, PETRA, GUEST)}
    shared.ok(GUEST, ASKING)
    after = {one: quotas.ADDED.get(shared.state, one.id) for one in (NORTH, SOUTH, PETRA, GUEST)}
    assert [one.name for one in after if after[one] != before[one]] == ["petra"]
    assert after[PETRA].bytes > before[PETRA].bytes


def test_the_patient_can_cancel_a_share_link_before_it_expires(shared: ContractHarness) -> None:
    leaf = shared.ok(GUEST, ASKING)
    decision = access.DECISIONS.decode(leaf.results[0])
    assert access.still_stands(shared.state, decision, decision.verdicts[0], shared.time_ms) is None
    shared.ok(PETRA, DISMISS, w.revoking("g"))
    code = access.still_stands(shared.state, decision, decision.verdicts[0], shared.time_ms)
    assert code == "identity.key_not_authorised"
    assert shared.refused(GUEST, ASKING) == "identity.key_not_authorised"


def test_dismissing_a_guest_twice_is_idempotent(shared: ContractHarness) -> None:
    shared.ok(PETRA, DISMISS)
    assert [one.kind for one in shared.events] == ["guest.dismissed"]
    before = dict(shared.state.values)
    shared.ok(PETRA, DISMISS)
    assert shared.events == []
    assert {key: value for key, value in shared.state.values.items() if key[:1] != keys.ADDED} == {
        key: value for key, value in before.items() if key[:1] != keys.ADDED
    }


def test_dismissing_an_expired_guest_has_no_effect(world: ContractHarness) -> None:
    world.ok(PETRA, care.inviting(world, lasts_ms=2 * w.STEP_MS))
    world.time_ms += w.DAY_MS
    world.ok(PETRA, DISMISS)
    assert world.events == []


def test_only_the_inviting_patient_can_dismiss_a_guest(shared: ContractHarness) -> None:
    for who in (PAUL, NORTH, DAN):
        assert shared.refused(who, DISMISS) == "guest.unknown"
    for who in (NORTH, PETRA):
        assert shared.refused(who, identity.Suspend(GUEST.id)) == "identity.not_the_sponsor"
    assert shared.refused(PETRA, guests.Dismiss(DORA.id)) == "guest.unknown"


def test_a_suspended_patients_guest_reads_nothing(shared: ContractHarness) -> None:
    known = identity.IDENTITIES.get(shared.state, PETRA.id)
    assert known is not None
    suspended = msgspec.structs.replace(known, status="suspended")
    shared.state.values[identity.IDENTITIES.key(PETRA.id)] = codec.encode(suspended)
    assert shared.refused(GUEST, ASKING) == "identity.suspended"


def test_an_erased_patients_guest_reads_nothing(shared: ContractHarness) -> None:
    assert reads(shared) == "yes: consent"
    shared.ok(PETRA, erasing("everything"))
    assert tombstones.patient_erased(shared.state, PETRA.id)
    assert reads(shared) == "no: erased"


def test_an_account_claim_ends_the_share_links_made_with_the_old_key(shared: ContractHarness) -> None:
    shared.ok(PETRA, care.taking_over(shared))
    assert reads(shared).startswith("no")


def test_the_link_holder_and_the_patient_can_read_the_links_private_data(shared: ContractHarness) -> None:
    door = w.actor("door").key.public
    place = guests.share_link_id(door)
    known = guests.GUESTS.get(shared.state, place)
    assert known is not None
    end_ms = known.not_after

    def rights(who: bytes, time_ms: int) -> tuple[bool, bool]:
        kind, state = guests.LETTER, shared.state
        return kind.may_read(state, place, who, time_ms), kind.may_try(state, place, who, time_ms)

    assert (rights(PETRA.id, end_ms - 1), rights(door, end_ms - 1)) == ((True, False), (False, True))
    assert (rights(PETRA.id, end_ms), rights(door, end_ms)) == ((True, False), (False, False))
    assert rights(PETRA.id, end_ms + guests.LABELS_MS) == (False, False)
    assert rights(GUEST.id, shared.time_ms) == rights(NORTH.id, shared.time_ms) == (False, False)
