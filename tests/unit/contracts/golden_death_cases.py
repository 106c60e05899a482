"""The golden cases of the `death` contract."""

from __future__ import annotations

from consilium.contracts.access import death
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PAUL, PETRA, SOUTH, WEST
from tests.unit.contracts import care
from tests.unit.contracts.golden_care_cases import by

ATTEST = death.AttestDeath(PETRA.id)
VETO = death.VetoDeath(PETRA.id)
REVERSE = death.ReverseDeath(PETRA.id)
NAME = death.NameExecutor(PAUL.id, [w.compartment_of(PETRA)], 365)
REMOVE = death.RemoveExecutor(PETRA.id)
_BOTH = ((NORTH, ATTEST), (SOUTH, ATTEST))

CASES = {
    "death.attest": [
        ("the first institution", by(NORTH, ATTEST)),
        ("the second institution", by(SOUTH, ATTEST, (NORTH, ATTEST))),
        ("the same institution again", by(NORTH, ATTEST, (NORTH, ATTEST))),
        ("a practitioner", by(DORA, ATTEST)),
    ],
    "death.veto": [
        ("the patient", by(PETRA, VETO, *_BOTH)),
        ("a guardian", by(PAUL, VETO, (PETRA, care.appointing(PAUL)), *_BOTH)),
        ("a stranger", by(PAUL, VETO, *_BOTH)),
        ("without an attestation", by(PETRA, VETO)),
    ],
    "death.reverse": [
        ("an attester", by(NORTH, REVERSE, *_BOTH)),
        ("another institution", by(WEST, REVERSE, *_BOTH)),
        ("that institution again", by(WEST, REVERSE, *_BOTH, (WEST, REVERSE))),
    ],
    "death.name_executor": [
        ("another account holder", by(PETRA, NAME)),
        ("a practitioner", by(PETRA, death.NameExecutor(DORA.id, None, 1))),
        ("after an attestation", by(PETRA, NAME, (NORTH, ATTEST))),
    ],
    "death.remove_executor": [
        ("the patient", by(PETRA, REMOVE, (PETRA, NAME))),
        ("the executor", by(PAUL, REMOVE, (PETRA, NAME))),
        ("without an executor", by(PETRA, REMOVE)),
    ],
}
