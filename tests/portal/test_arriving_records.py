"""A clinician's page says that a chart is not yet whole."""

from __future__ import annotations

import pytest

from consilium.client.wallet import Wallet
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import allergy, import_chart

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


async def test_a_notice_stays_until_all_records_have_arrived(one_node, visitor) -> None:
    cluster, page, patient_id = one_node, visitor.page, one_node.patient.identity.hex()
    is_arriving = True

    async def report_slow_opening(route) -> None:
        """Add what the gateway reports during a slow opening, and make every poll announce progress."""
        response = await route.fetch()
        status = await response.json()
        if route.request.method == "GET":
            status["outdated"] = True
        elif is_arriving:
            status |= {"loading": True, "incomplete": True}
        await route.fulfill(response=response, json=status)

    await import_chart(cluster, allergy("Penicillin"))
    async with endpoint_with(cluster, 0, Wallet.create("Dr Kim", "practitioner")):
        await log_in(visitor, cluster, 0, "Dr Kim")
        await visitor.intercept(f"**/charts/{patient_id}", report_slow_opening)
        await page.evaluate("hash => { location.hash = hash; }", f"#/chart/{patient_id}")
        notice = page.get_by_text("Records from other institutions are still arriving.")
        await notice.wait_for()
        await page.get_by_text("Penicillin").first.wait_for()
        assert await page.locator(".refusal").count() == 0
        is_arriving = False
        await notice.wait_for(state="hidden")
        await page.unroute_all(behavior="wait")
