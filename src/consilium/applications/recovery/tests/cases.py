"""Bodies of recovery for tests, the cases of its golden files, and what has happened in a world that was lived in."""

from __future__ import annotations

from consilium.applications.recovery import contract
from consilium.applications.recovery.contract import version_2
from consilium.contracts.kernel import settings
from consilium.ledger import codec
from consilium.testkit.contracts import DAN, NORTH, PAUL, PETRA, SOUTH, Actor, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.care import FRESH
from tests.unit.contracts.golden_care_cases import KEY, PREFERENCE, Body, Case, Prepare, by


def proposing(
    world: ContractHarness, *, patient: Actor = PETRA, fresh: Actor = FRESH
) -> contract.ProposeRecovery:
    proof = care.new_key_proof(world, patient, fresh)
    return contract.ProposeRecovery(patient.id, fresh.key.public, fresh.encryption_key, proof)


def approving(patient: Actor = PETRA, fresh: Actor = FRESH) -> contract.ApproveRecovery:
    return contract.ApproveRecovery(patient.id, fresh.key.public)


def completing(patient: Actor = PETRA, fresh: Actor = FRESH) -> contract.CompleteRecovery:
    return contract.CompleteRecovery(patient.id, fresh.key.public)


def vetoing(fresh: Actor = FRESH) -> contract.VetoRecovery:
    return contract.VetoRecovery(fresh.key.public)


def cancelling() -> version_2.CancelRecovery:
    return version_2.CancelRecovery(PETRA.id, FRESH.key.public)


def live(world: ContractHarness) -> None:
    """A guardian, who exists, has proposed a key."""
    world.ok(PAUL, proposing(world))


def _two_guardians(body: Body, who: Actor, *before: tuple[Actor, Body]) -> Prepare:
    appointed = [(PETRA, care.appointing(PAUL)), (PETRA, care.appointing(DAN, changes=1))]
    return by(who, body, *appointed, *before)


def _ready(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    _two_guardians(PREFERENCE, PETRA, (PAUL, proposing), (DAN, approving()))(world)
    world.time_ms += settings.veto_period_ms(world.state)
    return PAUL.id, completing()


CASES: dict[str, list[Case]] = {
    "recovery.propose": [
        ("by a guardian", _two_guardians(proposing, PAUL)),
        ("by a stranger", by(PAUL, proposing)),
        (
            "in place of one that others approved",
            _two_guardians(
                lambda world: proposing(world, fresh=KEY), PAUL, (PAUL, proposing), (DAN, approving())
            ),
        ),
    ],
    "recovery.approve": [
        ("by the second guardian", _two_guardians(approving(), DAN, (PAUL, proposing))),
        ("by a second institution", by(SOUTH, approving(), (NORTH, proposing))),
        ("by the same", _two_guardians(approving(), PAUL, (PAUL, proposing))),
    ],
    "recovery.veto": [
        ("by the patient", _two_guardians(vetoing(), PETRA, (PAUL, proposing))),
        ("of nothing", by(PETRA, vetoing())),
    ],
    "recovery.cancel": [
        ("by the proposer", by(NORTH, cancelling(), (NORTH, proposing))),
        ("by another institution", by(SOUTH, cancelling(), (NORTH, proposing))),
    ],
    "recovery.recommit": [
        ("by the patient", by(PETRA, version_2.Recommit(care.hidden_anew(PETRA)))),
        ("of too few compartments", by(PETRA, version_2.Recommit(care.hidden_anew(PETRA)[1:]))),
    ],
    "recovery.complete": [
        ("after the waiting time", _ready),
        ("too early", _two_guardians(completing(), PAUL, (PAUL, proposing), (DAN, approving()))),
    ],
}
