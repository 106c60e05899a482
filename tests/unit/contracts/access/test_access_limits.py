"""What one request may cost, and hold: beyond it there is a refusal with a name, for every node the same."""

from __future__ import annotations

import pytest

from consilium.contracts.access import decision
from consilium.contracts.access.consent import (
    CONSENTS_PER_GRANTEE_MAX,
    GrantConsent,
)
from consilium.contracts.kernel.classes import CLASSES
from consilium.contracts.people import teams
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, PAUL, PETRA, SOUTH, Actor, ContractHarness, some
from tests.unit.contracts import care

TEAMS = [some(f"team/{number}") for number in range(teams.TEAMS_PER_MEMBER_MAX)]


@pytest.fixture
def world() -> ContractHarness:
    """Dora is in as many teams as one may be."""
    world = ContractHarness().populate()
    for team in TEAMS:
        world.ok(SOUTH, care.forming(team=team), teams.AdmitMember(team, DORA.id))
    return world


def consent_to(
    team: bytes, number: int, *, patient: Actor = PETRA, conditional: bool = False
) -> GrantConsent:
    label = f"{patient.name}/{team.hex()}/{number}"
    obligations = some(f"conditions/{label}", 32) if conditional else None
    rule = w.provision(team, conditional=conditional)
    return GrantConsent(some(f"consent/{label}"), patient.id, [rule], obligations)


def test_too_many_conditions_for_a_verdict_are_rejected_with_a_specific_error(world: ContractHarness) -> None:
    fill = decision.OBLIGATIONS_MAX // CONSENTS_PER_GRANTEE_MAX
    for team in TEAMS[:fill]:
        grants = [consent_to(team, i, conditional=True) for i in range(CONSENTS_PER_GRANTEE_MAX)]
        world.ok(PETRA, *grants)
    (verdict,) = world.ask(DORA, compartments=[w.compartment_of(PETRA)]).verdicts
    assert len(verdict.obligations) == decision.OBLIGATIONS_MAX
    world.ok(PETRA, consent_to(TEAMS[fill], 0, conditional=True))
    asked = w.asking(compartments=[w.compartment_of(PETRA)])
    assert world.refused(DORA, asked) == "access.too_many_conditions"


def test_a_request_evaluates_a_bounded_number_of_consents(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    for patient in (PETRA, PAUL):
        world.ok(patient, *(consent_to(TEAMS[0], i, patient=patient) for i in range(10)))
    monkeypatch.setattr(decision, "CONSENTS_WEIGHED_MAX", 10 * len(CLASSES))
    of_one = [w.compartment_of(PETRA, code) for code in CLASSES]
    world.ask(DORA, compartments=of_one)
    both = [*of_one, w.compartment_of(PAUL)]
    assert world.refused(DORA, w.asking(compartments=both)) == "access.too_many_consents"


def test_the_consent_limit_applies_across_all_requests_of_a_transaction(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.ok(PETRA, *(consent_to(TEAMS[0], number) for number in range(10)))
    monkeypatch.setattr(decision, "CONSENTS_WEIGHED_MAX", 30)
    asked = w.asking(compartments=[w.compartment_of(PETRA)])
    world.ok(DORA, *[asked] * 3)
    assert world.refused(DORA, *[asked] * 4) == "access.too_many_consents"
    world.ok(DORA, asked)


def test_a_compartment_that_is_requested_twice_is_evaluated_once(
    world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(decision, "CONSENTS_WEIGHED_MAX", 3)
    world.ok(PETRA, consent_to(TEAMS[0], 0))
    first, second, third = sorted(w.compartment_of(PETRA, code) for code in (1, 2, 3))
    codes = {w.compartment_of(PETRA, code): code for code in (1, 2, 3)}
    named = []
    for place, chosen in enumerate(([first], [first, second], [first, third], [first, second, third])):
        body = w.anchoring(f"x{place}", PETRA, bundle=f"x{place}", classes=[codes[one] for one in chosen])
        world.ok(SOUTH, body)
        named.append(body.record)
    assert [verdict.allow for verdict in world.ask(DORA, records_=named).verdicts] == [True] * 4


def test_a_readers_maximum_consents_can_be_evaluated_for_a_record_in_every_category() -> None:
    """So what is refused as too many can always be asked for in parts."""
    parties = teams.TEAMS_PER_MEMBER_MAX + 3  # the reader, its employer, and everybody
    assert parties * CONSENTS_PER_GRANTEE_MAX * len(CLASSES) <= decision.CONSENTS_WEIGHED_MAX
