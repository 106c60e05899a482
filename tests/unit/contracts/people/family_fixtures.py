"""A ledger with a child and her two guardians, and the operations of a guardian's erasure."""

from __future__ import annotations

from consilium.contracts.erasure.erasure_types import CarryOutErasure, ContestErasure
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, PETRA, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.access.death_fixtures import GENERAL, SISTER
from tests.unit.contracts.golden_erasure_cases import RECORD, erasing, erasure
from tests.unit.contracts.people.representation_fixtures import activate

MOTHER = w.actor("mother")
ERASE_RECORD, ERASE_CATEGORY = erasing(records=[RECORD.record]), erasing(compartment=GENERAL, epoch=0)
CONTEST, CARRY_OUT = ContestErasure(erasure()), CarryOutErasure(erasure())


def family(version: int = 7) -> ContractHarness:
    """Return a ledger on which Paul and the mother are Petra's guardians, and North has written a record."""
    world = activate(ContractHarness().populate(), version)
    for person in (MOTHER, SISTER):
        world.ok(NORTH, world.enrolment(person, NORTH, "patient"))
    world.ok(PETRA, care.appointing(PAUL), care.appointing(MOTHER, changes=1))
    world.ok(NORTH, RECORD)
    return world
