"""The reviewer of an insurer without a copy of the ledger decides and pays a claim, and the patient sees it."""

import re

import pytest
from playwright.async_api import expect

from consilium.applications.claims.tests.gateways import APP, ok
from consilium.applications.claims.tests.routes_fhir_fixtures import SUBMIT, claim
from consilium.applications.claims.tests.x12_messages import PLAN
from consilium.runtime.net.ports import Reservation
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster import remote_insurer as guide
from tests.cluster.application_gateway import gateway_of
from tests.cluster.desk import Desk

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.extended,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
]


async def test_a_remote_insurers_reviewer_pays_a_claim_and_appears_in_the_patients_log(visitor, tmp_path):
    with Reservation(4) as reservation:
        *listener_ports, rpc_port, portal_port = reservation.ports
        reservation.yield_to_nodes()
        async with (
            LocalCluster(4, prepare=guide.with_listeners(listener_ports)) as cluster,
            gateway_of(cluster, 0) as clinic_gateway,
        ):
            insurer = guide.Insurer(cluster, tmp_path / "northstar", listener_ports, rpc_port, portal_port)
            await guide.admit(Desk(cluster, tmp_path), insurer)
            biller = await clinic_gateway.service("claims.bill", "claims.read")
            async with insurer.gateway() as gateway:
                await insurer.catch_up()
                payer = await gateway.service("claims.cover", "claims.read")
                ok(await payer.post(f"{APP}/plans", PLAN))
                ada, card = await guide.insure(cluster, payer, "Ada")
                shown_card = ok(await biller.post(f"{APP}/cards", {"code": card["code"]})).json
                ok(await biller.post(SUBMIT, claim(shown_card, "4711")))
                await gateway.person("Rita", "claims.claims-reviewer")
                await insurer.catch_up()
                await decide_and_pay(visitor, portal_port)
                await visitor.page.goto("about:blank")
                await insurer.catch_up()
                assert ok(await biller.get(f"{APP}/claims/4711")).json["state"] == "paid"

                patient = await visitor.somebody_else()
                await patient.go(cluster, 3)
                await patient.open_file(ada.wallet)
                await patient.turn_to("access")
                await expect(patient.page.locator("main")).to_contain_text(
                    re.compile("Rita.*Northstar Health")
                )
                await patient.page.goto("about:blank")


async def decide_and_pay(visitor, portal_port):
    page = visitor.page
    await page.goto(f"http://localhost:{portal_port}")
    await page.get_by_role("button", name="I work here").click()
    await page.get_by_label("Log in as").select_option(label="Rita")
    await page.get_by_role("button", name="Log in").click()
    await page.locator("cs-place").wait_for()
    await visitor.turn_to("adjudication")
    await page.get_by_role("row").filter(has_text="4711").get_by_role("link").click()
    await page.get_by_role("button", name="Record decision").click()
    await expect(page.locator(".success-banner")).to_contain_text("has been approved")
    await page.get_by_role("link", name="Payments").first.click()
    await page.get_by_role("button", name="Pay US$").click()
    await expect(page.locator(".success-banner")).to_contain_text("The remittance has been sent")
