"""The portal asks a patient for the next key of a category that was erased without one."""

import pytest
from playwright.async_api import expect

from consilium import sdk
from tests.portal.charts import allergy, import_chart

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


async def test_a_patient_creates_the_next_key_and_reads_her_next_record(one_node, visitor):
    cluster, page, ada = one_node, visitor.page, one_node.patient
    compartment, _, _ = await sdk.records.general_compartment(ada, ada.identity)
    await sdk.erasure.request(ada, "consent-withdrawn", compartment=compartment)
    await visitor.log_in(cluster, ada.wallet)
    await page.locator("[data-section=attention]").get_by_role("link", name="Allow new records again").click()
    await page.get_by_role("button", name="Create a new key").click()
    await page.get_by_role("dialog").get_by_role("button", name="Create a new key").click()
    await expect(page.get_by_role("heading", name="Allow new records again")).to_have_count(0)
    await cluster.wait_level()
    assert await sdk.epochs.erased_keys(ada, ada.identity) == {compartment: False}
    await import_chart(cluster, allergy("Penicillin"))
    await visitor.turn_to("records")
    await expect(page.get_by_text("Penicillin").first).to_be_visible(timeout=30_000)
