"""Reception confirms the check-in of a patient who is recorded as dead."""

from __future__ import annotations

from typing import Any

import pytest
from playwright.async_api import expect

from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, gateway_of
from tests.cluster.guests import two_hospitals as two_hospitals
from tests.portal.at_work import log_in
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120), pytest.mark.extended]

BEN = {
    "resourceType": "Patient",
    "id": "ben",
    "identifier": [{"type": {"coding": [{"code": "MR"}]}, "system": RECORD_NUMBERS, "value": "77"}],
    "name": [{"family": "Okafor", "given": ["Ben"]}],
    "birthDate": "1950-02-03",
    "deceasedDateTime": "2026-01-01",
}


async def test_only_a_confirmed_check_in_goes_ahead_and_opens_a_review_item(
    two_hospitals: Any, portal_is_built: None, visitor: Visitor
) -> None:
    async with gateway_of(two_hospitals, 0) as gateway:
        desk = await gateway.person("Rita", "visit.reception")
        reviewer = await gateway.person("Dr Lee", "console.reviewer", licensed=True)
        await (await gateway.service(scope="system/*.cruds")).put("/fhir/Patient/ben", BEN)

        async def is_found_dead() -> bool:
            return "deceased" in (await desk.post("/staff/patients/_search", {"text": "Okafor"})).text

        async def review_kinds() -> list[str]:
            return [item["kind"] for item in (await reviewer.get("/staff/review")).json["items"]]

        assert await LOCAL_POLL.poll(is_found_dead)
        page = visitor.page
        await log_in(visitor, two_hospitals, 0, "Rita")
        await visitor.turn_to("appointments")
        await page.get_by_text("Check in without an appointment").click()
        await page.get_by_label("Find the patient who has come").fill("Okafor")
        await page.get_by_label("Find the patient who has come").press("Enter")
        await page.locator("cs-walk-in").get_by_text("Ben Okafor").click()
        check_in = page.get_by_role("button", name="Check in", exact=True)
        dialog = page.get_by_role("dialog", name="This patient is recorded as dead")
        await check_in.click()
        await dialog.get_by_role("button", name="Cancel").click()
        assert await review_kinds() == []
        await check_in.click()
        await dialog.get_by_role("button", name="The patient is here: check in").click()
        await expect(page.get_by_role("row").filter(has_text="Okafor")).to_contain_text("Walk-in")
        assert await review_kinds() == ["death-conflict"]
    # The browser logs the refusal that precedes each of the two dialogs.
    assert ["status of 422" in complaint for complaint in visitor.complaints] == [True, True]
    visitor.complaints.clear()
