"""What another member can infer from the chain about the holder of a reward voucher."""

from __future__ import annotations

import msgspec

from consilium.appkit import LazyStore
from consilium.applications.accounts.cli.context import SCHEMA_MODULE
from consilium.applications.accounts.contract import HOLDS
from consilium.applications.accounts.model import voucher
from consilium.applications.accounts.workflows.exchange import add_stock, exchange
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.tests.fund import fund
from consilium.client import events_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.testkit.memory.network import later
from tests.support.chain_observer import mentioning


async def test_a_voucher_reveals_its_programme_and_the_pseudonyms_other_rewards_but_no_secret():
    async with fund() as here:
        ada, ben = await here.admitted(), await here.admitted()
        rewards = [await client.earn(here.at_home(), one, await here.came()) for one in (ada, ben, ada)]
        first, _, third = vouchers = [voucher.read(one.code) for one in rewards]
        await here.care.catch_up()

        events = [
            item.event async for item in events_of(here.care.rpc, (contract.PAID.name,), here.programme)
        ]
        paid = [(one.subjects[0], codec.decode(one.data, contract.Earned, len(one.data))) for one in events]
        ((pseudonym, seen),) = [one for one in paid if one[1].voucher == first.hold]
        assert (pseudonym, seen.fact) == (ada.id, contract.KEPT.name)
        assert [one.voucher for who, one in paid if who == pseudonym] == [first.hold, third.hold]
        assert not any(mentioning(here.care, one.secret) for one in (ada, ben, *vouchers))


async def test_an_exchanged_voucher_reveals_neither_programme_nor_member(database):
    async with fund() as here:
        care, store = here.care, LazyStore(database, SCHEMA_MODULE)
        await add_stock(care.south, store, here.usd, [5_00] * 4, later(care, 60 * DAY_MS))
        ada, ben = await here.admitted(), await here.admitted()
        old = [
            voucher.read((await client.earn(here.at_home(), one, await here.came())).code)
            for one in (ada, ben)
        ]
        new = [voucher.Voucher(item.secret) for one in old for item in await exchange(care.south, store, one)]
        await care.catch_up()

        # The only transaction that names either voucher was sent before the rewards existed.
        (issuing,) = {raw for one in new for raw in mentioning(care, one.hold)}
        assert not any(one in issuing for one in (here.programme, ada.id, ben.id, *(one.hold for one in old)))
        first, second = [await care.west.state(HOLDS, one.hold) for one in new]
        assert msgspec.structs.replace(first, key=second.key) == second
        assert first.source == care.south.identity
