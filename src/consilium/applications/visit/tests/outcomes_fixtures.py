"""Fixtures and sample data that `test_outcomes.py` shares with other test modules."""

from __future__ import annotations

from typing import Any

from consilium.applications.accounts import contract as money
from consilium.applications.accounts.tests import cases as bank
from consilium.applications.visit import contract
from consilium.applications.visit.tests import cases
from consilium.applications.visit.tests.cases import VISIT
from consilium.client.operations.identity import carried
from consilium.testkit.contracts import SOUTH, ContractHarness

END_MS = cases.until_ms()
FEE = 25_00
PLEDGED_UNTIL_MS = contract.pledged_until_ms(END_MS)


def awaited() -> money.Awaited:
    return money.Awaited(contract.OWED.name, SOUTH.id, VISIT)


def pledging(world: ContractHarness) -> Any:
    """Ada's voucher of 40 dollars waits with 25 of them."""
    held = bank.giving().hold
    bare = money.Pledge(held, SOUTH.id, FEE, awaited(), PLEDGED_UNTIL_MS, carried.UNSIGNED)
    return cases.said(world, bank.VOUCHER, bare)


def free(world: ContractHarness) -> int:
    """What Ada can spend of her voucher, in cents."""
    held = money.HOLDS.get(world.state, bank.giving().hold)
    return 0 if held is None else money.unpledged_amount(held, world.time_ms)
