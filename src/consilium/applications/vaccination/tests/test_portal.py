"""Ada keeps her certificate in her browser, and somebody at a door checks what she shows."""

from __future__ import annotations

from datetime import date, timedelta
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.vaccination import client
from consilium.applications.vaccination.formats import qr_codes
from consilium.applications.vaccination.model import certificate
from consilium.applications.vaccination.tests.clinic import ada
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.node.portal.pages import single_file
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import Visitor

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

HOSPITAL, OFFICE = range(2)


async def test_a_patient_discloses_only_the_entry_check_fields_in_the_portal(
    two_nodes: Any, visitor: Visitor, tmp_path: Path
) -> None:
    hospital, office = two_nodes.session(HOSPITAL), two_nodes.session(OFFICE)
    until_ms = await office.tip_ms() + 30 * DAY_MS
    permitted = await client.permit(office, hospital.identity, "North Hospital", until_ms)
    await hospital.rpc.wait(permitted.id, certified=True)
    day: date = await client.last_day(hospital) - timedelta(days=1)
    issued = await client.certify(hospital, ada(day=day))
    file = tmp_path / "ada.vaccination"
    file.write_bytes(certificate.write(issued.certificate))

    page = visitor.page
    await visitor.log_in(two_nodes, two_nodes.patient.wallet, "vaccinations")
    await page.get_by_text("Add a certificate").click()
    await page.get_by_label("The certificate's file").set_input_files(file)
    await page.get_by_role("link", name="COVID-19").wait_for()
    await visitor.look("vaccinations")
    await page.get_by_role("link", name="COVID-19").click()
    await page.get_by_role("img", name="The certificate, for another device's camera").first.wait_for()
    assert await page.get_by_role("checkbox", checked=True).count() == 2
    await page.get_by_label("Lot: FF8871").check()
    await visitor.look("vaccinations-one")

    door = await visitor.somebody_else()
    await door.go(two_nodes)
    await door.turn_to("vaccinated")
    texts = qr_codes.write(certificate.show(issued.certificate, ("name", "complete")))
    await door.page.get_by_label("Or the text of its QR code").fill(" ".join(texts))
    await door.page.get_by_role("button", name="Read it").click()
    await door.page.get_by_role("heading", name="Ada Example is completely vaccinated: COVID-19").wait_for()
    shown = await door.page.locator("main").inner_text()
    assert "North Hospital certified that on" in shown
    assert "It is valid as of" in shown
    assert "is this person Ada Example?" in shown
    assert "FF8871" not in shown
    await door.look("vaccinated")

    async def check() -> None:
        await door.page.get_by_label("Or the text of its QR code").fill(" ".join(texts))
        await door.page.get_by_role("button", name="Read it").click()

    await door.page.context.set_offline(True)
    await check()
    await door.page.get_by_text("cannot check whether it has been corrected").wait_for()
    await door.page.context.set_offline(False)
    visitor.complaints.clear()  # of the network that was away
    done = await client.withdraw(hospital, certificate.signing_key(issued.certificate).public)
    await two_nodes.clients[0].wait(done.id, certified=True)
    await check()
    await door.page.get_by_text("The institution took this certificate back.").wait_for()

    (tmp_path / "portal.html").write_bytes(single_file())
    await door.page.context.set_offline(True)
    await door.page.goto((tmp_path / "portal.html").as_uri())
    await door.page.get_by_role("link", name="Vaccination").click()
    await door.page.get_by_label("The network's genesis file").set_input_files(two_nodes.genesis_path)
    await check()
    await door.page.get_by_role("heading", name="Ada Example is completely vaccinated: COVID-19").wait_for()
    await door.look("vaccinated-offline")
