"""What another member can infer from the chain about a sale, if it knows the patients' accounts or sees a voucher."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from consilium.applications.accounts.contract import HOLDS
from consilium.applications.accounts.model import voucher
from consilium.applications.datasets import client
from consilium.applications.datasets.tests.market import market
from consilium.client.operations.charts import research
from consilium.client.operations.network.history import accesses_of
from consilium.testkit.memory.network import code_of
from tests.chain_observer import mentioning


async def test_no_act_of_a_sale_names_a_person(monkeypatch: pytest.MonkeyPatch) -> None:
    async with market(people=4) as there:
        said: list[bytes] = []
        submit = there.care.rpc.submit

        async def hear(transactions: Sequence[bytes]) -> object:
            said.extend(transactions)
            return await submit(transactions)

        monkeypatch.setattr(there.care.rpc, "submit", hear)
        placed = await there.order(await there.offer())
        parcel = await client.deliver(there.hospital, placed.id, there.rows())
        table = await client.accept(there.university, placed.id, parcel.sealed)
        earned = await client.earn(there.hospital, placed.id)

        chain = b"".join(said)
        assert all(act in chain for act in (b"datasets.deliver", b"accounts.hold", b"access.request"))
        names = [line.partition(",")[0] for line in table.decode().splitlines()[1:]]
        persons = [one.identity for one in there.people]
        assert not [one for one in (*persons, *map(bytes.fromhex, names)) if one in chain]
        assert not [one for one in (*names, *earned.vouchers) if one.encode() in chain]
        for (
            person
        ) in persons:  # But anyone can read in the access log that the hospital asked about each of them.
            (line,) = await accesses_of(there.hospital.rpc, person)
            assert (line.purpose, line.allow) == (research.RESEARCH, True)


async def sold(there, people, disease, **terms):
    placed = await there.order(await there.offer(smallest=2, **terms), disease=disease)
    parcel = await client.deliver(there.hospital, placed.id, there.rows(people))
    await client.accept(there.university, placed.id, parcel.sealed)
    return placed.id


async def traced(there, code, orders):
    """Return what a pharmacy finds for a voucher: its amount, source, expiry and the orders that funded it."""
    hold = voucher.read(code).hold
    held = await there.care.west.state(HOLDS, hold)
    (issuing,) = mentioning(there.care, hold)
    return held.amount, held.source, held.until_ms, tuple(one for one in orders if one in issuing)


async def test_a_pooled_voucher_does_not_identify_its_order_but_a_single_one_does() -> None:
    async with market(people=5) as there:
        melanoma = await sold(there, there.people[:2], "MONDO:0005105")
        asthma = await sold(there, there.people[2:], "MONDO:0004979", price="500 USD")
        alone = await sold(there, there.people[:2], "MONDO:0005109")
        orders = (melanoma, asthma, alone)

        pooled = await client.earn(there.hospital, melanoma, pooled_with=[asthma, melanoma])
        assert (pooled.own, pooled.each, len(pooled.vouchers)) == (1_200_00, 60_00, 5)
        assert await there.has(there.hospital) == 1_200_00
        (all_alike,) = {await traced(there, code, orders) for code in pooled.vouchers}
        assert all_alike[-1] == (melanoma, asthma)

        assert (
            await code_of(client.earn(there.hospital, alone, pooled_with=[asthma])) == "datasets.not_possible"
        )
        unshared = await sold(there, there.people[:2], "MONDO:0005109", patients_share_percent=0)
        assert (
            await code_of(client.earn(there.hospital, alone, pooled_with=[unshared])) == "datasets.bad_pool"
        )
        single = await client.earn(there.hospital, alone)
        assert (await traced(there, single.vouchers[0], orders))[-1] == (alone,)


@pytest.mark.integration
async def test_the_largest_pool_fits_into_one_transaction() -> None:
    async with market(people=13) as there:
        orders = [
            await sold(there, there.people, "MONDO:0005105", price="100 USD")
            for _ in range(client.POOLED_MAX)
        ]
        too_many = client.earn(there.hospital, bytes(16), pooled_with=orders)
        assert await code_of(too_many) == "datasets.bad_pool"
        earned = await client.earn(there.hospital, orders[0], pooled_with=orders)
        assert len(set(earned.vouchers)) == 13 * client.POOLED_MAX > client.VOUCHERS_MAX
