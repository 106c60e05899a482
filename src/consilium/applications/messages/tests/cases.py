"""The application has no operations, so it has no golden cases and leaves nothing in the state."""

from __future__ import annotations

from consilium.testkit.contracts import ContractHarness
from tests.unit.contracts.golden_care_cases import Case

CASES: dict[str, list[Case]] = {}


def live(world: ContractHarness) -> None:
    """Create no entity."""
