"""A lost member card is replaced: the old card stops working, and the coverage keeps its history."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.claims import client
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.private_data import BillText
from consilium.applications.claims.tests.resources import Json, coded, item
from consilium.applications.claims.tests.town import (
    CLINIC,
    OTHER,
    PAT,
    PLAN,
    Town,
    asked,
    billed,
    covered,
    day,
    insured,
    sent,
    town,
)
from consilium.applications.claims.workflows import duplicates, patient_claims, payer_transfer
from consilium.applications.claims.workflows.card_replacement import replace_card
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network


@pytest.fixture
async def there(tmp_path: Path) -> AsyncIterator[Town]:
    async with network() as care, town(tmp_path, care) as found:
        yield found


async def replaced(there: Town, card: Card) -> Card:
    lost = await there.books[PLAN].cover(card.look)
    assert lost is not None
    return await replace_card(there.sessions[PLAN], there.books[PLAN], lost)


def surgery(name: str, days_ago: int) -> Json:
    return billed(name, item(1, 500, productOrService=coded("SURGERY"), servicedDate=day(days_ago)))


async def test_the_lost_card_is_refused(there: Town) -> None:
    await insured(there)
    lost = there.cards[PLAN]
    request = await payer_transfer.ask(there.sessions[OTHER], lost, there.sessions[OTHER].identity, 2**50)
    await replaced(there, lost)
    with pytest.raises(Refused, match=r"claims\.card_replaced"):
        await there.send(billed())
    with pytest.raises(Refused, match=r"claims\.card_replaced"):
        await there.clinic.register_card(lost.shown)
    with pytest.raises(Refused, match=r"claims\.move_not_asked"):
        await payer_transfer.hand_over(there.sessions[PLAN], there.books[PLAN], request)


async def test_the_payer_denies_a_claim_that_a_client_forces_onto_the_lost_card(there: Town) -> None:
    await insured(there)
    first = await there.send(surgery("1", 2))
    await there.clinic.void(first)
    await replaced(there, there.cards[PLAN])
    await there.pass_days(1)
    await there.news(PLAN)
    session, view = there.sessions[CLINIC], await there.clinic.view(first)
    text = await duplicates.with_marks(session, PAT, BillText(first.text.bill, ()))
    await client.submit(session, view, text, number=1, patient=PAT)
    (decided,) = await there.decide()
    assert decided.reply is not None
    (line,) = decided.reply.reply.lines
    assert (line.denied, line.reasons, line.patient_pays) == (True, (reasons.CARD_REPLACED.name,), 0)


async def test_a_claim_from_before_the_replacement_is_still_approved(there: Town) -> None:
    await sent(there)
    await replaced(there, there.cards[PLAN])
    (decided,) = await there.decide()
    assert decided.reply is not None
    assert (decided.reply.reply.outcome, decided.reply.reply.paid) == ("granted", 100_00)


async def test_the_deductible_and_the_bills_carry_over_two_replacements(there: Town) -> None:
    await insured(there)
    lost = there.cards[PLAN]
    first = await there.send(surgery("1", 2))
    await there.decide()
    card = await replaced(there, await replaced(there, lost))
    await there.clinic.register_card(card.shown)
    second = await there.send(surgery("2", 1))
    (decided,) = await there.decide()
    assert decided.reply is not None
    assert decided.reply.reply.paid == 400_00, "The first claim met the deductible."
    reader = there.sessions[OTHER]
    assert [one.id for one in await patient_claims.mine(reader, card)] == [first.id, second.id]
    assert [one.id for one in await patient_claims.mine(reader, lost)] == [first.id]


async def test_an_authorisation_carries_over(there: Town) -> None:
    await asked(there)
    (came,) = (await there.news(PLAN)).came
    granted = await there.payer().answer(await there.payer().decide(came, reviewed=True), came)
    await there.news(CLINIC)
    await there.clinic.register_card((await replaced(there, there.cards[PLAN])).shown)
    assert granted.reply is not None
    insurance = {"coverage": {"reference": "Coverage/cov"}, "preAuthRef": [granted.reply.reply.number]}
    scan = item(1, 900, productOrService=coded("MRI"), servicedDate=day())
    await there.send(billed("2", scan, insurance=[{"sequence": 1, "focal": True, **insurance}]))
    (decided,) = await there.decide()
    assert decided.reply is not None
    assert decided.reply.reply.outcome == "granted"


@pytest.mark.parametrize("published", [0, 1, 2])
async def test_a_retry_completes_an_interrupted_replacement(
    there: Town, monkeypatch: pytest.MonkeyPatch, published: int
) -> None:
    await sent(there)
    lost, publish, calls = there.cards[PLAN], client.cover, iter(range(3))

    async def interrupted(*arguments: Any, **options: Any) -> Any:
        if next(calls) == published:
            raise Refused("rpc.timeout")
        return await publish(*arguments, **options)

    with monkeypatch.context() as patch:
        patch.setattr(client, "cover", interrupted)
        with pytest.raises(Refused, match=r"rpc\.timeout"):
            await replaced(there, lost)
    card = await replaced(there, lost)
    assert await replaced(there, lost) == card
    assert len(await there.books[PLAN].cards_of(lost.look)) == 2
    assert not (await there.clinic.register_card(card.shown)).text.cover.cancelled
    assert len(await patient_claims.mine(there.sessions[OTHER], card)) == 1


async def test_a_change_of_the_coverage_applies_to_the_new_card(there: Town) -> None:
    await insured(there)
    card = await replaced(there, there.cards[PLAN])
    assert await there.cover(covered(order=2)) == card
