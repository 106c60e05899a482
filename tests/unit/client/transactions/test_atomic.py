"""Acts of several kinds go as one transaction, or not at all."""

from __future__ import annotations

import asyncio
from contextlib import suppress

import pytest

from consilium.client.operations.records import records
from consilium.client.session import RefusedByLedger
from consilium.client.transactions.atomic import as_one
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network


def enrolling(name: str, kept: list[bytes]):
    """An act that somebody wrote for a session of its own."""

    async def keep(signed) -> None:
        kept.append(signed.id)

    async def act(session):
        newcomer = records.enrolment(session, "practitioner", Wallet.create(name, "practitioner"))
        return await session.submit([newcomer], keep=keep)

    return act


async def refusing(session) -> None:
    raise Refused("cli.bad_value", "not today")


async def silent(session) -> int:
    return await session.tip_ms()


async def test_functions_share_one_transaction_and_each_gets_its_own_results() -> None:
    async with network() as care:
        kept: list[bytes] = []
        one, time_ms, two = await as_one(care.north, enrolling("ada", kept), silent, enrolling("bob", kept))
        assert time_ms
        assert [one.id, two.id] == kept
        assert one.id == two.id
        assert (len(one.leaf.results), len(two.leaf.results)) == (1, 1)


async def test_operations_keep_argument_order_even_if_the_first_function_is_slow() -> None:
    async with network() as care:
        ada, bob = Wallet.create("ada", "practitioner"), Wallet.create("bob", "practitioner")
        is_waiting = asyncio.Event()

        async def slow(session) -> None:
            await is_waiting.wait()
            await session.submit([records.enrolment(session, "practitioner", ada)])

        async def fast(session) -> None:
            is_waiting.set()
            await session.submit([records.enrolment(session, "practitioner", bob)], keep=keep)

        sent: list[bytes] = []

        async def keep(signed) -> None:
            sent.extend(one.body for one in signed.value.operations)

        await as_one(care.north, slow, fast)
        assert [wallet.signing.public in body for wallet, body in zip((ada, bob), sent, strict=True)] == [
            True
        ] * 2


@pytest.mark.parametrize("refuses_first", [True, False])
async def test_nothing_is_sent_if_one_function_fails(refuses_first: bool) -> None:
    async with network() as care:
        kept: list[bytes] = []
        acts = [refusing, enrolling("ada", kept)]
        with pytest.raises(Refused, match="not today"):
            await as_one(care.north, *(acts if refuses_first else reversed(acts)))
        assert not kept


async def test_all_functions_fail_if_the_ledger_rejects_one_operation() -> None:
    async with network() as care:
        known = records.enrolment(care.north, "practitioner", Wallet.create("ada", "practitioner"))
        other = records.enrolment(care.north, "practitioner", Wallet.create("bob", "practitioner"))
        await care.north.submit([known])
        with pytest.raises(RefusedByLedger):
            await as_one(care.north, lambda part: part.submit([other]), lambda part: part.submit([known]))
        assert (await care.north.submit([other])).leaf.results


async def test_a_retry_after_a_rejection_is_not_submitted_separately() -> None:
    async with network() as care:
        known = records.enrolment(care.north, "practitioner", Wallet.create("ada", "practitioner"))
        await care.north.submit([known])
        bob = Wallet.create("bob", "practitioner")

        async def stubborn(session):
            for _ in range(2):
                with suppress(RefusedByLedger):
                    await session.submit([records.enrolment(session, "practitioner", bob)])

        with pytest.raises(RefusedByLedger):
            await as_one(care.north, stubborn, lambda part: part.submit([known]))
        with pytest.raises(Refused, match=r"identity\.unknown"):
            await care.north.identity_of(bob.identity)


async def test_later_submissions_are_separate_transactions() -> None:
    async with network() as care:

        async def twice(session):
            return [await enrolling(name, [])(session) for name in ("ada", "bob")]

        (first, second), other = await as_one(care.north, twice, enrolling("eve", []))
        assert first.id == other.id != second.id


async def test_a_timeout_cancels_the_pending_functions() -> None:
    async with network() as care:

        async def endless(session) -> None:
            await asyncio.Event().wait()

        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await as_one(care.north, endless, enrolling("ada", []))
