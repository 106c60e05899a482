"""Quotas of state: who fills every node's disk is stopped by name, and care and revocations are not."""

from __future__ import annotations

import msgspec
import pytest

from consilium.appkit import plugins
from consilium.applications.trials.contract import recruitment
from consilium.client import carried
from consilium.contracts.access.disclosures import (
    AttestedRelease,
    AttestReleases,
)
from consilium.contracts.kernel.operation import Quota
from consilium.contracts.network import quotas, rules
from consilium.contracts.network.allowances import ProposeAllowance
from consilium.contracts.network.ballot import ChangeQuotas, GrantAllowance
from consilium.contracts.network.quotas import (
    Added,
    Quotas,
)
from consilium.contracts.people import identity
from consilium.ledger.crypto import SigningKey
from consilium.ledger.execution import ReceiptLeaf
from consilium.ledger.state import Overlay
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAY_MS, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness, some
from tests.unit.contracts import care

SMALL = Quotas(member_bytes=16 * 1024, patient_bytes=4 * 1024)


@pytest.fixture
def world() -> ContractHarness:
    world = ContractHarness().populate()
    world.ok(NORTH, w.proposing("small", ChangeQuotas(SMALL)))
    world.time_ms += 60 * DAY_MS
    return world


def used(world: ContractHarness, who: w.Actor) -> int:
    quota, period = (
        (SMALL.patient_bytes, quotas.PATIENT_MS)
        if who in (PETRA, PAUL)
        else (SMALL.member_bytes, quotas.MEMBER_MS)
    )
    return quotas.added_by(world.state, who.id, quota, period, world.time_ms)


def size(world: ContractHarness) -> int:
    """Of everything but the counts themselves."""
    return sum(
        len(key) + len(value) for key, value in world.state.values.items() if key[:1] != quotas.ADDED.prefix
    )


def fill(world: ContractHarness, who: w.Actor = SOUTH, at_most: int = 1_000) -> str:
    """Anchor until it is refused."""
    for number in range(at_most):
        leaf: ReceiptLeaf = world.leaf(
            who, w.anchoring(f"{who.name} {number}", PETRA, bundle=f"{who.name} {number}")
        )
        if leaf.code != "ok":
            return leaf.code
    raise AssertionError("nothing stops it")


def test_state_growth_is_metered_to_the_byte(world: ContractHarness) -> None:
    before = size(world)
    world.ok(SOUTH, w.anchoring("r", PETRA))
    assert used(world, SOUTH) == size(world) - before > 100
    assert used(world, NORTH) == 0
    # What is refused counts nothing, and neither does what writes nothing new.
    counted = used(world, SOUTH)
    assert world.refused(SOUTH, w.anchoring("r", PETRA)) == "records.id_taken"
    assert quotas.ADDED.get(world.state, SOUTH.id) == Added(counted, world.time_ms - w.STEP_MS)


def test_a_member_that_exceeds_its_quota_is_rejected(world: ContractHarness) -> None:
    assert fill(world) == "quota.member_full"
    assert used(world, SOUTH) <= SMALL.member_bytes
    # Another member is not concerned, and neither is this one tomorrow.
    world.ok(NORTH, w.anchoring("north's", PETRA))
    world.time_ms += DAY_MS // 2
    assert used(world, SOUTH) < SMALL.member_bytes * 6 // 10
    world.ok(SOUTH, w.anchoring("in the evening", PETRA, bundle="evening"))


def test_staff_usage_is_charged_to_the_employer(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("c", SOUTH, not_after=2**50))
    for who in (SOUTH, DORA):
        before = used(world, SOUTH)
        world.ask(who, compartments=[w.compartment_of(PETRA)])
        assert used(world, SOUTH) > before
    assert quotas.ADDED.get(world.state, DORA.id) is None


def test_an_exhausted_import_quota_does_not_block_care_or_revocations(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("c", SOUTH, not_after=2**50))
    world.ok(SOUTH, care.attesting(world))
    care.with_licence(world)
    assert fill(world) == "quota.member_full"
    assert world.ask(DORA, compartments=[w.compartment_of(PETRA)]).verdicts[0].allow
    world.ok(SOUTH, care.beginning_session(world, w.actor("shift")))
    code = "ok"
    while code == "ok":
        code = world.leaf(
            SOUTH, w.asking(compartments=[w.compartment_of(PETRA)] + [some(f"{n}") for n in range(50)])
        ).code
    assert code == "quota.member_full"
    assert used(world, SOUTH) > SMALL.member_bytes * 19 // 10
    # Nothing more than that, but for what is never refused.
    world.ok(DORA, care.declaring(world))
    world.ok(SOUTH, care.ending())
    world.ok(SOUTH, identity.Suspend(DORA.id))


def releasing(world: ContractHarness, who: w.Actor, purpose: str = "TREAT") -> AttestReleases:
    """What a custodian has to say of a release that somebody has asked for just now."""
    transaction = world.sign(who, w.asking(compartments=[w.compartment_of(PETRA)], purpose=purpose))
    world.block([transaction])
    return AttestReleases([AttestedRelease(transaction.id, 0, 0, 0, 1, world.time_ms)])


def test_a_custodians_release_report_is_charged_to_the_requester(world: ContractHarness) -> None:
    """Else a reader who asks again and again uses up the custodian's quota, and its wards ask for nothing any more."""
    world.ok(PETRA, w.granting("c", SOUTH, not_after=2**50))
    owed = releasing(world, SOUTH)
    asked, said, before = used(world, SOUTH), used(world, NORTH), size(world)
    world.ok(NORTH, owed)
    assert used(world, NORTH) == said
    # All but what a patient's accounting grows by: its head has one line more.
    assert 0 <= size(world) - before - (used(world, SOUTH) - asked) <= 8
    assert used(world, SOUTH) - asked > 64
    # And it is never refused: whoever asked has paid for it.
    owed = releasing(world, SOUTH)
    quotas.ADDED.put(overlay := Overlay(world.state), Added(10**6, world.time_ms), NORTH.id)
    quotas.ADDED.put(overlay, Added(10**6, world.time_ms), SOUTH.id)
    world.state.apply(overlay.changes())
    assert world.refused(SOUTH, w.asking(compartments=[w.compartment_of(PETRA)])) == "quota.member_full"
    world.ok(NORTH, owed)


def test_a_release_to_a_patient_is_not_charged_to_the_patient_or_the_custodian(
    world: ContractHarness,
) -> None:
    owed = releasing(world, PETRA, "PATRQT")
    asked, said = used(world, PETRA), used(world, NORTH)
    world.ok(NORTH, owed)
    assert (used(world, PETRA), used(world, NORTH)) == (asked, said)


def test_a_patient_has_a_separate_quota(world: ContractHarness) -> None:
    number, standing, code = 0, list[str](), "ok"
    while code == "ok":
        number += 1
        code = world.leaf(PETRA, w.granting(f"c{number}", SOUTH, not_after=2**50, compartments=None)).code
        if code == "ok":
            standing.append(f"c{number}")
        if code == "consent.too_many":
            world.ok(PETRA, *map(w.revoking, standing))
            standing, code = [], "ok"
    assert code == "quota.patient_full"
    assert number > 8
    assert used(world, NORTH) == 0
    world.ok(PETRA, w.revoking(standing[0]))
    world.ok(PAUL, w.granting("pauls", SOUTH, patient=PAUL, not_after=2**50))


def test_frequent_reading_does_not_block_a_patients_consent_changes(world: ContractHarness) -> None:
    reading = w.asking(compartments=[w.compartment_of(PETRA)], purpose="PATRQT")
    code = "ok"
    while code == "ok":
        code = world.leaf(PETRA, reading).code
    assert code == "quota.patient_full"
    world.ok(PETRA, w.granting("c", SOUTH, not_after=2**50))
    world.ok(PETRA, w.granting("c2", NORTH, not_after=2**50))
    assert SMALL.patient_bytes < used(world, PETRA) < quotas.CARE_FACTOR * SMALL.patient_bytes
    assert world.refused(PETRA, w.granting("d", NORTH, not_after=2**50), reading) == "quota.patient_full"


def test_a_guest_cannot_use_up_the_patients_reading_quota(world: ContractHarness) -> None:
    world.ok(PETRA, care.inviting(world, lasts_ms=30 * DAY_MS))
    reading = w.asking(compartments=[w.compartment_of(PETRA)], purpose="PATRQT")
    while (code := world.leaf(care.GUEST, reading).code) == "ok":
        pass
    assert code == "quota.patient_full"
    assert used(world, PETRA) <= SMALL.patient_bytes // quotas.GUEST_DIVISOR
    for _ in range(3):
        world.ok(PETRA, reading)


@pytest.mark.parametrize(("version", "is_allowed"), [(9, False), (10, True)])
def test_a_busy_app_does_not_block_another_share_link(
    world: ContractHarness, version: int, is_allowed: bool
) -> None:
    quota_bytes = quotas.DEFAULTS.patient_bytes // 4
    world.ok(NORTH, w.proposing("larger", ChangeQuotas(Quotas(SMALL.member_bytes, quota_bytes))))
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    world.state.values[rules.SWITCHES.key()] = rules.SWITCHES.encode(switches)
    guests = [w.actor(f"guest {number}") for number in range(5)]
    for guest in guests:
        world.ok(PETRA, care.inviting(world, guest=guest, door=f"{guest.name}'s link", lasts_ms=80 * DAY_MS))
    app, doctor = guests[:2]
    reading = w.asking(compartments=[w.compartment_of(PETRA)], purpose="PATRQT")

    def read_until_refused(guest: w.Actor) -> int:
        count = 0
        while (code := world.leaf(guest, reading).code) == "ok":
            count += 1
        assert code == "quota.patient_full"
        return count

    for _ in range(3):
        world.time_ms += 20 * DAY_MS
        assert read_until_refused(app) > 0
        assert (world.leaf(doctor, reading).code == "ok") == is_allowed
    # More guests cannot take the last eighth, which is the patient's own.
    for guest in guests:
        read_until_refused(guest)
    assert quotas.ADDED.get(world.state, PETRA.id).bytes <= quota_bytes * 7 // 8
    world.ok(PETRA, reading)


@pytest.mark.parametrize(
    ("version", "quota_kind", "patients_result"),
    [(9, Quota.ORDINARY, "quota.patient_full"), *((10, quota_kind, "ok") for quota_kind in Quota)],
)
def test_a_guest_cannot_use_up_the_patients_quota_by_relaying_operations(
    world: ContractHarness,
    monkeypatch: pytest.MonkeyPatch,
    version: int,
    quota_kind: Quota,
    patients_result: str,
) -> None:
    switches = rules.Switches([rules.Switched(rules.SHARED, version, 0, True)], [])
    world.state.values[rules.SWITCHES.key()] = rules.SWITCHES.encode(switches)
    monkeypatch.setitem(world.registry._quotas, "trials.answer", quota_kind)
    world.ok(PETRA, care.inviting(world, lasts_ms=30 * DAY_MS))
    until_ms, invitation_id = world.time_ms + DAY_MS, some("invitation")
    invitation = recruitment.Invitation(some("trial"), bytes(32), NORTH.id, bytes(32), bytes(32), until_ms)
    world.state.values[recruitment.INVITATIONS.key(invitation_id)] = recruitment.INVITATIONS.encode(
        invitation
    )
    codes = []
    for number in range(120):
        key = SigningKey(some(f"key {number}", 32))
        answer = recruitment.Answer(invitation_id, NORTH.id, key.public, None, carried.UNSIGNED)
        signed_answer = carried.sign(key, world.chain_id, "trials.answer", answer, not_after_ms=until_ms)
        codes.append(world.leaf(care.GUEST, signed_answer.body).code)
    assert (codes[0], codes[-1]) == ("ok", "quota.patient_full")
    reading = w.asking(compartments=[w.compartment_of(PETRA)], purpose="PATRQT")
    assert world.leaf(PETRA, reading).code == patients_result


def test_enrolling_patients_does_not_increase_an_institutions_quota(world: ContractHarness) -> None:
    made = 0
    while (
        leaf := world.leaf(NORTH, world.enrolment(w.actor(f"puppet {made}"), NORTH, "patient"))
    ).code == "ok":
        made += 1
    assert leaf.code == "quota.member_full"
    assert made == SMALL.member_bytes // (SMALL.patient_bytes + 300)


def test_a_mixed_transaction_gets_the_limit_of_its_most_restricted_operation(world: ContractHarness) -> None:
    world.ok(SOUTH, care.attesting(world))
    assert fill(world) == "quota.member_full"
    asking = w.asking(compartments=[w.compartment_of(PETRA)])
    assert world.refused(SOUTH, w.anchoring("last", PETRA, bundle="last"), asking) == "quota.member_full"
    assert (
        world.refused(SOUTH, care.ending(), w.anchoring("last", PETRA, bundle="last")) == "quota.member_full"
    )
    world.ok(SOUTH, care.ending(), asking)


def test_usage_accumulates_across_the_transactions_of_one_block(world: ContractHarness) -> None:
    transactions = [
        world.sign(SOUTH, w.anchoring(f"b{number}", PETRA, bundle=f"b{number}")) for number in range(100)
    ]
    outcome = world.block(transactions)
    codes = [msgspec.msgpack.decode(leaf)[1] for leaf in outcome.leaves]
    assert {*codes} == {"ok", "quota.member_full"}
    assert codes == sorted(codes)
    assert used(world, SOUTH) <= SMALL.member_bytes


def test_members_vote_on_quotas(world: ContractHarness) -> None:
    assert fill(world) == "quota.member_full"
    world.ok(NORTH, w.proposing("more", ChangeQuotas(Quotas(1024 * 1024, 64 * 1024))))
    assert [event.kind for event in world.events] == ["quotas.changed", "governance.proposed"]
    world.ok(SOUTH, w.anchoring("more", PETRA, bundle="more"))
    assert world.refused(WEST, w.proposing("no voter", ChangeQuotas(SMALL))) == "governance.no_validator"


def test_the_enrolment_constant_names_a_registered_operation() -> None:
    assert quotas.ENROLMENT in plugins.registry().operations


def allow(world: ContractHarness, who: w.Actor, size: int) -> None:
    world.ok(NORTH, ProposeAllowance(some(f"allowance {size}"), GrantAllowance(who.id, size)))


def test_an_allowance_is_spent_before_the_quota_and_only_by_its_institution(world: ContractHarness) -> None:
    allow(world, SOUTH, 50_000)
    assert quotas.available(world.state, SOUTH.id, world.time_ms) == 50_000 + SMALL.member_bytes
    assert quotas.available(world.state, WEST.id, world.time_ms) == SMALL.member_bytes
    before = size(world)
    world.ok(SOUTH, w.anchoring("first", PETRA, bundle="first"))
    assert used(world, SOUTH) == 0
    assert 50_000 - quotas.allowance_left(world.state, SOUTH.id, world.time_ms) == size(world) - before
    assert fill(world) == "quota.member_full"
    assert quotas.allowance_left(world.state, SOUTH.id, world.time_ms) == 0
    assert size(world) - before == pytest.approx(50_000 + SMALL.member_bytes, abs=1_000)


def test_an_allowance_expires_and_can_be_withdrawn(world: ContractHarness) -> None:
    allow(world, SOUTH, 50_000)
    allow(world, SOUTH, 0)
    assert quotas.available(world.state, SOUTH.id, world.time_ms) == SMALL.member_bytes
    allow(world, SOUTH, 60_000)
    world.time_ms += quotas.ALLOWANCE_MS
    before = size(world)
    assert fill(world) == "quota.member_full"
    assert size(world) - before == pytest.approx(SMALL.member_bytes, abs=1_000)
