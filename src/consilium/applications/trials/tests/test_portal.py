"""A patient is asked for a trial in the portal, says yes, and takes it back."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from consilium.applications.trials import client
from consilium.applications.trials.client import recruiting
from consilium.applications.trials.database.store import SiteLog
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.events import wait_until_visible
from consilium.client.operations.consent import consent
from consilium.client.operations.records.records import Payload, import_records
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

WANTED = b'{"title": "Two medicines for asthma", "about": "12 weeks, 4 visits", "who": {"sex": "female"}}'
CHART = b'{"resourceType": "Patient", "gender": "female"}'
REACH = "Petra Müller, 020 7946 0000"


async def test_a_patient_accepts_an_invitation_and_withdraws_the_acceptance(
    consilium_cluster: Any, visitor: Visitor, tmp_path: Path
) -> None:
    hospital, sponsor, committee = (consilium_cluster.session(place) for place in range(3))
    trial, _ = await client.begin(sponsor, committee.identity, None, numbered=False)
    for paper in ("protocol", "form"):
        version, _ = await client.submit(sponsor, trial, paper, b"One arm.")
        await wait_until_visible(*consilium_cluster.clients)
        await client.approve(committee, trial, paper, version)
    await client.admit(sponsor, trial, hospital.identity)
    call = await recruiting.publish(sponsor, trial, WANTED)
    await wait_until_visible(*consilium_cluster.clients)
    petra = consilium_cluster.patient
    header = HeaderFields("Patient", "petra", "application/fhir+json")
    await import_records(hospital, petra.identity, [Payload(CHART, header)])
    await consent.grant(petra, hospital.identity, ["CLINTRCH"], not_after_ms=consent.FOREVER)
    await wait_until_visible(*consilium_cluster.clients)
    async with SiteLog(tmp_path / "hospital.book") as book:
        assert await client.invite(hospital, call, [petra.identity], book) == 1

    await visitor.log_in(consilium_cluster, petra.wallet)
    page = visitor.page
    task = page.locator("[data-section='attention'] li", has_text="Two medicines for asthma")
    await task.get_by_role("link", name="Invitation to a trial").click()
    await page.get_by_role("heading", name="Two medicines for asthma").wait_for()
    await visitor.look("invited")
    await page.get_by_label("Your name, and how to reach you").fill(REACH)
    await page.get_by_role("button", name="Yes, I would like to know more").click()
    await page.get_by_text("You said yes.").wait_for()
    await wait_until_visible(*consilium_cluster.clients)
    assert [one.reach for one in await recruiting.volunteers(hospital, trial)] == [REACH]
    await page.get_by_role("button", name="Take it back").click()
    await page.get_by_label("Your name, and how to reach you").wait_for()
    await wait_until_visible(*consilium_cluster.clients)
    assert await recruiting.volunteers(hospital, trial) == []
