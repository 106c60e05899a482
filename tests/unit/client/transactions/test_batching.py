"""What is handed in at the same time goes as one transaction; what the ledger refuses of it harms nobody else."""

from __future__ import annotations

import asyncio

import pytest

from consilium.client.operations.records import records
from consilium.client.session import RefusedByLedger
from consilium.client.transactions.batching import Together
from consilium.client.wallet import Wallet
from consilium.testkit.memory.network import network


def together(session) -> Together:
    return Together(session.rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms)


def enrolment(session, name: str):
    return records.enrolment(session, "practitioner", Wallet.create(name, "practitioner"))


async def test_concurrent_submissions_share_a_transaction_and_get_their_own_results() -> None:
    async with network() as care:
        clinic, kept = together(care.north), []

        async def keep(signed):
            kept.append(signed.id)

        one, two, three = (enrolment(clinic, name) for name in ("ada", "bob", "eve"))
        first, second = await asyncio.gather(
            clinic.submit([one, two], keep=keep), clinic.submit([three], keep=keep)
        )
        assert first.id == second.id == kept[0] == kept[1]
        assert (len(first.leaf.results), len(second.leaf.results)) == (2, 1)
        alone = await clinic.submit([enrolment(clinic, "kim")])
        assert alone.id != first.id


async def test_a_rejected_submission_does_not_fail_the_others() -> None:
    async with network() as care:
        clinic = together(care.north)
        known = enrolment(clinic, "ada")
        await clinic.submit([known])
        fine, refused = await asyncio.gather(
            clinic.submit([enrolment(clinic, "bob")]), clinic.submit([known]), return_exceptions=True
        )
        assert len(fine.leaf.results) == 1
        assert isinstance(refused, RefusedByLedger)


async def test_an_oversized_batch_of_duplicate_enrolments_is_rejected_by_the_ledger() -> None:
    async with network() as care:
        clinic = together(care.north)
        one = enrolment(clinic, "ada")
        with pytest.raises(RefusedByLedger):  # the same newcomer again and again, of which one alone is taken
            await asyncio.gather(*(clinic.submit([one] * 100) for _ in range(3)))
