"""One service is billed to two payers at once, and one claim paid twice at once, on real nodes whose primary is killed:
each happens once, and all nodes agree on which."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime

import pytest

from consilium.applications.claims import client
from consilium.applications.claims.client import Keep, Unfinished
from consilium.applications.claims.contract import Entry
from consilium.applications.claims.model import cards
from consilium.applications.claims.model.documents import Paid, Remittance, ResponseDocument
from consilium.applications.claims.model.nullifiers import marked
from consilium.applications.claims.model.private_data import BillText, PaymentText, signed
from consilium.applications.claims.tests.plan_fixtures import bill, line
from consilium.client.session import RefusedByLedger, Session, new_id
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.chains import common_chain, primary_of

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

NODES = 4
PERSON = b"the same for all"

Act = Callable[[Session, Keep], Awaitable[object]]


@pytest.mark.extended
async def test_a_service_is_billed_once_and_a_claim_is_paid_once() -> None:
    async with LocalCluster(NODES) as cluster:
        clinic, payer, other = (cluster.institution(number) for number in range(3))
        today = datetime.fromtimestamp(await cluster.session(0).tip_ms() / 1000, UTC).date()

        def bill_to(by: Wallet, service: str) -> Callable[[Session, Keep | None], Awaitable[bytes]]:
            """The same service has the same mark, whoever pays for it."""
            asked = bill(line(service, first_day=today))
            text = BillText(asked, marked(clinic, cluster.genesis.chain_id, PERSON, asked))
            view = cards.new(by.identity).at(clinic.point)
            return lambda session, keep: client.submit(session, view, text, number=0, keep=keep)

        async def pay(session: Session, keep: Keep) -> None:
            parts = (Paid(claim=("Claim|c1",), amount=12_000),)
            said = Remittance(document=b"", names=(), payer=(), currency="USD", total=12_000, parts=parts)
            entries = [Entry(granted, False)]
            await client.pay(session, new_id(), clinic.identity, entries, PaymentText(said), keep=keep)

        card = cards.new(payer.identity).at(clinic.point)
        asked = bill(line("LAB", first_day=today))
        text = BillText(asked, marked(clinic, cluster.genesis.chain_id, PERSON, asked))
        granted = await client.submit(cluster.session(0), card, text, number=0)
        reply = ResponseDocument(
            document=b"", names=(), claim=asked.names, outcome="granted", currency="USD", lines=()
        )
        said = signed(payer, cluster.genesis.chain_id, granted, reply)
        await cluster.wait_level()  # Each client rehearses its operation at its own node.
        await client.answer(cluster.session(1), card, granted, said)
        await cluster.wait_level()

        primary = await primary_of(cluster)
        first, second, _ = (number for number in range(NODES) if number != primary)
        start = asyncio.Barrier(5)

        async def race(node: int, by: Wallet, act: Act) -> str:
            """What came of it. Nobody leaves before all have signed: so nobody knows that another is faster."""

            async def keep(_: Unfinished) -> None:
                await start.wait()

            try:
                await act(cluster.session(node, by), keep)
            except RefusedByLedger as refusal:
                return refusal.code
            return "ok"

        async def power_cut() -> None:
            await start.wait()
            await cluster.kill(primary)

        *told, _ = await asyncio.gather(
            race(first, clinic, bill_to(payer, "VISIT")),
            race(second, clinic, bill_to(other, "VISIT")),
            race(first, payer, pay),
            race(second, payer, pay),
            power_cut(),
        )
        assert sorted(told[:2]) == ["claims.billed_to_another_payer", "ok"]
        assert sorted(told[2:]) == ["claims.paid_before", "ok"]
        await cluster.restart(primary)
        await cluster.wait_height(await cluster.height(first))
        await common_chain(cluster)
        for node in range(NODES):
            (paid,) = await client.look(cluster.session(node), [granted])
            assert paid is not None
            assert (paid.state, paid.owed) == ("paid", False)
