"""The golden cases of the timestamps contract."""

from __future__ import annotations

from consilium.applications.timestamps.contract import Create
from consilium.ledger.merkle import EMPTY_ROOT
from consilium.testkit.contracts import NORTH, PETRA, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Case, by

BATCH = Create(some("root", 32))

CASES: dict[str, list[Case]] = {
    "timestamps.create": [
        ("by an institution", by(NORTH, BATCH)),
        ("by a patient", by(PETRA, BATCH)),
        ("a root that is already anchored", by(NORTH, BATCH, (NORTH, BATCH))),
        ("a batch without files", by(NORTH, Create(EMPTY_ROOT))),
    ],
}


def live(world: ContractHarness) -> None:
    """Create no entity, because the contract has no state."""
