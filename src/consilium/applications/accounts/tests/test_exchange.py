"""An exchange hands out each stocked voucher once, and only against payment."""

import asyncio

import pytest

from consilium.appkit import LazyStore
from consilium.applications.accounts import client, contract
from consilium.applications.accounts.cli.context import SCHEMA_MODULE
from consilium.applications.accounts.database import stock
from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.accounts.tests.bank import bank
from consilium.applications.accounts.workflows.exchange import add_stock, exchange
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.api import Refused
from consilium.testkit.memory.network import code_of, later
from tests.support.databases import leaked


@pytest.fixture
def store(database):
    return LazyStore(database, SCHEMA_MODULE)


@pytest.fixture
async def here(store):
    async with bank() as made:
        await add_stock(
            made.north, store, made.usd.id, [10_00, 5_00, 5_00, 1_00], later(made.care, 9 * DAY_MS)
        )
        yield made


async def earned(here, units, days=1):
    (one,), _ = await client.give(here.south, here.usd.id, [units], later(here.care, days * DAY_MS))
    return one


async def test_a_repeated_voucher_exchange_pays_once_and_leaves_the_remainder_on_the_old_voucher(
    here, store, database
):
    old, before = await earned(here, 16_33), await here.has(here.north)
    here.care.rpc.fail["submit"] = [Refused("rpc.timeout")]
    assert await code_of(exchange(here.north, store, old)) == "rpc.timeout"
    first, concurrent = await asyncio.gather(*(exchange(here.north, store, old) for _ in range(2)))
    assert set(first) == set(concurrent) == set(await exchange(here.north, store, old))
    assert sorted(one.amount for one in first) == [1_00, 5_00, 10_00]
    assert await here.has(here.north) == before + 16_00
    assert (await here.north.state(contract.HOLDS, old.hold)).amount == 33
    assert leaked(database, SCHEMA, old.hold, *(one.secret for one in first)) == []

    (other,) = await exchange(here.north, store, await earned(here, 5_00))
    assert other.secret not in {one.secret for one in first}
    await client.take(here.west, Voucher(other.secret))


@pytest.mark.parametrize(
    ("units", "days"), [(50, 1), (30_00, 1), (5_00, 10)], ids=["small", "large", "lasting"]
)
async def test_a_voucher_keeps_its_value_if_no_suitable_replacement_vouchers_are_in_stock(
    here, store, units, days
):
    old = await earned(here, units, days)
    assert await code_of(exchange(here.north, store, old)) == "accounts.no_stock"
    assert (await here.north.state(contract.HOLDS, old.hold)).amount == units
    assert len(await store.run(stock.available)) == 4


async def test_a_voucher_spent_during_an_interrupted_exchange_gets_no_replacement(here, store):
    old = await earned(here, 5_00)
    here.care.rpc.fail["submit"] = [Refused("rpc.timeout")]
    assert await code_of(exchange(here.north, store, old)) == "rpc.timeout"
    await client.take(
        here.north, old
    )  # An ordinary purchase at the same institution does not pay for the exchange.
    assert await code_of(exchange(here.north, store, old)) == "accounts.unknown_hold"
    assert len(await store.run(stock.available)) == 4


async def test_vouchers_from_a_batch_that_the_ledger_refused_are_never_exchanged(here, store):
    too_much = add_stock(here.north, store, here.usd.id, [40_00] * 30, later(here.care, 9 * DAY_MS))
    assert await code_of(too_much) == "accounts.not_enough"
    assert await code_of(exchange(here.north, store, await earned(here, 40_00))) == "accounts.no_stock"
