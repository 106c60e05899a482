"""A claim or an answer whose outcome was unknown reaches the other party with its private data."""

from __future__ import annotations

import pytest

from consilium.applications.claims.tests.town import CLINIC, PLAN, billed, insured, sent, town
from consilium.applications.claims.workflows.billing import finish
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import code_of, network
from tests.unit.client.faults import fail_over, lose_response


@pytest.fixture
async def there(tmp_path):
    async with network() as care, town(tmp_path, care) as found:
        yield found


async def test_a_claim_stays_in_the_outbox_if_a_failover_node_reports_it_expired(there):
    await insured(there)
    fail_over(there.care, "transaction.expired")
    assert await code_of(there.send(billed())) == "transaction.expired"
    claims = await finish(there.sessions[CLINIC], there.books[CLINIC])
    assert len(claims) == 1
    assert [claim.id for claim in (await there.news(PLAN)).came] == claims


async def test_repeating_an_adjudication_after_a_timeout_keeps_the_pending_outbox_entry(there):
    await sent(there)
    (claim,) = (await there.news(PLAN)).came
    reply = await there.payer().decide(claim)
    lose_response(there.care)
    assert await code_of(there.payer().answer(reply, claim)) == "rpc.timeout"
    await there.care.tick()
    await code_of(there.payer().answer(reply, claim))
    await finish(there.sessions[PLAN], there.books[PLAN])
    assert [one.reply.reply.paid for one in (await there.news(CLINIC)).answered] == [100_00]


async def test_private_data_that_is_no_longer_needed_does_not_block_its_outbox_entry(there):
    await insured(there)
    lose_response(there.care)
    await code_of(there.send(billed()))
    there.care.rpc.fail["letters.leave"] = [Refused("letters.not_named")]
    assert len(await finish(there.sessions[CLINIC], there.books[CLINIC])) == 1
    assert await there.books[CLINIC].waiting() == []
