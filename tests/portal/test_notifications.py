"""A patient turns notifications on and off, and a real node sends them to a local push service and mail server."""

import asyncio
import json
import re

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.client.notifications import notify
from consilium.client.operations.consent import filing
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.client.wallet import Wallet
from consilium.ingest.importer import open_chart
from consilium.testkit.local_cluster import LocalCluster
from tests.support.servers.notification_servers import notification_servers

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

SUBSCRIPTION = """(({ endpoint, ...keys }) => {
  let subscription = null;
  Notification.requestPermission = async () => "granted";
  PushManager.prototype.getSubscription = async () => subscription;
  PushManager.prototype.subscribe = async (options) => (subscription = { endpoint, options, toJSON: () => ({ keys }) });
})(%s)"""
"""Replaces the browser's connection to its vendor's push service, which a test must not contact."""


async def test_a_patient_is_notified_by_push_and_email(visitor, tmp_path):
    page, news = visitor.page, "News in your patient portal"
    async with (
        notification_servers() as servers,
        LocalCluster(2, tmp_path / "cluster", settings={"notifications": servers.settings}) as cluster,
    ):
        hospital, other = cluster.session(0), cluster.session(1)
        new = cluster.session(0, Wallet.create("Ada", "patient"))
        ada = await open_chart(hospital, new, lambda _: None, cluster.clients)
        device = servers.device()
        await page.add_init_script(
            SUBSCRIPTION
            % json.dumps({"endpoint": device.endpoint, "p256dh": device.p256dh, "auth": device.auth})
        )
        await visitor.go(
            cluster, 1
        )  # The other institution's portal relays her settings to her own hospital.
        await visitor.open_file(ada)
        await visitor.turn_to("notifications")
        await visitor.look("notifications-off")

        await page.get_by_role("button", name="Turn on for this device").click()
        await page.get_by_text("Notifications are on for this device.").wait_for()
        assert await notify(other, ada.identity)
        assert (await asyncio.to_thread(device.show, (await servers.next_push())[1]))["title"] == news

        for address in ("ada@", "ada@mail.example"):
            await page.get_by_label("Email address").fill(address)
            await page.get_by_role("button", name="Send me a code").click()
            await page.get_by_text(
                "Enter an email address" if address == "ada@" else "Check your email"
            ).first.wait_for()
        code = re.search(r"\d{6}", (await servers.next_email()).get_content())[0]
        await page.get_by_label("Code from the email").fill(code)
        await page.get_by_role("button", name="Confirm the address").click()
        await expect(page.locator("h2 .status-tag")).to_have_text(["On", "On"])
        await visitor.look("notifications-on")

        result = Payload(b"HIV test result", HeaderFields("Binary", "", "text/plain"))
        await sdk.records.import_records(hospital, ada.identity, [result])
        email = await servers.next_email()
        assert (email["To"], email["Subject"]) == ("ada@mail.example", news)
        assert not re.search(f"HIV|Ada|{ada.identity.hex()}", email.get_content())

        await page.get_by_role("button", name="Turn off for this device").click()
        await expect(page.locator("h2 .status-tag")).to_have_text(["Off", "On"])
        await page.get_by_role("button", name="Turn off emails").click()
        await expect(page.locator("h2 .status-tag")).to_have_text(["Off", "Off"])

        # Her choice about chart entries takes the same way to each institution.
        await visitor.turn_to("filing")
        prescriptions = page.get_by_role("group", name="Leave out my prescriptions at").get_by_role(
            "checkbox"
        )
        await prescriptions.first.check()
        await page.get_by_role("button", name="Save my choices").click()
        await page.get_by_text("Your choices are saved.").wait_for()
        await expect(prescriptions.first).to_be_checked()
        await visitor.look("filing")
        session = cluster.session(0, ada)
        choices = [await filing.declined(session, member.identity) for member in (hospital, other)]
        assert sorted(choices) == [[], ["medications"]]
        await page.close()
