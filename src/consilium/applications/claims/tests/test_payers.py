"""A payer after the first one pays what that one left, whatever the provider's program says or keeps to itself."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from consilium.applications.claims import client
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.database.store import KnownClaim
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model.nullifiers import mark_of, marked, verify_proofs
from consilium.applications.claims.model.private_data import BillText
from consilium.applications.claims.tests.resources import Json, coded, item, party, raw
from consilium.applications.claims.tests.town import (
    CLINIC,
    OTHER,
    PAT,
    PLAN,
    TODAY,
    Town,
    billed,
    covered,
    day,
    insured,
    town,
    visit,
)
from consilium.applications.claims.workflows.previous_payers import previous_payers
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network

TWO_CODES = {"coding": [*coded("VISIT")["coding"], {"system": "urn:clinic", "code": "v1"}]}


@pytest.fixture
async def there(tmp_path: Path) -> AsyncIterator[Town]:
    """Both payers cover Pat."""
    async with network() as care, town(tmp_path, care) as found:
        await insured(found)
        await found.cover(covered("cov2", "other"), OTHER)
        yield found


async def answered(there: Town, **other: object) -> KnownClaim:
    """What the first payer said to a visit."""
    await there.send(billed(), **other)
    await there.decide()
    (found,) = (await there.news(CLINIC)).answered
    return found


async def onwards(there: Town, first: KnownClaim) -> KnownClaim:
    """The same visit, to the second payer."""
    cover = await there.books[CLINIC].cover(there.cards[OTHER].look)
    assert cover is not None
    return await there.clinic.submit(parsers.next_payer_claim(first, cover, TODAY, "second"))


async def test_a_secondary_claim_without_the_first_payers_response_is_rejected(there: Town) -> None:
    first = await answered(there)
    session = there.sessions[CLINIC]
    cover = await there.books[CLINIC].cover(there.cards[OTHER].look)
    assert cover is not None
    (bill,) = fhir.read_bills(raw(billed("2", cover="cov2", insurer=party("other"))))
    text = BillText(bill, marked(session.wallet, session.chain_id, PAT, bill))
    await client.submit(session, cover.view, text, number=0, after=first.id)
    news = await there.news(OTHER)
    assert ([one.code for one in news.unread.values()], news.came) == (["claims.not_signed"], [])


async def test_a_secondary_claim_with_a_response_to_another_claim_is_rejected(there: Town) -> None:
    first = await answered(there)
    await there.send(billed("other", visit(servicedDate=day(3))))
    await there.decide()
    (another,) = (await there.news(CLINIC)).answered
    session = there.sessions[CLINIC]
    cover = await there.books[CLINIC].cover(there.cards[OTHER].look)
    assert cover is not None
    assert first.reply is not None
    assert another.reply is not None
    (bill,) = fhir.read_bills(raw(billed("2", cover="cov2", insurer=party("other"))))
    proofs = marked(session.wallet, session.chain_id, PAT, bill)
    text = BillText(bill, proofs, (another.reply, first.reply))
    await client.submit(session, cover.view, text, number=0, after=first.id)
    assert [one.code for one in (await there.news(OTHER)).unread.values()] == ["claims.not_signed"]


@pytest.mark.parametrize(
    ("before", "after"), [(coded("VISIT"), TWO_CODES), (TWO_CODES, coded("v1", "urn:clinic"))]
)
async def test_adding_or_removing_a_code_does_not_hide_a_duplicate(
    there: Town, before: Json, after: Json
) -> None:
    await there.send(billed("1", visit(productOrService=before)))
    alone = billed("2", visit(productOrService=after), cover="cov2", insurer=party("other"))
    with pytest.raises(Refused, match="billed_to_another_payer"):
        await there.send(alone)


async def test_each_code_has_its_own_nullifier_regardless_of_order(there: Town) -> None:
    wallet, chain = there.sessions[CLINIC].wallet, bytes(32)
    bills = [
        fhir.read_bills(raw(billed("1", item(productOrService={"coding": some}))))[0]
        for some in (TWO_CODES["coding"], TWO_CODES["coding"][::-1], TWO_CODES["coding"][:1])
    ]
    both, turned, one = ([mark_of(proof) for proof in marked(wallet, chain, PAT, bill)] for bill in bills)
    assert both == turned
    assert (len(both), len(one)) == (2, 1)
    assert one[0] in both
    assert not verify_proofs(marked(wallet, chain, PAT, bills[2]), wallet.point, chain, PAT, bills[0])


async def test_the_second_payer_receives_the_first_claims_evidence(there: Town) -> None:
    session = there.sessions[CLINIC]
    yesterday = parsers.date.fromisoformat(day())
    handed = client.slip(session, there.cards[PLAN], session.identity, yesterday, session.clock_ms)
    first = await answered(there, handed=handed)
    await onwards(there, first)
    news = await there.news(OTHER)
    assert news.unread == {}
    (came,) = news.came
    assert came.text.evidence is not None
    assert came.text.evidence == first.text.evidence


def adjudications(**amounts):
    return [
        {"category": {"coding": [{"code": name}]}, "amount": {"value": value, "currency": "USD"}}
        for name, value in amounts.items()
    ]


def after_outside_payer(*, is_contained=True, **elements):
    """Return a claim to the second payer, with the response of a first payer that is not a member."""
    response = {"resourceType": "ClaimResponse", "id": "first", "insurer": {"display": "Acme"}, **elements}
    reference = {"reference": "#first" if is_contained else "ClaimResponse/first"}
    insurance = [
        {
            "sequence": 1,
            "focal": False,
            "coverage": {"reference": "Coverage/acme"},
            "claimResponse": reference,
        },
        {"sequence": 2, "focal": True, "coverage": {"reference": "Coverage/cov"}},
    ]
    if is_contained:
        return billed(insurance=insurance, contained=[response])
    entries = [{"resource": resource} for resource in (billed(insurance=insurance), response)]
    return {"resourceType": "Bundle", "type": "collection", "entry": entries}


PAID_8_OF_30 = adjudications(eligible=30, benefit=8)


@pytest.mark.parametrize(
    "elements",
    [
        {"total": PAID_8_OF_30},
        {"total": PAID_8_OF_30, "is_contained": False},
        {"item": [{"itemSequence": 1, "adjudication": PAID_8_OF_30}]},
        {"item": [{"itemSequence": 7, "adjudication": PAID_8_OF_30}]},
        {"total": adjudications(eligible=30), "payment": {"amount": {"value": 8, "currency": "USD"}}},
    ],
)
async def test_after_an_outside_payer_a_fhir_claim_gets_at_most_the_rest(there: Town, elements) -> None:
    await there.send(after_outside_payer(**elements))
    (claim,) = (await there.news(PLAN)).came
    assert previous_payers(claim.text) == [("Acme", 8_00, 22_00, False)]
    assert parsers.reply(claim, None, TODAY).paid == 22_00
    reply = (await there.payer().answer(await there.payer().decide(claim), claim)).reply.reply
    assert (reply.outcome, reply.allowed) == ("granted", 30_00)


@pytest.mark.parametrize(
    "elements",
    [{}, *({"total": PAID_8_OF_30} | change for change in ({"outcome": "queued"}, {"status": "cancelled"}))],
)
async def test_an_outside_response_must_be_final_and_state_its_payment(there: Town, elements) -> None:
    with pytest.raises(Refused, match="outside the network"):
        await there.send(after_outside_payer(**elements))


async def test_an_attached_response_cannot_hide_a_claim_to_a_member(there: Town) -> None:
    await there.send(billed("2", cover="cov2", insurer=party("other")))
    with pytest.raises(Refused, match="billed_to_another_payer"):
        await there.send(after_outside_payer(total=PAID_8_OF_30))
