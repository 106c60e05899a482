"""Somebody who never heard of this makes a wallet, and is a patient a minute later."""

from __future__ import annotations

import json
from typing import Any

import pytest

from consilium import sdk
from consilium.client.wallet import recovery_words
from scripts.tooling.benchmark.portal import BYTES_LOADED_SCRIPT
from tests.portal.visitor import PASSPHRASE, Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

FIRST_VIEW_BYTES_MAX = 200_000


async def test_a_new_patient_signs_up_with_a_code(one_node: Any, visitor: Visitor) -> None:
    page = visitor.page
    await visitor.go(one_node)
    await page.get_by_role("button", name="I am new here").wait_for()
    assert 0 < await page.evaluate(BYTES_LOADED_SCRIPT) < FIRST_VIEW_BYTES_MAX
    await page.get_by_role("button", name="I am new here").press("Enter")  # no mouse is needed from here on
    await visitor.look("new-here")
    await page.get_by_role("button", name="asked me for a sign-up code").press("Enter")
    await page.locator("input[name=name]:focus").wait_for()
    await page.keyboard.type("Grace")
    await page.keyboard.press("Enter")
    await page.get_by_role("button", name="Use a passphrase instead").press("Enter")
    await page.locator("input[name=passphrase]:focus").wait_for()
    await page.keyboard.type(PASSPHRASE)
    await page.keyboard.press("Enter")

    await page.get_by_role("img", name="Your sign-up code").wait_for()
    await visitor.look("joining")
    await page.get_by_text("They have no scanner").click()
    code = json.loads(await page.get_by_label("Your sign-up code").last.input_value())
    ward = one_node.session(0)
    patient = await sdk.records.enrol_signed(ward, code)
    await visitor.loaded()
    await visitor.turn_to("wallet")
    await page.get_by_role("button", name="Show my 24 words").click()
    assert recovery_words.wallet_of(await page.locator("ol.words").inner_text()).identity == patient
