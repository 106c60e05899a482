"""What another member can infer from the chain about the holder of a reward voucher."""

from __future__ import annotations

from consilium.applications.accounts.model import voucher
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.tests.fund import fund
from consilium.client import events_of
from consilium.ledger import codec
from tests.chain_observer import mentioning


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
