"""The powers of representatives, and of a deceased patient's key, before and from protocol version 7."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.contracts.access import consent, death, disclosures, lost_keys
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.contracts.people import guardianship, representation
from consilium.contracts.people.representation import Powers
from consilium.contracts.records import records
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, Actor, ContractHarness
from tests.support.tables import for_each
from tests.unit.contracts import care
from tests.unit.contracts.access.death_fixtures import GENERAL, SENSITIVE, SISTER, basis
from tests.unit.contracts.golden_erasure_cases import RECORD, erasure
from tests.unit.contracts.golden_lost_key_cases import replacing
from tests.unit.contracts.people.family_fixtures import (
    CARRY_OUT,
    CONTEST,
    ERASE_CATEGORY,
    ERASE_RECORD,
    MOTHER,
    family,
)
from tests.unit.contracts.people.representation_fixtures import activate

BLOCKED, GUARDIAN = Powers(None, is_blocked=True), Powers("guardian")
END = guardianship.EndGuardianship(PETRA.id, PAUL.id)


def denial(person: Actor | None = PAUL, **terms) -> consent.Provision:
    terms = {"purposes": None, "not_after": care.QUARTER_DAY} | terms
    return w.provision(person, effect="deny", **terms)


def signing(*provisions: consent.Provision) -> consent.GrantConsent:
    conditions = bytes(32) if any(provision.conditional for provision in provisions) else None
    return consent.GrantConsent(w.some("consent/denial"), PETRA.id, list(provisions), conditions)


def powers(world: ContractHarness, actor: Actor = PAUL) -> Powers:
    return representation.powers_of(world.state, actor.id, PETRA.id, world.time_ms)


def outcome(world: ContractHarness) -> str:
    return ERASURES.get(world.state, erasure()).outcome


@for_each(
    ("signer", "provisions", "expected"),
    [
        (PETRA, [denial()], BLOCKED),
        (PETRA, [denial(compartments=[GENERAL])], BLOCKED),
        (PETRA, [denial(purposes=["PATRQT"])], BLOCKED),
        (PETRA, [w.provision(None), denial(depth=1)], BLOCKED),
        (PETRA, [denial(purposes=["HRESCH"])], GUARDIAN),
        (PETRA, [denial(compartments=[SENSITIVE])], GUARDIAN),
        (PETRA, [denial(conditional=True)], GUARDIAN),
        (PETRA, [denial(not_before=w.START_MS + w.DAY_MS)], GUARDIAN),
        (PETRA, [denial(), w.provision(PAUL, depth=1, purposes=["PATRQT"])], GUARDIAN),
        (MOTHER, [denial()], GUARDIAN),
    ],
)
def test_only_the_patients_denial_of_the_general_records_is_a_block(signer, provisions, expected) -> None:
    world = family()
    world.ok(signer, signing(*provisions))
    assert (powers(world), powers(world, MOTHER)) == (expected, GUARDIAN)


def test_a_block_suspends_every_power_until_the_patient_lifts_it() -> None:
    world = family()
    world.ok(PETRA, w.granting("hers", SOUTH))
    world.ok(PAUL, w.granting("his", SOUTH, compartments=[GENERAL]))
    world.ok(PETRA, signing(denial(compartments=[GENERAL])))
    world.ok(NORTH, death.AttestDeath(PETRA.id))
    assert PAUL.id not in world.events[0].subjects
    attempts = [
        w.revoking("hers"),
        w.revoking("his"),
        w.granting("new", SOUTH, compartments=[GENERAL]),
        ERASE_RECORD,
        death.VetoDeath(PETRA.id),
    ]
    for body in attempts:
        world.refused(PAUL, body)
    for guardian in (PAUL, MOTHER):
        assert world.refused(guardian, w.revoking("denial")) == "consent.not_the_patient"
    assert disclosures.basis_of(world.state, PAUL.id, PETRA.id, None, world.time_ms) == "no-basis"
    world.ok(PETRA, w.revoking("denial"))
    for body in attempts:
        world.ok(PAUL, body)


def test_an_earlier_block_suspends_a_guardian_only_from_the_vote() -> None:
    world = family(6)
    world.ok(PETRA, signing(denial(compartments=[GENERAL])))
    world.ok(PAUL, ERASE_RECORD)
    assert (powers(world), outcome(world)) == (GUARDIAN, "carried-out")
    assert "representation.end" not in world.registry.operations
    assert powers(activate(world, 7)) == BLOCKED


def test_one_parent_cannot_close_the_chart_to_the_other() -> None:
    world = family()
    world.ok(MOTHER, signing(denial()))
    assert basis(world, PAUL) == "representative"
    world.ok(PAUL, w.granting("sister", SISTER, purposes=["PATRQT"], compartments=[GENERAL]))


def test_a_representative_gains_no_rights_through_a_consent_or_a_key() -> None:
    world = family()
    for reader in (PAUL, SISTER):
        body = w.granting("sensitive", reader, purposes=["PATRQT"], compartments=[SENSITIVE])
        countersigned = w.attested(world, PAUL, body, "countersignature", WEST)
        assert world.refused(PAUL, countersigned) == "consent.relative_not_allowed"
    world.ok(PETRA, care.appointing(DORA, capacity="delegate", changes=2))
    own_access = w.granting("own", DORA, compartments=[GENERAL], not_after=w.START_MS + w.DAY_MS)
    assert world.refused(DORA, own_access) == "consent.relative_not_allowed"
    sensitive_epoch = next(epoch for epoch in care.epochs_of(PETRA) if epoch.compartment == SENSITIVE)
    assert world.refused(PAUL, sensitive_epoch) == "records.not_yours"


@pytest.mark.parametrize("request_body", [ERASE_RECORD, ERASE_CATEGORY], ids=["record", "category"])
def test_a_guardians_erasure_waits_and_can_be_contested(request_body) -> None:
    world = family()
    world.ok(PAUL, request_body)
    assert world.refused(PAUL, CARRY_OUT) == "erasure.contestable"
    for stranger in (WEST, DAN, SISTER):
        assert world.refused(stranger, CONTEST) == "erasure.not_yours"
    pending_state = dict(world.state.values)
    for objector in (PETRA, MOTHER, NORTH):
        world.ok(objector, CONTEST)
        assert outcome(world) == "contested"
        world.state.values = dict(pending_state)
    world.time_ms += CONTEST_MS
    world.ok(PETRA, signing(denial()))
    assert world.refused(PAUL, CARRY_OUT) == "erasure.not_yours"
    world.ok(PETRA, w.revoking("denial"))
    world.ok(PAUL, CARRY_OUT)
    assert outcome(world) == "carried-out"


def late_record(**changes) -> records.AnchorRecord:
    return replace(RECORD, record=w.some("record/late"), bundle=w.some("bundle/late"), **changes)


@pytest.mark.parametrize(
    "record", [late_record(), late_record(compartment=SENSITIVE, also=[GENERAL])], ids=["main", "additional"]
)
def test_a_guardian_cannot_erase_a_record_that_arrives_while_he_waits(record) -> None:
    world, second_id = family(10), w.some("erasure/second")
    world.ok(PAUL, ERASE_CATEGORY)
    world.time_ms += 1
    world.ok(NORTH, record)
    world.ok(PAUL, replace(ERASE_CATEGORY, erasure=second_id))
    world.time_ms += CONTEST_MS
    assert world.refused(PAUL, CARRY_OUT) == "erasure.contestable"
    assert records.visible_record(world.state, record.record) is not None
    world.ok(PAUL, replace(CARRY_OUT, erasure=second_id))
    assert records.visible_record(world.state, record.record) is None


def test_records_outside_a_guardians_erasure_do_not_stop_it() -> None:
    world = family(10)
    world.ok(PAUL, ERASE_CATEGORY)
    world.time_ms += 1
    world.ok(NORTH, late_record(compartment=SENSITIVE))
    world.ok(PETRA, next(epoch for epoch in care.epochs_of(PETRA) if epoch.compartment == GENERAL))
    newer_record = replace(RECORD, record=w.some("record/newer"), bundle=w.some("bundle/newer"), epoch=1)
    world.ok(NORTH, newer_record)
    world.time_ms += CONTEST_MS
    world.ok(PAUL, CARRY_OUT)
    assert records.visible_record(world.state, RECORD.record) is None
    assert records.visible_record(world.state, newer_record.record) is not None


@pytest.mark.parametrize(("version", "expected"), [(9, "carried-out"), (10, "pending")])
def test_a_guardians_erasure_from_version_9_covers_later_records_only_until_the_vote(
    version, expected
) -> None:
    world = family(9)
    world.ok(PAUL, ERASE_CATEGORY)
    world.ok(NORTH, late_record())
    activate(world, version).time_ms += CONTEST_MS
    if expected == "pending":
        assert world.refused(PAUL, CARRY_OUT) == "erasure.contestable"
    else:
        world.ok(PAUL, CARRY_OUT)
    assert outcome(world) == expected


def test_two_institutions_end_a_guardianship_within_the_period() -> None:
    world = family()
    assert world.refused(MOTHER, END) == "identity.not_an_institution"
    world.ok(NORTH, END)
    world.ok(NORTH, END)
    world.time_ms += guardianship.REQUEST_MS
    world.ok(WEST, END)
    assert powers(world) == GUARDIAN
    world.ok(NORTH, END)
    assert (powers(world), powers(world, MOTHER)) == (Powers(None), GUARDIAN)
    assert world.refused(SOUTH, END) == "representation.not_appointed"


def test_a_practitioner_gains_no_rights_through_a_permit_for_their_employer() -> None:
    world = family()
    world.ok(PETRA, care.appointing(DORA, changes=2))
    world.ok(DORA, w.granting("general", SOUTH, compartments=[GENERAL]))
    sensitive_permit = w.granting("sensitive", SOUTH, compartments=[SENSITIVE])
    world.ok(DORA, w.attested(world, DORA, sensitive_permit, "countersignature", WEST))

    def readable(reader: Actor) -> list[bool]:
        verdicts = world.ask(reader, compartments=[GENERAL, SENSITIVE], purpose="TREAT").verdicts
        return [verdict.allow for verdict in verdicts]

    assert readable(DORA) == [True, False]
    world.ok(PETRA, care.appointing(DORA, capacity="delegate", changes=3))
    assert (readable(DORA), readable(SOUTH)) == ([False, False], [True, True])


def test_a_blocked_managing_organisation_cannot_appoint_a_guardian() -> None:
    world = family()
    appointment = w.attested(world, NORTH, care.appointing(SISTER, changes=2), "countersignature", WEST)
    world.ok(PETRA, signing(denial(NORTH)))
    assert world.refused(NORTH, appointment) == "representation.not_the_patient"
    world.ok(PETRA, w.revoking("denial"))
    world.ok(NORTH, appointment)


def test_a_guardian_cannot_generate_the_first_keys_from_the_vote() -> None:
    world = family(6)
    for child in (SISTER, MOTHER):
        world.ok(child, care.appointing(PAUL, patient=child))
    world.ok(PAUL, w.opening(MOTHER))
    assert activate(world, 7).refused(PAUL, w.opening(SISTER)) == "records.not_yours"
    world.ok(NORTH, w.opening(SISTER))


def test_two_institutions_end_a_suspended_guardianship() -> None:
    world = family()
    world.ok(PETRA, replacing(world))
    for institution in (NORTH, WEST):
        world.ok(institution, END)
    father, mother = (lost_keys.ReviewGrant("representative", parent.id, True) for parent in (PAUL, MOTHER))
    assert world.refused(care.FRESH, father, sender=PETRA.id) == "representation.not_appointed"
    world.ok(care.FRESH, mother, sender=PETRA.id)


def test_a_named_denial_binds_the_authors_staff_in_a_consent_for_everybody() -> None:
    world = family()
    exception = w.provision(DAN, depth=2, compartments=[GENERAL])
    world.ok(PETRA, signing(w.provision(None), denial(DAN, depth=1), exception))

    def denied(reader: Actor) -> frozenset[bytes]:
        return denied_compartments(world.state, reader.id, PETRA.id, "TREAT", world.time_ms) & {
            GENERAL,
            SENSITIVE,
        }

    assert (denied(DAN), denied(DORA)) == ({SENSITIVE}, set())
    world.ok(PETRA, replacing(world))
    assert denied(DAN) == {GENERAL, SENSITIVE}


def test_the_key_of_the_deceased_can_only_read_and_veto() -> None:
    world = family()
    world.ok(PETRA, w.granting("hers", SOUTH))
    for institution in (NORTH, SOUTH):
        world.ok(institution, death.AttestDeath(PETRA.id))
    world.time_ms += death.VETO_MS
    assert powers(world, PETRA) == Powers("patient", is_read_only=True)
    changes = [w.revoking("hers"), representation.Dismiss(PETRA.id, PAUL.id)]
    for body in changes:
        assert world.refused(PETRA, body) == "death.in_effect"
    assert basis(world, PETRA) == "representative"
    world.ok(PETRA, disclosures.ConsultAccounting(PETRA.id, None))
    world.ok(PETRA, death.VetoDeath(PETRA.id))
    world.ok(PETRA, *changes)
