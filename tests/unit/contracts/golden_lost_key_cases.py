"""The golden cases of the `lost_keys` contract."""

from __future__ import annotations

from msgspec.structs import astuple

from consilium.contracts.access import death, lost_keys
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.golden_care_cases import by

CONSENT = w.some("consent/c")
_GRANTS = (
    (PETRA, w.granting("c", SOUTH)),
    (PETRA, care.appointing(PAUL)),
    (PETRA, death.NameExecutor(PAUL.id, None, 30)),
)


def replacing(world: ContractHarness, patient: w.Actor = PETRA, fresh: w.Actor = care.FRESH):
    return lost_keys.ReplaceLostKeys(*astuple(care.taking_over(world, patient=patient, fresh=fresh)))


def _reviewing(kind: lost_keys.GrantKind, grant: bytes, *, is_confirmed: bool):
    return by(PETRA, lost_keys.ReviewGrant(kind, grant, is_confirmed), *_GRANTS, (PETRA, replacing))


CASES = {
    "lost_keys.replace": [
        ("the patient", by(PETRA, replacing, *_GRANTS)),
        ("a guardian", by(PAUL, replacing, *_GRANTS)),
        ("the managing organisation", by(NORTH, replacing)),
    ],
    "lost_keys.review": [
        ("a confirmed consent", _reviewing("consent", CONSENT, is_confirmed=True)),
        ("a discarded consent", _reviewing("consent", CONSENT, is_confirmed=False)),
        ("a confirmed guardian", _reviewing("representative", PAUL.id, is_confirmed=True)),
        ("a confirmed executor", _reviewing("executor", PAUL.id, is_confirmed=True)),
        ("a consent in force", by(PETRA, lost_keys.ReviewGrant("consent", CONSENT, True), *_GRANTS)),
    ],
}
