"""Fixtures and sample data that `test_death.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.kernel.classes import HIV
from consilium.testkit import contracts as w
from consilium.testkit.contracts import PETRA, Actor, ContractHarness

GENERAL, SENSITIVE = w.compartment_of(PETRA), w.compartment_of(PETRA, HIV)
SISTER, EXECUTOR, HELPER = w.actor("sister"), w.actor("executor"), w.actor("helper")


def basis(world: ContractHarness, who: Actor, purpose: str = "PATRQT", place: bytes = GENERAL) -> str:
    return world.ask(who, compartments=[place], purpose=purpose).verdicts[0].basis
