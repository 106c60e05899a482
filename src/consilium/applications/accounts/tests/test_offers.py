"""Money that waits for what another application does: neither knows the other, and it is one transaction."""

from __future__ import annotations

from consilium.appkit import plugins
from consilium.appkit.hooks import Waits
from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import currency_of
from consilium.applications.accounts.tests.bank import fund
from consilium.applications.prescription import client
from consilium.applications.prescription.model import slip
from consilium.applications.prescription.tests.client_fixtures import given, town
from consilium.client.operations.identity.carrying import carry
from consilium.client.transactions.atomic import as_one
from consilium.testkit.contracts import some
from consilium.testkit.memory.network import later


async def test_the_pharmacy_collects_a_patients_pledge_when_it_fills_the_prescription() -> None:
    pledge, collect = plugins.offered("pledge"), plugins.offered("collect")
    async with town() as here:
        await fund(here.care)
        usd, end_ms = currency_of(here.harbour.identity, "USD"), later(here.care)
        (money,), _ = await accounts.give(here.clinic, usd, [40_00], end_ms)
        waits = Waits(here.linden.identity, 25_00, "prescription.filled", some("filling"), end_ms)
        await carry(here.linden.rpc, [pledge(money.code, here.linden.chain_id, waits, end_ms)])
        paper = slip.read((await here.issue()).slip.code)
        filled, is_paid = await as_one(
            here.linden,
            lambda part: client.fill(part, paper, given(1), fact=some("filling")),
            lambda part: collect(part, some("filling"), is_seen=False),
        )
        assert (filled.given, is_paid) == (20, True)
        (has,) = await accounts.balance(here.linden)
        assert has.units == 50_00 + 25_00
        funds = await plugins.offered("funds")(here.linden, money.code)
        assert funds.amount == 15_00
