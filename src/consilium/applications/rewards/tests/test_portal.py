"""Somebody without a wallet makes a code on their phone, is admitted with its card, and earns a voucher there."""

from __future__ import annotations

from typing import Any

import pytest

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part, currency_of
from consilium.applications.accounts.model import voucher
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.client import Places
from consilium.applications.rewards.model import codes
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import programme_of
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

CLINIC, FUND, PHARMACY, BANK = range(4)
NAME = "Kept appointments"


async def test_a_member_claims_a_reward_in_the_portal(consilium_cluster: Any, visitor: Visitor) -> None:
    clinic, fund, pharmacy, bank = map(consilium_cluster.session, (CLINIC, FUND, PHARMACY, BANK))
    await accounts.open(bank, "USD", 1_000_00)
    await consilium_cluster.wait_level()  # The fund's client checks the currency at its own node.
    usd, programme = currency_of(bank.identity, "USD"), programme_of(fund.identity, NAME)
    rules = contract.Open(
        name=NAME,
        currency=usd,
        kinds=[contract.Kind(contract.KEPT.name, 5_00, 20, 0)],
        year_max=100_00,
        seers=[clinic.identity],
        admitters=[clinic.identity],
        scheme=None,
        until_ms=await fund.tip_ms() + 30 * DAY_MS,
    )
    done = await client.open(fund, rules, Places([pharmacy.identity], 30 * DAY_MS))
    await bank.rpc.wait(done.id, certified=True)
    done = await accounts.transfer(bank, usd, [Part(programme, 50_00, None)])
    await clinic.rpc.wait(done.id, certified=True)

    page = visitor.page
    await visitor.go(consilium_cluster)
    await visitor.turn_to("earnings")
    await page.get_by_role("button", name="Make a code of my own").click()
    await page.get_by_role("img", name="Show this where you are admitted").wait_for()
    await visitor.look("earnings-card")
    own, card = [await one.inner_text() for one in await page.locator("main .code").all()][::-1]
    await client.admit(clinic, programme, codes.read_card(card))
    came = codes.new_attendance_code()
    await client.confirm(clinic, [codes.attendance_key(came).public])

    await page.get_by_role("button", name="I was admitted").click()
    typed = page.get_by_label("The code that you got when you came")
    for wrong, says in (
        (own, "This is not the right type of code"),
        (codes.new_attendance_code(), "This has not been recorded yet"),
    ):
        await typed.fill(wrong)
        await page.get_by_role("button", name="Earn a voucher").click()
        await page.get_by_text(says).wait_for()
    await typed.fill(came)
    await page.get_by_role("button", name="Earn a voucher").click()
    await page.get_by_role("heading", name="You earned a voucher").wait_for()
    await page.get_by_text("This year you earned US$5.00 of at most US$100.00").wait_for()
    await page.get_by_text("ask your clinic whether it can exchange it").wait_for()
    await visitor.look("earnings")
    (reward,) = [one async for one in client.earned(clinic, codes.read_member(own))]
    assert reward.code in await page.locator("main").inner_text()
    await pharmacy.rpc.wait((await accounts.take(pharmacy, voucher.read(reward.code))).id, certified=True)
