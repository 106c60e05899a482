"""Concurrent deposits share calls, and each still gets its own result."""

import asyncio

from consilium.client.custody.deposit_batches import Deposit, deposit_together
from consilium.ledger.errors import Refused


class Custodian:
    def __init__(self, errors):
        self.errors, self.calls, self.stored = errors, 0, []

    async def deposit_share(self, *parcels):
        self.calls += 1
        for parcel in self.errors.keys() & {*parcels}:
            raise Refused(self.errors[parcel])
        self.stored += parcels

    async def wait(self, transaction, timeout_s, certified):
        self.errors.pop(transaction, None)


async def codes(custodian, count, after=lambda parcel: None):
    parcels = [bytes([number]) for number in range(count)]
    deposits = [deposit_together(custodian, b"i", Deposit(custodian, [one], after(one))) for one in parcels]
    return [one and one.code for one in await asyncio.gather(*deposits, return_exceptions=True)]


async def test_ten_key_share_deposits_are_batched_into_two_calls():
    custodian = Custodian({})
    assert await codes(custodian, 10) == [None] * 10
    assert (custodian.calls, len(custodian.stored)) == (2, 10)


async def test_a_bad_share_fails_only_its_own_deposit():
    custodian = Custodian({b"\x02": "sealing.wrong_key"})
    assert await codes(custodian, 5) == [None, None, "sealing.wrong_key", None, None]
    assert custodian.stored == [b"\x00", b"\x01", b"\x03", b"\x04"]


async def test_a_deposit_waits_until_the_custodian_has_certified_its_transaction():
    custodian = Custodian({b"\x03": "custodian.not_ours"})
    assert await codes(custodian, 5, after=lambda parcel: parcel) == [None] * 5
    assert len(custodian.stored) == 5


async def test_an_unreachable_custodian_is_called_once():
    custodian = Custodian({b"\x00": "rpc.unreachable"})
    assert (await codes(custodian, 5), custodian.calls) == (["rpc.unreachable"] * 5, 1)
