"""Consents that name a relative or a guardian's guest, from protocol version 6."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import consent
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.people import representation
from consilium.contracts.registry import SHARED, Registry
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, SOUTH, Actor, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.access.death_fixtures import GENERAL, SENSITIVE, SISTER, basis


@pytest.fixture
def world() -> ContractHarness:
    world = ContractHarness().populate()
    world.ok(NORTH, world.enrolment(SISTER, NORTH, "patient"))
    return world


def sharing(who: Actor | None, place: bytes = GENERAL, label: str = "r") -> consent.GrantConsent:
    return w.granting(label, who, purposes=["PATRQT"], compartments=[place])


def test_a_relative_reads_what_the_consent_names_and_the_read_is_logged(world: ContractHarness) -> None:
    world.ok(PETRA, sharing(SISTER, SENSITIVE))
    assert basis(world, SISTER, place=SENSITIVE) == "consent"
    assert [(one.kind, one.subjects[0]) for one in world.events] == [("access.decided", PETRA.id)]
    assert (basis(world, SISTER), basis(world, PAUL, place=SENSITIVE)) == ("no-basis", "no-basis")
    assert world.refused(SISTER, w.granting("more", SOUTH)) == "consent.not_the_patient"
    world.ok(PETRA, w.revoking("r"))
    assert basis(world, SISTER, place=SENSITIVE) == "no-basis"


def test_protocol_version_5_rejects_a_consent_for_a_relative() -> None:
    world = ContractHarness(registry=Registry(SHARED[5])).populate()
    assert world.refused(PETRA, sharing(PAUL)) == "consent.unknown_grantee"


def test_a_permit_for_everyone_does_not_include_relatives(world: ContractHarness) -> None:
    world.ok(PETRA, sharing(None), sharing(SISTER, w.compartment_of(PETRA, HIV), "other"))
    assert basis(world, SISTER) == "no-basis"


def test_a_relative_can_be_the_exception_to_a_denial(world: ContractHarness) -> None:
    provisions = [
        w.provision(None, effect="deny", purposes=None),
        w.provision(SISTER, depth=1, purposes=["PATRQT"]),
    ]
    world.ok(PETRA, consent.GrantConsent(w.some("only my sister"), PETRA.id, provisions))
    assert (basis(world, SISTER), basis(world, PAUL)) == ("consent", "denied")


def test_a_grantee_cannot_pass_a_consent_on_to_a_relative(world: ContractHarness) -> None:
    world.ok(PETRA, w.granting("c", SOUTH, transferable=True))
    passing = msgspec.structs.replace(care.passing_on(), actor=SISTER.id)
    assert world.refused(SOUTH, passing) == "consent.unknown_grantee"


def test_a_delegate_cannot_grant_a_consent_to_itself(world: ContractHarness) -> None:
    world.ok(PETRA, care.appointing(PAUL, capacity="delegate"))
    own = w.granting("own", PAUL, compartments=[GENERAL], not_after=world.time_ms + w.DAY_MS)
    assert world.refused(PAUL, own) == "consent.relative_not_allowed"


@pytest.mark.parametrize("reader", [SISTER, care.GUEST], ids=["relative", "link"])
@pytest.mark.parametrize("ending", ["dismissed", "blocked"])
def test_access_granted_by_a_guardian_ends_with_the_guardianship(
    world: ContractHarness, reader: Actor, ending: str
) -> None:
    care.with_guardians(world, PAUL).ok(PAUL, care.inviting(world, patient=PAUL))
    assert world.refused(PAUL, sharing(reader, SENSITIVE)) == "consent.beyond_bounds"
    world.ok(PAUL, sharing(reader))
    assert basis(world, reader) == "consent"
    if ending == "dismissed":
        world.ok(PETRA, representation.Dismiss(PETRA.id, PAUL.id))
    else:
        world.ok(PETRA, w.granting("block", PAUL, effect="deny", purposes=None))
        assert basis(world, PAUL) == "denied"
        assert world.refused(PAUL, sharing(reader, label="again")) == "consent.relative_not_allowed"
    assert basis(world, reader) == "no-basis"


def test_a_guardians_link_does_not_open_the_guardians_own_chart(world: ContractHarness) -> None:
    care.with_guardians(world, PAUL).ok(PAUL, care.inviting(world, patient=PAUL), sharing(care.GUEST))
    assert basis(world, care.GUEST, place=w.compartment_of(PAUL)) == "no-basis"


def test_a_consent_for_a_team_does_not_pass_to_a_patient_with_its_id(world: ContractHarness) -> None:
    later = w.actor("enrolled later")
    world.ok(SOUTH, care.forming(team=later.id))
    world.ok(PETRA, sharing(later))
    world.ok(SOUTH, world.enrolment(later, SOUTH, "patient"))
    assert basis(world, later) == "no-basis"
