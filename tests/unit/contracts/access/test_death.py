"""A death: attestations, the veto, what ends and what remains, the executor, and the reversal."""

from __future__ import annotations

import pytest

from consilium.contracts.access import access, death, delegation, disclosures
from consilium.contracts.access.facts import gather
from consilium.contracts.people import representation, vital_status
from consilium.contracts.registry import SHARED, Registry
from consilium.node.portal.access import Credentials, may_read_events
from consilium.node.services.notifications.events import recipients
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, Actor, ContractHarness
from tests.unit.contracts import care, golden_erasure_cases
from tests.unit.contracts.access.death_fixtures import EXECUTOR, GENERAL, HELPER, SENSITIVE, SISTER, basis
from tests.unit.contracts.golden_cases import Recording
from tests.unit.contracts.golden_death_cases import ATTEST, REMOVE, REVERSE, VETO

READERS = {
    "consent": (DORA, "TREAT"),
    "delegated consent": (WEST, "TREAT"),
    "treatment relationship": (NORTH, "TREAT"),
    "guardian": (PAUL, "PATRQT"),
    "relative": (SISTER, "PATRQT"),
    "link or app": (care.GUEST, "PATRQT"),
}


@pytest.fixture
def world() -> ContractHarness:
    """Petra has one permission of each kind, a delegate and an executor, and has blocked Dan."""
    world = care.with_licence(ContractHarness().populate())
    for one in (SISTER, EXECUTOR, HELPER):
        world.ok(NORTH, world.enrolment(one, NORTH, "patient"))
    world.ok(
        PETRA,
        w.granting("c", SOUTH, transferable=True),
        w.granting("block", DAN, effect="deny", purposes=None),
    )
    world.ok(SOUTH, passing_to_west())
    world.ok(NORTH, care.attesting(world, institution=NORTH, lasts_ms=29 * w.DAY_MS))
    world.ok(PETRA, care.appointing(PAUL), care.appointing(HELPER, capacity="delegate", changes=1))
    world.ok(
        PETRA,
        care.inviting(world, lasts_ms=60 * w.DAY_MS),
        w.granting("link", care.GUEST, purposes=["PATRQT"]),
    )
    world.ok(PETRA, w.granting("sister", SISTER, purposes=["PATRQT"]))
    world.ok(PETRA, death.NameExecutor(EXECUTOR.id, [GENERAL], 2))
    return world


def passing_to_west() -> delegation.PassOn:
    return delegation.PassOn(
        w.some("passed"), w.some("consent/c"), WEST.id, ["TREAT"], None, 0, w.START_MS + 29 * w.DAY_MS
    )


def attest_twice(world: ContractHarness, patient: Actor = PETRA) -> int:
    """Return when the death takes effect."""
    for one in (NORTH, SOUTH):
        world.ok(one, death.AttestDeath(patient.id))
    return world.time_ms + death.VETO_MS


def die(world: ContractHarness, patient: Actor = PETRA) -> None:
    world.time_ms = attest_twice(world, patient)


def bases(world: ContractHarness) -> dict[str, str]:
    return {name: basis(world, *reader) for name, reader in READERS.items()}


def test_one_institutions_attestation_does_not_put_a_death_into_effect(world: ContractHarness) -> None:
    before = bases(world)
    world.ok(NORTH, ATTEST)
    assert [(one.kind, one.subjects) for one in world.events] == [
        ("death.attested", [PETRA.id, NORTH.id, PAUL.id])
    ]
    assert world.refused(NORTH, ATTEST) == "death.already_attested"
    for who in (DAN, PAUL, PETRA):
        assert world.refused(who, ATTEST) == "identity.not_an_institution"
    assert world.refused(NORTH, death.AttestDeath(DORA.id)) == "records.not_a_patient"
    world.time_ms += death.VETO_MS
    assert bases(world) == before


def test_every_permission_ends_after_the_delay_and_returns_after_a_reversal(world: ContractHarness) -> None:
    before = bases(world)
    assert set(before.values()) == {"consent", "policy", "representative"}
    effective_ms = attest_twice(world)
    assert world.refused(WEST, ATTEST) == "death.already_attested"
    world.time_ms = effective_ms - 60_000
    assert bases(world) == before
    world.time_ms = effective_ms - w.STEP_MS
    assert bases(world) == dict.fromkeys(READERS, "deceased")
    assert basis(world, DAN, "TREAT") == "denied"
    assert basis(world, PETRA) == "representative"
    world.ok(SOUTH, REVERSE)
    assert bases(world) == before
    assert (basis(world, DAN, "TREAT"), basis(world, EXECUTOR)) == ("denied", "no-basis")


def test_custodians_stop_serving_an_earlier_decision(world: ContractHarness) -> None:
    effective_ms = attest_twice(world)
    world.time_ms = effective_ms - 60_000
    for who, purpose in READERS.values():
        decision = world.ask(who, compartments=[GENERAL], purpose=purpose)
        (verdict,) = decision.verdicts
        assert verdict.valid_until == effective_ms
        assert access.still_stands(world.state, decision, verdict, effective_ms - 1) is None
        assert access.still_stands(world.state, decision, verdict, effective_ms) == "access.window_closed"


def test_representations_end_when_the_death_takes_effect(world: ContractHarness) -> None:
    def capacities() -> list[str | None]:
        return [
            representation.capacity_of(world.state, one.id, PETRA.id, world.time_ms)
            for one in (PAUL, HELPER, NORTH)
        ]

    world.ok(PAUL, w.granting("by the guardian", DORA, effect="deny", purposes=None))
    die(world)
    assert capacities() == [None, None, None]
    assert disclosures.basis_of(world.state, PAUL.id, PETRA.id, None, world.time_ms) == "no-basis"
    assert world.refused(PAUL, w.revoking("c")) == "consent.not_the_patient"
    assert world.refused(PAUL, w.revoking("by the guardian")) == "death.in_effect"
    assert basis(world, DORA, "TREAT") == "denied"
    world.ok(PETRA, VETO)
    assert capacities() == ["guardian", "delegate", "manager"]


def test_the_key_of_the_deceased_cannot_change_permissions(world: ContractHarness) -> None:
    die(world)
    for body in (
        w.granting("late", WEST),
        w.revoking("block"),
        care.appointing(SISTER, changes=2),
        care.inviting(world, w.actor("late guest"), door="late"),
        care.taking_over(world),
        golden_erasure_cases.erasing("late", compartment=GENERAL, epoch=0),
    ):
        assert world.refused(PETRA, body) == "death.in_effect"
    assert world.refused(SOUTH, care.attesting(world, "late")) == "death.in_effect"
    assert world.refused(SOUTH, care.passing_on()) == "death.in_effect"


def test_emergencies_and_legal_mandates_still_apply(world: ContractHarness) -> None:
    die(world)
    world.ok(WEST, care.mandating(world))
    world.ok(DORA, care.declaring(world))
    assert (basis(world, SOUTH, "HLEGAL"), basis(world, DORA, "BTG")) == ("legal-mandate", "break-glass")
    assert [one.subjects for one in world.events if one.kind == "access.notice"] == [[PETRA.id]]


def test_the_deceased_stops_reading_and_acting_for_others(world: ContractHarness) -> None:
    attest_twice(world, PAUL)
    die(world, SISTER)
    assert (basis(world, PAUL), basis(world, SISTER)) == ("deceased", "deceased")
    assert world.refused(PAUL, w.granting("late", WEST, compartments=[GENERAL])) == "consent.not_the_patient"
    assert basis(world, DORA, "TREAT") == "consent"


def test_a_veto_cancels_both_institutions_attestations_of_a_death(world: ContractHarness) -> None:
    before, effective_ms = bases(world), attest_twice(world)
    for who in (SISTER, HELPER, EXECUTOR, NORTH):
        assert world.refused(who, VETO) == "death.not_yours"
    world.ok(PETRA, VETO)
    assert world.refused(PETRA, VETO) == "death.not_attested"
    world.ok(NORTH, ATTEST)
    world.time_ms = effective_ms + w.DAY_MS
    assert bases(world) == before


def test_a_guardian_vetoes_once_and_only_during_the_delay(world: ContractHarness) -> None:
    attest_twice(world)
    world.ok(PAUL, VETO)
    attest_twice(world)
    assert world.refused(PAUL, VETO) == "death.not_yours"
    world.ok(PETRA, VETO)
    die(world)
    assert world.refused(PAUL, VETO) == "death.not_yours"


def test_reversing_a_death_takes_two_institutions_if_neither_attested_it(world: ContractHarness) -> None:
    east = w.actor("east")
    w.settle(world, east)
    assert world.refused(NORTH, REVERSE) == "death.not_attested"
    die(world)
    assert world.refused(PAUL, REVERSE) == "identity.not_an_institution"
    world.ok(WEST, REVERSE)
    assert world.refused(WEST, REVERSE) == "death.already_disputed"
    assert vital_status.has_died(world.state, PETRA.id, world.time_ms)
    world.ok(east, REVERSE)
    assert vital_status.status_of(world.state, PETRA.id) == vital_status.LIVING


def test_the_executor_reads_what_the_patient_chose_and_only_for_that_time(world: ContractHarness) -> None:
    effective_ms = attest_twice(world)
    assert basis(world, EXECUTOR) == "no-basis"
    world.time_ms = effective_ms
    assert basis(world, EXECUTOR) == "executor"
    assert [one.kind for one in world.events] == ["access.decided"]
    assert (basis(world, EXECUTOR, place=SENSITIVE), basis(world, EXECUTOR, "HRESCH")) == (
        "deceased",
        "deceased",
    )
    world.time_ms = effective_ms + 2 * w.DAY_MS
    assert basis(world, EXECUTOR) == "deceased"


def test_reversing_a_death_invalidates_access_already_granted_to_the_executor(world: ContractHarness) -> None:
    die(world)
    decision = world.ask(EXECUTOR, compartments=[GENERAL], purpose="PATRQT")
    world.ok(NORTH, REVERSE)
    assert (
        access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
        == "access.not_allowed"
    )


def test_a_patients_denial_also_applies_to_the_executor(world: ContractHarness) -> None:
    world.ok(PETRA, death.NameExecutor(EXECUTOR.id, None, 30))
    world.ok(PETRA, w.granting("secret", None, effect="deny", purposes=None, compartments=[SENSITIVE]))
    die(world)
    assert (basis(world, EXECUTOR), basis(world, EXECUTOR, place=SENSITIVE)) == ("executor", "denied")


def test_only_the_patient_chooses_the_executor_and_only_in_advance(world: ContractHarness) -> None:
    for who in (PETRA, DORA, SOUTH, care.GUEST, w.NOBODY):
        assert world.refused(PETRA, death.NameExecutor(who.id, None, 1)) == "death.bad_executor"
    foreign = death.NameExecutor(PAUL.id, [w.compartment_of(PAUL)], 1)
    assert world.refused(PETRA, foreign) == "consent.foreign_compartment"
    assert world.refused(NORTH, death.NameExecutor(PAUL.id, None, 1)) == "records.not_a_patient"
    assert world.refused(PAUL, REMOVE) == "death.not_yours"
    world.ok(NORTH, ATTEST)
    assert world.refused(PETRA, death.NameExecutor(PAUL.id, None, 1)) == "death.veto_first"
    assert world.refused(PETRA, REMOVE) == "death.veto_first"
    world.ok(EXECUTOR, REMOVE)
    assert death.executor_of(world.state, PETRA.id) is None


def test_an_account_claim_removes_an_executor_whom_the_old_key_named(world: ContractHarness) -> None:
    world.ok(PETRA, care.taking_over(world))
    die(world)
    assert basis(world, EXECUTOR) == "deceased"


def test_after_a_death_only_the_patient_and_the_executor_can_read_events(world: ContractHarness) -> None:
    def admitted() -> list[Actor]:
        return [
            one
            for one in (PETRA, PAUL, HELPER, SISTER, care.GUEST, EXECUTOR)
            if may_read_events(Credentials(one.key.public, world.time_ms), PETRA.id, None, world.state)
        ]

    assert admitted() == [PETRA, PAUL, HELPER, SISTER, care.GUEST]
    die(world)
    assert admitted() == [PETRA, EXECUTOR]


def test_an_attestation_notifies_urgently_and_a_death_ends_notices_to_proxies(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, ATTEST)
    assert recipients(world.events, world.state, world.time_ms) == {
        PETRA.id: True,
        PAUL.id: True,
        HELPER.id: True,
    }
    world.ok(SOUTH, ATTEST)
    world.time_ms += death.VETO_MS
    world.ok(NORTH, w.anchoring("autopsy", PETRA))
    completed = [one for one in world.events if one.kind == "records.completed"]
    assert recipients(completed, world.state, world.time_ms) == {PETRA.id: False}


def test_the_death_check_adds_one_state_read_to_an_ordinary_decision(world: ContractHarness) -> None:
    attest_twice(world)
    state = Recording(world.state)
    gather(state, DORA.id, PETRA.id, world.time_ms)
    prefixes = (vital_status.STATUSES.prefix, death.EXECUTORS.prefix)
    assert [key for key in state.read if key.startswith(prefixes)] == [vital_status.STATUSES.key(PETRA.id)]


def test_earlier_protocol_versions_do_not_support_deaths() -> None:
    assert not [name for name in Registry(SHARED[5]).operations if name.startswith("death.")]
