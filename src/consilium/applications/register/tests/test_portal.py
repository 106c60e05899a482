"""A journalist looks a trial up in a browser, without a login."""

from __future__ import annotations

from datetime import date
from typing import Any

import pytest

from consilium.applications.register import client
from consilium.applications.register.tests.samples import PAIN, made
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

TITLE = "Sleep in a noisy ward"
SOONER = {**PAIN, "timeFrame": "4 weeks"}


async def test_the_portal_shows_a_trials_registration_timing_outcome_change_and_approvals(
    consilium_cluster: Any, visitor: Visitor
) -> None:
    page = visitor.page
    sponsor, committee = consilium_cluster.session(0), consilium_cluster.session(1)
    later = made(title=TITLE, status="RECRUITING", updated="2022-06-01", primary=[SOONER])
    taken = await client.enter(sponsor, [made(title=TITLE), later])
    await client.commit(sponsor, "plan", b"%PDF-1.7", taken[0].trial)
    done = await client.approve(committee, taken[0].trial, 1, date(2022, 1, 5))
    await consilium_cluster.clients[0].wait(done.id, certified=True)

    await visitor.go(consilium_cluster)
    await page.get_by_role("link", name="A trial's registration history").click()
    await page.get_by_label("The trial's number").fill("nct 99000001")
    await page.get_by_role("button", name="Look").click()
    await page.get_by_role("heading", name=TITLE).wait_for()
    shown = await page.locator("main").inner_text()
    assert "registered on 10 January 2022, 50 days before the start (1 March 2022)" in shown
    assert "The primary outcome changed on 1 June 2022, while people were being recruited" in shown
    assert "before: Pain on a 0-10 scale [12 weeks]" in shown
    assert "approved it, from 5 January 2022 on" in shown
    assert shown.count("No approval by an ethics committee.") == 2
    assert "Not published yet. When its owner publishes it" in shown
    await visitor.look("trials")
    await page.get_by_label("The trial's number").fill("NCT00000000")
    await page.get_by_role("button", name="Look").click()
    await page.get_by_text("The trial or the version does not exist").wait_for()
