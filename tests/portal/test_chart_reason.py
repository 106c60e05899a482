"""At a strict gateway, a clinician states why they open a chart, and the patient reads the reason."""

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.client.wallet import Wallet
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.portal.charts import allergy, import_chart
from tests.portal.visitor import STOPPED_ENDPOINTS
from tests.unit.gateway.protocols.smart.hospital import Provider, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

REASON = "Rückruf wegen <b>Laborwert</b>"


async def test_a_clinician_states_a_reason_and_the_patient_reads_it(one_node, visitor):
    cluster, page, patient = one_node, visitor.page, one_node.patient.identity.hex()
    doctor = Wallet.create("Dr Reason", "practitioner")
    await import_chart(cluster, allergy("Penicillin"))
    await sdk.records.enrol(cluster.session(0), "practitioner", doctor)
    await cluster.wait_level()
    options = ("--node", str(cluster.nodes[0].path), "--name", doctor.label, "--role", "clinician", "--yes")
    await gateway_command("staff", "add", doctor.label, doctor.identity.hex(), *options)
    provider = Provider(subject=doctor.label)
    async with serving(provider.routes()) as provider.issuer:
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_of(cluster, 0, None, login, is_strict=True) as endpoint:
            STOPPED_ENDPOINTS.discard(origin := endpoint.url.removesuffix("/fhir"))
            await visitor.go(cluster, 0)
            await page.get_by_role("button", name="I work here").click()
            await page.locator("cs-place").wait_for()
            await visitor.loaded()

            await visitor.turn_to(f"chart/{patient}")
            await page.get_by_role("heading", name="Why are you opening this chart?").wait_for()
            await expect(page.locator(f'a[href="#/glass/{patient}"]')).to_be_visible()
            await expect(page.get_by_text("Penicillin")).to_have_count(0)
            await visitor.look("chart-reason")
            await page.get_by_label("Reason", exact=True).fill(REASON)
            await page.get_by_role("button", name="Open the chart").click()
            await page.get_by_text("Penicillin").first.wait_for()
            await page.close()
            STOPPED_ENDPOINTS.add(origin)

    # The browser logs the response with which the gateway asks for a reason.
    visitor.complaints[:] = [message for message in visitor.complaints if "403 (Forbidden)" not in message]

    at_home = await visitor.somebody_else()
    await at_home.log_in(cluster, cluster.patient.wallet, "access")
    await at_home.page.get_by_text(f"stated reason: “{REASON}”").wait_for()
