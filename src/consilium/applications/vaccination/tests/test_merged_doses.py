"""A report about a dose that two merged accounts both have goes to the account with the certificate."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from consilium.appkit.people import Person
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.workflows.registry import DoseRegistry

ACCOUNTS = (b"survivor", b"retired")


@pytest.mark.parametrize("certified_account", ACCOUNTS)
async def test_a_report_reaches_the_certified_dose(certified_account):
    async def find(dose, *, by_order):
        return replace(dose, state="certified" if dose.account == certified_account else "awaiting")

    context = SimpleNamespace(person=AsyncMock(return_value=Person(ACCOUNTS, (), ACCOUNTS)))
    registry = SimpleNamespace(context=context, find=find)
    dose = await DoseRegistry.in_stored_account(registry, Dose(b"survivor", None, None))
    assert dose.account == certified_account
