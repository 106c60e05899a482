"""What another member can infer from the chain about a sale, if it knows the patients' accounts or sees a voucher."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from consilium.applications.accounts.contract import HOLDS
from consilium.applications.accounts.model import voucher
from consilium.applications.datasets import client
from consilium.applications.datasets.tests.market import market
from consilium.client import Disclosure
from consilium.client.operations.charts import research
from consilium.client.operations.consent import preferences
from consilium.client.operations.network import governance
from consilium.client.operations.network.history import accesses_of
from consilium.contracts.records.records import PATIENTS
from consilium.testkit.memory.network import code_of
from tests.support.chain_observer import mentioning


async def test_no_transaction_of_a_sale_contains_a_patient_id_or_pseudonym(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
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
        assert all(act in chain for act in (b"datasets.deliver", b"accounts.hold"))
        names = [line.partition(",")[0] for line in table.decode().splitlines()[1:]]
        persons = [one.identity for one in there.people]
        assert not [one for one in (*persons, *map(bytes.fromhex, names)) if one in chain]
        assert not [one for one in (*names, *earned.vouchers) if one.encode() in chain]
        for person in there.people:
            await assert_only_the_patient_sees(there, person, placed.id)


async def assert_only_the_patient_sees(there, person, order):
    """Check that the public access log has no entry, and that the disclosure log names the buyer."""
    assert not await accesses_of(there.hospital.rpc, person.identity)
    sale = Disclosure("datasets", order, there.university.identity, research.RESEARCH)
    assert there.care.disclosures.by_patient[person.identity] == [sale]


async def test_an_opt_out_sale_logs_no_denial_and_names_no_compartment() -> None:
    async with market() as there:
        *sold_people, refusing = [await there.person(consents=False) for _ in range(4)]
        await preferences.set_preferences(refusing, opt_out=True)
        await governance.propose_research(there.care.north, opt_out=True)
        placed = await there.order(await there.offer(patients="objection"))
        before = there.care.node.height
        parcel = await client.deliver(there.hospital, placed.id, there.rows(), leave_out=True)

        assert parcel.left_out == {refusing.identity: "opted-out"}
        assert refusing.identity not in there.care.disclosures.by_patient
        for person in sold_people:
            await assert_only_the_patient_sees(there, person, placed.id)
        for person in there.people:
            account = await there.hospital.state(PATIENTS, person.identity)
            assert not any(mentioning(there.care, one, before) for one in account.compartments)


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


async def test_a_voucher_reveals_its_order_only_if_the_order_was_not_pooled_with_others() -> None:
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


@pytest.mark.extended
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
