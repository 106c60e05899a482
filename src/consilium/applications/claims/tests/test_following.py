"""An institution's book is brought up to date by the ledger, whatever broke off before."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from consilium.applications.claims import client
from consilium.applications.claims.database.store import ClaimsDatabase, KnownPayment
from consilium.applications.claims.model.documents import Paid, Remittance
from consilium.applications.claims.tests.town import (
    CLINIC,
    OTHER,
    PLAN,
    Town,
    answered,
    billed,
    covered,
    day,
    insured,
    sent,
    town,
    visit,
)
from consilium.applications.claims.workflows import payer
from consilium.applications.claims.workflows.billing import finish
from consilium.applications.claims.workflows.sync import catch_up
from consilium.client import private_data
from consilium.client.operations.network.history import certified_height
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network


@pytest.fixture
async def there(tmp_path: Path) -> AsyncIterator[Town]:
    async with network() as care, town(tmp_path, care) as found:
        yield found


async def test_synchronisation_reports_each_claim_response_and_payment_once(there: Town) -> None:
    await sent(there)
    (came,) = (await there.news(PLAN)).came
    assert (await there.news(PLAN)).came == []
    desk = there.payer()
    await desk.answer(await desk.decide(came), came)
    news = await there.news(CLINIC)
    assert [one.reply and one.reply.reply.paid for one in news.answered] == [100_00]
    (due,) = await desk.due()
    (payment,) = await desk.pay_due([due])
    news = await there.news(CLINIC)
    assert [(one.id, one.claims) for one in news.paid] == [(payment.id, (came.id,))]
    assert await there.books[CLINIC].paid(came.id) == 100_00
    assert (await there.news(CLINIC)).paid == []
    assert await desk.due() == []


async def test_claims_keep_the_ledgers_order_if_the_first_is_slow_to_fetch(there, monkeypatch):
    await insured(there)
    claims = [await there.send(billed(str(number), visit(servicedDate=day(number)))) for number in (1, 2, 3)]
    claim_ids, fetch = [claim.id for claim in claims], private_data.fetch
    last_is_fetched = asyncio.Event()

    async def fetch_in_reverse(session, nodes, kind, claim_id, **options):
        if claim_id != claim_ids[-1]:
            await last_is_fetched.wait()
        document = await fetch(session, nodes, kind, claim_id, **options)
        last_is_fetched.set()
        return document

    monkeypatch.setattr(private_data, "fetch", fetch_in_reverse)
    assert [claim.id for claim in (await there.news(PLAN)).came] == claim_ids
    assert await there.books[PLAN].ids("payer", there.sessions[PLAN].identity) == claim_ids


async def test_claims_that_are_read_again_keep_the_ledgers_order(there, monkeypatch):
    await insured(there)
    claims = [await there.send(billed(str(number), visit(servicedDate=day(number)))) for number in (1, 2)]
    claim_ids, last_has_failed = [claim.id for claim in claims], asyncio.Event()

    async def fail_in_reverse(session, nodes, kind, claim_id, **options):
        if claim_id != claim_ids[-1]:
            await last_has_failed.wait()
        last_has_failed.set()
        raise Refused("letters.not_here")

    with monkeypatch.context() as patch:
        patch.setattr(private_data, "fetch", fail_in_reverse)
        assert (await there.news(PLAN)).came == []
    assert [claim.id for claim in (await there.news(PLAN)).came] == claim_ids


async def test_a_claim_that_is_not_certified_yet_is_read_the_next_time(
    there: Town, monkeypatch: pytest.MonkeyPatch
) -> None:
    await insured(there)
    rpc = there.sessions[PLAN].rpc
    before = await certified_height(rpc)
    await there.send(billed())
    with monkeypatch.context() as patch:
        patch.setattr(rpc, "state", AsyncMock(return_value=(None, before)))
        patch.setattr(rpc, "states", AsyncMock(side_effect=lambda keys: [None] * len(keys)))
        assert (await there.news(PLAN)).came == []
    assert len((await there.news(PLAN)).came) == 1


async def test_private_data_that_no_node_has_yet_is_read_at_the_next_sync(
    there: Town, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The ledger knows a claim before any node has its text."""
    await insured(there)

    async def broken(*_: object) -> None:
        raise Refused("rpc.timeout", "the line broke off")

    with monkeypatch.context() as patch:
        patch.setattr(client, "_deliver_private_data", broken)
        with pytest.raises(Refused):
            await there.send(billed())
    assert [one.code for one in (await there.news(PLAN)).unread.values()] == ["letters.not_here"]
    await finish(there.sessions[CLINIC], there.books[CLINIC])
    news = await there.news(PLAN)
    assert (len(news.came), news.unread) == (1, {})


async def test_a_claim_on_an_unknown_card_is_reported_with_its_error(there: Town, tmp_path: Path) -> None:
    await sent(there)
    async with ClaimsDatabase(tmp_path / "lost and begun anew") as book:
        for _ in range(2):
            news = await catch_up(there.sessions[PLAN], book)
            assert [one.code for one in news.unread.values()] == ["claims.unknown_card"]
        ((claim, why),) = (await book.unread()).items()
        assert claim.hex() in why.detail
        known = await there.books[PLAN].cover(there.cards[PLAN].look)
        sent_one = await there.books[CLINIC].claim(claim)
        # What opens the coverage stands in nothing that is printed.
        for said in (why.detail, repr(known), repr(sent_one)):
            assert there.cards[PLAN].look.hex() not in said
            assert repr(there.cards[PLAN].look) not in said


async def test_retrying_a_coverage_after_a_timeout_does_not_issue_a_second_card(
    there: Town, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wherever it breaks off, the patient has one card, and the book the newest version."""
    first = await there.cover(covered())
    there.care.rpc.fail["wait"] = [Refused("rpc.timeout", "nobody answered")]
    with pytest.raises(Refused):
        await there.cover(covered(status="cancelled"))
    await finish(there.sessions[PLAN], there.books[PLAN])
    for said in (covered(status="cancelled"), covered(), covered()):
        assert await there.cover(said) == first
    known = await there.books[PLAN].cover(first.look)
    assert known is not None
    assert (known.version, known.text.cover.cancelled) == (2, False)


async def test_the_payment_for_a_voided_claim_is_recouped(there: Town) -> None:
    await answered(there)
    desk = there.payer()
    await desk.pay_due(await desk.due())
    (answer,) = (await there.news(CLINIC)).answered
    await there.clinic.void(answer)
    await there.news(PLAN)
    (due,) = await desk.due()
    assert due.amount == -100_00
    await desk.pay_due([due])
    assert await desk.due() == []
    assert (await there.news(OTHER)).came == []


async def test_a_synchronised_payer_reads_only_the_claims_that_are_due(there: Town) -> None:
    payer_service = there.payer()

    async def amounts_due() -> list[int]:
        await there.news(PLAN)
        amounts = await payer_service.due(is_synchronised=True)
        assert amounts == await payer_service.due()
        due_ids = await there.books[PLAN].due_ids(payer_service.session.identity)
        assert due_ids == [amount_due.claim.id for amount_due in amounts]
        return [amount_due.amount for amount_due in amounts]

    await sent(there)
    (claim,) = (await there.news(PLAN)).came
    assert await amounts_due() == []
    await payer_service.answer(await payer_service.decide(claim), claim)
    assert await amounts_due() == [100_00]
    await payer_service.pay_due(await payer_service.due())
    assert await amounts_due() == []
    (answered_claim,) = (await there.news(CLINIC)).answered
    await there.clinic.void(answered_claim)
    assert await amounts_due() == [-100_00]


async def test_a_voided_claim_that_paid_nothing_is_also_recouped(there: Town) -> None:
    """All of it was the patient's; then the clinic voids it, and is paid for another."""
    await sent(there)
    desk = there.payer()
    (came,) = (await there.news(PLAN)).came
    reply = await desk.decide(came)
    line = replace(reply.lines[0], paid=0, patient_pays=reply.lines[0].allowed)
    await desk.answer(replace(reply, lines=(line,), paid=0, payment=0), came)
    await desk.pay_due(await desk.due())
    (answer,) = (await there.news(CLINIC)).answered
    await there.clinic.void(answer)
    await there.send(billed("2", visit(servicedDate=day(2))))
    await there.decide()
    due = await desk.due()
    assert [(one.amount, one.is_recoupment) for one in due] == [(0, True), (100_00, False)]
    await desk.pay_due(due)
    assert await desk.due() == []


async def test_a_payment_too_large_for_one_transaction_is_split(
    there: Town, monkeypatch: pytest.MonkeyPatch
) -> None:
    await insured(there)
    for number in range(1, 4):
        await there.send(billed(str(number), visit(servicedDate=day(number))))
    await there.decide()
    desk = there.payer()
    due = await desk.due()
    parts = tuple(Paid(claim=one.claim.text.bill.names, amount=one.amount) for one in due)
    total = sum(one.amount for one in due)
    said = Remittance(document=b"", names=("Transfer|1",), payer=(), currency="USD", total=total, parts=parts)
    monkeypatch.setattr(payer, "TOGETHER_MAX", 2)
    settle = desk._settle

    async def once(*given: Any) -> list[KnownPayment]:
        monkeypatch.setattr(desk, "_settle", AsyncMock(side_effect=Refused("rpc.timeout", "it broke off")))
        return await settle(*given)

    monkeypatch.setattr(desk, "_settle", once)
    with pytest.raises(Refused, match="broke off"):
        await desk.pay(said)
    monkeypatch.setattr(desk, "_settle", settle)
    assert len(await desk.due()) == 1
    assert sorted(len(one.claims) for one in await desk.pay(said)) == [1, 2]
    assert await desk.due() == []
    assert sorted(len(one.claims) for one in await desk.pay(said)) == [1, 2]


async def test_a_successful_appeal_pays_the_difference_from_the_earlier_payment(there: Town) -> None:
    await answered(there)
    desk = there.payer()
    await desk.pay_due(await desk.due())
    (answer,) = (await there.news(CLINIC)).answered
    assert answer.reply is not None
    await there.clinic.appeal(answer, "It took two hours.")
    await there.clinic.appeal(answer, "It took two hours.")
    line = replace(answer.reply.reply.lines[0], allowed=120_00, paid=110_00, patient_pays=10_00)
    more = replace(answer.reply.reply, lines=(line,), allowed=120_00, paid=110_00, payment=110_00)
    known = await there.books[PLAN].claim(answer.id)
    await desk.answer(more, known)
    await there.news(PLAN)
    due = await desk.due()
    assert [one.amount for one in due] == [-100_00, 110_00]
    (payment,) = await desk.pay_due(due)
    assert payment.text.remittance.total == 10_00
