"""Fixtures and sample data that `test_intake.py` shares with other test modules."""

from __future__ import annotations

from consilium.applications.claims.tests import town as towns
from consilium.applications.claims.tests.x12_messages import Billed, Person

ADA = Person("M-100", "Ada")
VISIT = Billed("C-1", ADA, day=towns.TODAY)


async def everyone(patients):
    return set(patients)
