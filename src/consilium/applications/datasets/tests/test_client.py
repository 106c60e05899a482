"""Data are offered, ordered, delivered and paid, with whom they are of asked each time."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.model import voucher
from consilium.applications.datasets import client, contract
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.tests.market import ASKED, OFFERED, PURSE, market
from consilium.client.operations.consent import consent
from consilium.client.operations.network import governance
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.kernel.earning import programme_of
from consilium.ledger.errors import Refused
from consilium.testkit.cases import admit
from consilium.testkit.memory.network import code_of

PRICE, SHARE = 1_000_00, 200_00
MINE = documents.offer_of({"title": "Mine", "codes": ["NRES"]})


async def test_a_sale_pays_the_hospital_and_each_patient() -> None:
    async with market(people=4) as there:
        hospital, university = there.hospital, there.university
        offered = await there.offer()
        placed = await there.order(offered)
        assert (placed.order.state, await there.has(university)) == ("open", PURSE - PRICE)
        assert (await there.order(offered)).id != placed.id  # another word is another order

        parcel = await client.deliver(hospital, placed.id, there.rows())
        assert (parcel.people, parcel.left_out) == (4, {})
        table = await client.accept(university, placed.id, parcel.sealed)
        assert table.decode().splitlines()[0] == "person,diagnosis,age"
        assert all(one.identity.hex() not in table.decode() for one in there.people)

        kept: list[str] = []
        earned = await client.earn(hospital, placed.id, keep=kept.extend)
        assert (earned.own, earned.each, len(earned.vouchers)) == (PRICE - SHARE, SHARE // 4, 4)
        assert kept == list(earned.vouchers)
        assert await there.has(hospital) == PRICE - SHARE
        await accounts.take(there.care.west, voucher.read(earned.vouchers[0]))
        assert await there.has(programme_of(hospital.identity, client.PROGRAMME)) == 0

        await client.rate(university, offered.id, 4)
        (known,) = await queries.offers(university)
        assert (known.offered.ratings, known.offered.stars, known.leaflet.fields) == (
            1,
            4,
            ("diagnosis", "age"),
        )
        with pytest.raises(Refused, match="bought"):
            await client.offer(university, MINE, await there.in_days(9), content=table)


async def test_a_patient_who_withdraws_consent_is_excluded_from_the_next_delivery() -> None:
    async with market(people=4) as there:
        placed = await there.order(await there.offer())
        await there.withdraw(there.people[2])
        with pytest.raises(Refused, match=there.people[2].identity.hex()):
            await client.deliver(there.hospital, placed.id, there.rows())
        parcel = await client.deliver(there.hospital, placed.id, there.rows(), leave_out=True)
        assert (parcel.people, dict(parcel.left_out)) == (3, {there.people[2].identity: "no-basis"})


async def test_a_delivery_rejects_conditional_consent_and_too_few_patients() -> None:
    async with market(people=2) as there:
        choosy = await there.person(consents=False)
        some = Provision(0, "permit", [there.hospital.identity], ["HRESCH"], None, 0, consent.FOREVER, True)
        await consent.grant_provisions(
            choosy, [some], conditions=[Condition(0, resource_types=["Observation"])]
        )
        await there.care.tick()
        placed = await there.order(await there.offer())
        with pytest.raises(Refused, match=rf"{choosy.identity.hex()} \(conditional\)"):
            await client.deliver(there.hospital, placed.id, there.rows())
        kept: list[bytes] = []
        delivering = client.deliver(there.hospital, placed.id, there.rows(), leave_out=True, keep=kept.append)
        assert (await code_of(delivering), kept) == ("datasets.too_few", [])


async def test_a_patient_organisation_without_network_roles_can_sell_consenting_members_data() -> None:
    async with market(people=4) as there:
        care, university = there.care, there.university
        founders = (care.north, care.south, care.west)
        network: Any = SimpleNamespace(
            clients=founders,
            session=lambda place, wallet=None: care.session(wallet or founders[place].wallet),
        )
        group = await admit(network, Wallet.create("Melanoma Patients", "institution"), roles=())
        for member in there.people[1:]:
            await consent.grant(member, group.identity, ["HRESCH"], not_after_ms=consent.FOREVER)
        await care.tick()
        offered = await client.offer(group, documents.offer_of(OFFERED), await there.in_days(90))
        word = await client.vouch(group, offered.id, university.identity, [], await there.in_days(60))
        placed = await client.order(university, offered.id, documents.request_of(ASKED).asked, word)
        parcel = await client.deliver(group, placed.id, there.rows(), leave_out=True)
        assert list(parcel.left_out) == [there.people[0].identity]  # who permitted the hospital alone
        await client.accept(university, placed.id, parcel.sealed)
        earned = await client.earn(group, placed.id)
        assert (await there.has(group), len(earned.vouchers)) == (PRICE - SHARE, 3)


async def test_opt_out_sales_need_a_governance_vote_and_exclude_patients_who_revoked_consent() -> None:
    async with market() as there:
        for _ in range(4):
            await there.person(consents=False)
        offered = await there.offer(patients="objection")
        placed = await there.order(offered)
        assert await code_of(client.deliver(there.hospital, placed.id, there.rows())) == "datasets.withdrawn"
        await governance.propose_research(there.care.north, opt_out=True)
        revoking = await there.person(consents=False)
        given, _ = await consent.grant(
            revoking, there.hospital.identity, ["HRESCH"], not_after_ms=consent.FOREVER
        )
        await consent.revoke(revoking, given)
        objecting = there.people[0]
        await consent.grant(
            objecting, there.hospital.identity, ["HRESCH"], not_after_ms=consent.FOREVER, effect="deny"
        )
        await there.care.tick()
        parcel = await client.deliver(there.hospital, placed.id, there.rows(), leave_out=True)
        assert dict(parcel.left_out) == {objecting.identity: "denied", revoking.identity: "revoked"}


async def test_an_order_in_manual_review_blocks_delivery_and_a_rejection_refunds_it() -> None:
    async with market(people=1) as there:
        offered = await there.offer()
        placed = await there.order(offered, topics=["children"])
        assert placed.order.state == "asked"
        assert (
            await code_of(client.deliver(there.hospital, placed.id, there.rows())) == "datasets.not_possible"
        )
        await client.decide(there.hospital, placed.id, False)
        assert await there.has(there.university) == PURSE
        second = await there.order(offered, topics=["children"])
        await client.decide(there.hospital, second.id, True)
        assert (await queries.order(there.university, second.id)).state == "open"


async def test_a_denied_order_costs_nothing_and_reports_the_duo_code() -> None:
    async with market() as there:
        offered = await there.offer()
        with pytest.raises(Refused, match="HMB") as refused:
            await there.order(offered, purpose="ancestry")
        assert refused.value.code == "datasets.forbidden"
        assert await code_of(there.order(offered, days=0)) == "datasets.word_over"
        assert await there.has(there.university) == PURSE


@pytest.mark.integration
async def test_the_buyer_can_claim_a_refund_after_the_delivery_deadline() -> None:
    async with market() as there:
        placed = await there.order(await there.offer(deliver_within_days=1))
        assert await code_of(client.take_back(there.university, placed.id)) == "accounts.hold_stands"
        await there.care.pass_time(DAY_MS + 60_000)
        assert await client.take_back(there.university, placed.id) == PRICE
        assert await there.has(there.university) == PURSE


async def test_only_the_file_with_the_recorded_digest_is_accepted() -> None:
    async with market(people=3) as there:
        placed = await there.order(await there.offer())
        await client.deliver(there.hospital, placed.id, there.rows())
        other = delivery.encrypt_table(b"person,diagnosis,age\n", there.university.wallet.encryption.public)
        assert await code_of(client.accept(there.university, placed.id, other)) == "datasets.other_content"
        assert await code_of(client.accept(there.university, placed.id, other[:-1])) == "datasets.not_seen"
        await client.dispute(there.university, placed.id)
        assert await code_of(client.earn(there.hospital, placed.id)) == contract.NOT_POSSIBLE.code
        parcel = await client.deliver(there.hospital, placed.id, there.rows())
        await client.accept(there.university, placed.id, parcel.sealed)


@pytest.mark.parametrize(
    ("change", "told"), [({"genome": "ACGT"}, "genome was not offered"), ({}, "age is missing")]
)
async def test_a_delivery_must_have_exactly_the_offered_fields(change: dict[str, str], told: str) -> None:
    async with market(people=3) as there:
        placed = await there.order(await there.offer())
        rows = [delivery.Row(one.patient, {"diagnosis": "C43", **change}) for one in there.rows()]
        with pytest.raises(Refused, match=told):
            await client.deliver(there.hospital, placed.id, rows)


async def test_an_offer_that_would_outlast_the_patients_programme_names_the_limit() -> None:
    async with market() as parties:
        description = documents.offer_of(OFFERED)
        with pytest.raises(Refused, match=r"datasets\.bad_offer.*at most 2928 days"):
            await client.offer(parties.hospital, description, await parties.in_days(2_929))
        await client.offer(parties.hospital, description, await parties.in_days(2_928))
