"""Managers, delegates and guardians: what each may do for a patient, and until when."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import consent
from consilium.contracts.kernel import settings
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.people import representation
from consilium.contracts.registry import SHARED, Registry
from consilium.testkit import contracts as w
from consilium.testkit.contracts import APP, DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.people.representation_fixtures import GENERAL, managed
from tests.unit.contracts.records.records_fixtures import beginning


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def test_a_manager_can_consent_only_after_the_patient_has_appointed_it(world: ContractHarness) -> None:
    assert world.refused(NORTH, managed()) == "consent.not_appointed"
    assert world.refused(NORTH, managed(effect="deny")) == "consent.not_appointed"
    signed = w.attested(world, NORTH, managed(purposes=["HPAYMT"]), "countersignature", WEST)
    assert world.refused(NORTH, signed) == "consent.not_appointed"
    care.with_delegated_manager(world)
    world.ok(NORTH, managed())
    # It is a manager still.
    world.ok(NORTH, beginning(PETRA))
    world.ok(PETRA, representation.Dismiss(PETRA.id, NORTH.id))
    again = msgspec.structs.replace(managed(), consent=w.some("again"))
    assert world.refused(NORTH, again) == "consent.not_appointed"


def test_in_protocol_version_1_a_manager_can_consent_without_an_appointment() -> None:
    world = ContractHarness(registry=Registry(SHARED[1])).populate()
    delegated = care.appointing(NORTH, capacity="delegate")
    assert world.refused(PETRA, delegated) == "representation.bad_representative"
    world.ok(NORTH, managed())


def test_an_appointed_managing_organisation_can_grant_a_limited_consent_for_care(
    world: ContractHarness,
) -> None:
    care.with_delegated_manager(world)
    world.ok(NORTH, managed())
    kept = consent.CONSENTS.get(world.state, w.some("consent/m"))
    assert kept is not None
    assert kept.granted_by == NORTH.id
    (event,) = world.events
    assert event.subjects == [PETRA.id, SOUTH.id, NORTH.id]
    assert world.ask(SOUTH, compartments=GENERAL).verdicts[0].allow
    world.ok(NORTH, w.revoking("m"))
    assert not world.ask(SOUTH, compartments=GENERAL).verdicts[0].allow


BEYOND = [
    {"compartments": None},
    {"compartments": [w.compartment_of(PETRA, HIV)]},
    {"purposes": ["TREAT", "HPAYMT"]},
    {"purposes": ["HRESCH"]},
    {"not_after": w.START_MS + settings.DEFAULTS.managed_consent_ms_max + w.DAY_MS},
    {"transferable": True},
]


@pytest.mark.parametrize("changes", BEYOND)
def test_a_consent_beyond_a_representatives_limits_needs_an_independent_countersignature(
    world: ContractHarness, changes: dict[str, object]
) -> None:
    care.with_delegated_manager(world)
    body = managed(**changes)
    assert world.refused(NORTH, body) == "consent.beyond_bounds"
    for involved in (NORTH, SOUTH):
        signed = w.attested(world, NORTH, body, "countersignature", involved)
        assert world.refused(NORTH, signed) == "attestation.not_independent"
    for person in (DAN, PAUL):
        signed = w.attested(world, NORTH, body, "countersignature", person)
        assert world.refused(NORTH, signed) == "attestation.not_independent"
    world.ok(NORTH, w.attested(world, NORTH, body, "countersignature", WEST))


def test_a_countersignature_is_valid_for_only_one_operation_body(world: ContractHarness) -> None:
    care.with_delegated_manager(world)
    signed = w.attested(world, NORTH, managed(purposes=["HPAYMT"]), "countersignature", WEST)
    wider = msgspec.structs.replace(signed, provisions=managed(purposes=["HRESCH"]).provisions)
    assert world.refused(NORTH, wider) == "attestation.bad_signature"
    world.ok(NORTH, signed)
    # And once: the consent's id is used.
    assert world.refused(NORTH, signed) == "consent.id_taken"


def test_a_manager_cannot_permit_everybody_but_can_issue_any_denial(world: ContractHarness) -> None:
    care.with_delegated_manager(world)
    assert world.refused(NORTH, w.granting("all", None, compartments=GENERAL)) == "consent.beyond_bounds"
    world.ok(NORTH, w.granting("no", SOUTH, effect="deny", purposes=None))


def test_a_manager_never_signs_as_the_patient(world: ContractHarness) -> None:
    for who in (NORTH, SOUTH):
        assert world.refused(who, managed(), sender=PETRA.id) == "identity.key_not_authorised"


def test_an_unrelated_manager_or_institution_cannot_act_for_the_patient(world: ContractHarness) -> None:
    for who in (SOUTH, WEST, DAN, DORA, PAUL, APP):
        assert world.refused(who, managed()) == "consent.not_the_patient"


def test_a_delegate_can_grant_limited_consents_until_its_term_ends(world: ContractHarness) -> None:
    end = world.time_ms + 10 * w.STEP_MS
    world.ok(PETRA, care.appointing(DAN, capacity="delegate", not_after=end))
    assert world.refused(DAN, managed(not_after=end + 1)) == "consent.beyond_lease"
    assert world.refused(DAN, managed(not_after=end, purposes=["HPAYMT"])) == "consent.beyond_bounds"
    world.ok(DAN, managed(not_after=end))
    world.time_ms = end
    assert world.refused(DAN, managed(not_after=end + w.DAY_MS)) == "consent.not_the_patient"


def test_a_guardian_can_grant_wider_consents_but_not_for_sensitive_categories(
    world: ContractHarness,
) -> None:
    care.with_guardians(world, PAUL)
    world.ok(PAUL, managed(purposes=["HPAYMT", "HRESCH"]))
    sensitive = w.granting(
        "s", SOUTH, compartments=[w.compartment_of(PETRA, HIV)], not_after=care.QUARTER_DAY
    )
    assert world.refused(PAUL, sensitive) == "consent.beyond_bounds"
    world.ok(PAUL, w.attested(world, PAUL, sensitive, "countersignature", WEST))
    late = managed(not_after=care.QUARTER_DAY + 1)
    assert world.refused(PAUL, late) == "consent.beyond_lease"
    world.ok(PETRA, w.granting("p", SOUTH))
    world.ok(PAUL, w.revoking("p"))


def test_guardianship_must_end_at_the_start_of_a_calendar_quarter_and_can_be_renewed(
    world: ContractHarness,
) -> None:
    for wrong in (care.QUARTER_DAY + 1, care.QUARTER_DAY - w.DAY_MS, care.QUARTER_DAY + 31 * w.DAY_MS):
        body = care.appointing(PAUL, not_after=wrong)
        assert world.refused(PETRA, body) == "representation.not_a_quarter_day"
    world.ok(PETRA, care.appointing(PAUL))
    world.ok(PETRA, care.appointing(PAUL, not_after=care.NEXT_QUARTER_DAY, changes=1))
    account = representation.account_of(world.state, PETRA.id)
    assert account.representatives == [
        representation.Representative(PAUL.id, "guardian", care.NEXT_QUARTER_DAY)
    ]
    world.time_ms = care.QUARTER_DAY
    world.ok(PAUL, managed(not_after=care.QUARTER_DAY + w.DAY_MS))
    world.time_ms = care.NEXT_QUARTER_DAY
    assert world.refused(PAUL, w.granting("late", SOUTH, compartments=GENERAL)) == "consent.not_the_patient"


def test_a_guardian_can_read_the_general_category_for_the_patient_request_purpose(
    world: ContractHarness,
) -> None:
    care.with_guardians(world, PAUL)
    places = [w.compartment_of(PETRA), w.compartment_of(PETRA, HIV)]
    general, sensitive = world.ask(PAUL, compartments=places, purpose="PWATRNY").verdicts
    assert (general.allow, general.basis) == (True, "representative")
    assert (sensitive.allow, sensitive.basis) == (False, "no-basis")
    assert not world.ask(PAUL, compartments=GENERAL, purpose="TREAT").verdicts[0].allow
    # The patient reads all.
    assert all(v.allow for v in world.ask(PETRA, compartments=places, purpose="PATRQT").verdicts)
    assert not world.ask(DORA, compartments=GENERAL, purpose="PATRQT").verdicts[0].allow


def test_a_manager_needs_a_countersignature_to_appoint_a_guardian(world: ContractHarness) -> None:
    body = care.appointing(PAUL)
    assert world.refused(NORTH, body) == "attestation.missing"
    assert world.refused(SOUTH, body) == "representation.not_the_patient"
    delegate = care.appointing(DAN, capacity="delegate")
    signed = w.attested(world, NORTH, delegate, "countersignature", WEST)
    assert world.refused(NORTH, signed) == "representation.not_the_patient"
    signed = w.attested(world, NORTH, body, "countersignature", WEST)
    world.ok(NORTH, signed)
    # What was countersigned serves once, even after the patient dismissed the guardian.
    world.ok(PETRA, representation.Dismiss(PETRA.id, PAUL.id))
    assert world.refused(NORTH, signed) == "representation.out_of_date"


@pytest.mark.parametrize(
    ("who", "capacity"),
    [(PETRA, "delegate"), (PETRA, "guardian"), (NORTH, "guardian"), (APP, "delegate")],
)
def test_ineligible_identities_cannot_be_appointed_as_representatives(
    world: ContractHarness, who: w.Actor, capacity: representation.Capacity
) -> None:
    body = care.appointing(who, capacity=capacity)
    assert world.refused(PETRA, body) == "representation.bad_representative"


def test_a_representative_can_be_dismissed_by_the_patient_or_resign(world: ContractHarness) -> None:
    care.with_guardians(world, PAUL, DAN)
    for who in (NORTH, SOUTH, DORA):
        dismissal = representation.Dismiss(PETRA.id, PAUL.id)
        assert world.refused(who, dismissal) == "representation.not_the_patient"
    world.ok(PETRA, representation.Dismiss(PETRA.id, PAUL.id))
    assert world.refused(PAUL, managed()) == "consent.not_the_patient"
    # Removing somebody who is not there removes nobody else.
    assert world.refused(PETRA, representation.Dismiss(PETRA.id, DORA.id)) == "representation.not_appointed"
    assert [one.identity for one in representation.account_of(world.state, PETRA.id).representatives] == [
        DAN.id
    ]
    world.ok(DAN, representation.Dismiss(PETRA.id, DAN.id))
    assert representation.account_of(world.state, PETRA.id).representatives == []


def test_the_number_of_representatives_is_limited(world: ContractHarness) -> None:
    for number in range(representation.REPRESENTATIVES_MAX):
        new = w.actor(f"friend {number}")
        world.ok(NORTH, world.enrolment(new, NORTH, "patient"))
        world.ok(PETRA, care.appointing(new, changes=number))
    body = care.appointing(DAN, changes=representation.REPRESENTATIVES_MAX)
    assert world.refused(PETRA, body) == "representation.too_many"


def test_a_manager_or_guardian_can_rotate_compartment_keys_but_a_delegate_cannot(
    world: ContractHarness,
) -> None:
    world.ok(PETRA, care.appointing(PAUL), care.appointing(DAN, capacity="delegate", changes=1))
    world.ok(NORTH, beginning(PETRA))
    world.ok(PAUL, beginning(PETRA, "another"))
    assert world.refused(DAN, beginning(PETRA, "third")) == "records.not_yours"
