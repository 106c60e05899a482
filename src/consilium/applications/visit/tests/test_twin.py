"""Whoever comes when and says what: the ledger and a few lines that know nothing of it agree on who has the money."""

from __future__ import annotations

from copy import copy, deepcopy
from itertools import product
from typing import Final

import pytest

from consilium.applications.accounts import contract as money
from consilium.applications.accounts.tests import cases as bank
from consilium.applications.visit import contract
from consilium.applications.visit.contract import MINUTE_MS, Settle
from consilium.applications.visit.tests import cases
from consilium.applications.visit.tests.cases import BEGINS_MS, VISIT, joining
from consilium.applications.visit.tests.outcomes_fixtures import FEE, PLEDGED_UNTIL_MS, free, pledging
from consilium.testkit.contracts import DAY_MS, NORTH, SOUTH, ContractHarness

pytestmark = pytest.mark.integration

NEVER: Final = None
COMES: Final = (NEVER, -16, -5, 12, 25)
"""So many minutes after the start. The visit lasts thirty."""
SAYS: Final = ("nothing", "it took place", "missed")
ANSWERS: Final = ("nothing", "yes", "no", "no, then yes")


def owed(patient: int | None, clinician: int | None, says: str, answer: str) -> bool:
    """By the table of the page, and by nothing else."""
    came = patient is not None and patient >= -15
    waited = clinician is not None and clinician >= -15
    if says == "missed":
        return not came and waited and max(clinician or 0, 0) + 10 <= 30
    return says == "it took place" and came and waited and answer != "no"


def booked() -> ContractHarness:
    made = ContractHarness().populate()
    for who, body in (*bank.READY, bank.GIVEN, *cases.READY):
        made.ok(who, body(made) if callable(body) else body)
    made.ok(SOUTH, cases.offering(made, currency=bank.USD, fee=FEE))
    made.ok(SOUTH, pledging(made), cases.booking(made))
    return made


@pytest.mark.parametrize("patient", COMES)
@pytest.mark.parametrize("clinician", COMES)
def test_the_contract_matches_the_fee_table_for_every_outcome(
    patient: int | None, clinician: int | None
) -> None:
    joined = booked()
    arrivals = (("patient", patient), ("clinician", clinician))
    for side, minutes in sorted((pair for pair in arrivals if pair[1] is not None), key=lambda pair: pair[1]):
        joined.time_ms = BEGINS_MS + minutes * MINUTE_MS
        joined.leaf(NORTH, joining(joined, side))  # type: ignore[arg-type]
    for says, answer in product(SAYS, ANSWERS):
        world = copy(joined)
        world.state, world.events = deepcopy(joined.state), [*joined.events]
        world.time_ms = BEGINS_MS + 40 * MINUTE_MS
        if says != "nothing":
            world.leaf(SOUTH, cases.ending(world, missed=says == "missed"))
        if answer.startswith("no,") or answer == "no":
            world.leaf(NORTH, cases.objecting(world))
        if answer.endswith("yes"):
            world.leaf(NORTH, cases.confirming(world))
        world.time_ms += DAY_MS
        world.leaf(SOUTH, Settle(VISIT))
        is_owed = world.leaf(SOUTH, money.Collect(bank.giving().hold, VISIT)).code == "ok"
        assert is_owed is owed(patient, clinician, says, answer), (says, answer)
        world.time_ms = PLEDGED_UNTIL_MS
        assert free(world) == (15_00 if is_owed else 40_00)  # nothing hangs
        kept = contract.KEPT.stands(world.state, world.time_ms, SOUTH.id, VISIT)
        assert kept is (is_owed and says != "missed")
