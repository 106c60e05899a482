"""Fixtures and sample data that `test_outside_goods.py` shares with other test modules."""

from __future__ import annotations

from consilium.applications.supply.cli import output
from consilium.applications.supply.formats.codes import scanned
from consilium.applications.supply.tests.market import pack
from consilium.applications.supply.workflows import inventory
from consilium.applications.supply.workflows.verify import verify

SUPPLIER = "9529990"
FOREIGN = [pack(number, f"{SUPPLIER}.044444") for number in range(1, 4)]


async def asked(here, who, code):
    return await verify(here.sessions[who], here.books[who], scanned(code))


async def stock(here, who):
    return output.stock(await inventory.rows(here.books[who])).value
