"""What another member can infer from the chain about the holder of a voucher."""

from __future__ import annotations

from consilium.applications.accounts import client
from consilium.applications.accounts.contract import HOLDS
from consilium.applications.accounts.tests.bank import bank
from consilium.testkit.memory.network import later
from tests.support.chain_observer import mentioning


async def test_equal_vouchers_are_interchangeable_but_spending_one_in_parts_links_the_visits():
    async with bank() as here:
        care, issued_after = here.care, here.care.node.height
        vouchers, _ = await client.give(here.north, here.usd.id, [10_00] * 3, later(care))
        held = [await here.west.state(HOLDS, one.hold) for one in vouchers]
        assert len({(one.amount, one.source, one.until_ms, one.to) for one in held}) == 1
        (issuing,) = mentioning(care, vouchers[0].hold, issued_after)
        by_position = sorted(vouchers, key=lambda one: issuing.index(one.hold))
        assert by_position == sorted(vouchers, key=lambda one: one.hold)
        assert not any(mentioning(care, one.secret) for one in vouchers)

        spent_after = care.node.height
        await client.take(here.south, vouchers[0], 4_00)
        await client.take(here.west, vouchers[0], 6_00)
        first, second = mentioning(care, vouchers[0].hold, spent_after)
        assert (here.south.identity in first, here.west.identity in second) == (True, True)
        assert not mentioning(care, vouchers[1].hold, spent_after)
