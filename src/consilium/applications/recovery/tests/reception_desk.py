"""Two hospitals with receptionists, and the steps that the browser tests share."""

from __future__ import annotations

import asyncio
import secrets
import time
from dataclasses import dataclass, field
from typing import Any

from playwright.async_api import Locator

from consilium.applications.recovery.routes.patients import MEDICAL_RECORD
from consilium.config.portal_address import addresses
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import RECORD_NUMBERS, Caller, Gateway
from tests.portal import at_work
from tests.portal.picker import pick_patient
from tests.portal.visitor import PASSPHRASE, PHONE, Visitor
from tests.support.servers.notification_servers import Servers
from tests.unit.gateway.protocols.smart.hospital import Provider

WAIT_MINUTES = 10
BORN = "1980-05-17"
FIRST, SECOND = 0, 1
CLERKS = ("Rosa Lindgren", "Felix Baumann")
REGISTRAR = "Registrar"
ROLE = "recovery.receptionist"
AUTHENTICATOR = {
    "protocol": "ctap2",
    "ctap2Version": "ctap2_1",
    "transport": "internal",
    "hasResidentKey": True,
    "hasUserVerification": True,
    "isUserVerified": True,
}


@dataclass
class Hospitals:
    """`registrar` is the first hospital's own system, and `clerks` call the two hospitals' routes."""

    cluster: LocalCluster
    gateways: list[Gateway]
    notifications: Servers
    providers: list[Provider]
    registrar: Caller = field(init=False)
    clerks: list[Caller] = field(init=False)
    second_registrar: Caller | None = None

    async def employ(self) -> None:
        """Enrol the registrar and the clerks, and log them in."""
        self.registrar, *self.clerks = await asyncio.gather(
            self.gateways[FIRST].person(REGISTRAR),
            *(gateway.person(name, ROLE) for gateway, name in zip(self.gateways, CLERKS, strict=True)),
        )

    async def log_in(self) -> None:
        """Get new tokens, which a test needs after it has advanced the clock."""
        self.registrar.token = await self.gateways[FIRST].log_in(REGISTRAR)
        for clerk, gateway, name in zip(self.clerks, self.gateways, CLERKS, strict=True):
            clerk.token = await gateway.log_in(name)

    async def patient(self, given: str, born: str = BORN) -> tuple[bytes, str]:
        """Register a patient at the first hospital, and return the account and the record number."""
        number = secrets.token_hex(4)
        details = {"given": given, "family": "Lovelace", "number": number, "born": born}
        created = await self.clerks[FIRST].post("/apps/recovery/patients", details)
        assert created.status == 201, created.text
        await self.cluster.wait_level()
        return bytes.fromhex(created.json["account"]), number

    async def refer(self, patient: bytes) -> str:
        """Register an existing account at the second hospital, and return its record number there."""
        gateway, number = self.gateways[SECOND], secrets.token_hex(4)
        if self.second_registrar is None:
            self.second_registrar = await gateway.person(REGISTRAR)
        self.second_registrar.token = await gateway.log_in(REGISTRAR)
        identifier = {"type": MEDICAL_RECORD, "system": RECORD_NUMBERS, "value": number}
        resource = {
            "resourceType": "Patient",
            "id": patient.hex(),
            "identifier": [identifier],
            "birthDate": BORN,
        }
        reply = await self.second_registrar.put(f"/fhir/Patient/{patient.hex()}", resource)
        assert reply.json.get("id") == patient.hex(), reply.text
        await gateway.anchored(self.second_registrar, f"Patient/{patient.hex()}")
        return number

    def present(self, hospital: int, record_number: str, **claims: Any) -> None:
        """Choose who logs in next at a hospital's patient identity provider."""
        self.providers[hospital].subject = record_number
        self.providers[hospital].claims = {"birthdate": BORN, "auth_time": int(time.time()), **claims}

    def urls(self) -> list[str]:
        """Return the addresses of the portals, the gateways and the providers."""
        portals = [addresses(self.cluster.nodes[index].config())[0] for index in (FIRST, SECOND)]
        return [
            *portals,
            *(gateway.url for gateway in self.gateways),
            *(provider.issuer for provider in self.providers),
        ]

    async def diagnose(self, patient: bytes, code: str, display: str) -> None:
        condition = {
            "resourceType": "Condition",
            "code": {"coding": [{"system": "http://snomed.info/sct", "code": code, "display": display}]},
            "subject": {"reference": f"Patient/{patient.hex()}"},
        }
        created = await self.registrar.post("/fhir/Condition", condition)
        assert created.status == 201, created.text
        await self.gateways[FIRST].anchored(self.registrar, f"Condition/{created.json['id']}")


@dataclass
class Story:
    """Every browser of one story has the same width and kind of authenticator. Only the phone story runs axe."""

    hospitals: Hospitals
    visitor: Visitor
    width: int = PHONE
    has_prf: bool = True

    async def browser(self) -> Visitor:
        other = await self.visitor.somebody_else()
        await other.page.set_viewport_size({"width": self.width, "height": 900})
        return other

    async def device(self) -> Visitor:
        device = await self.browser()
        devtools = await device.page.context.new_cdp_session(device.page)
        await devtools.send("WebAuthn.enable")
        options = {**AUTHENTICATOR, "hasPrf": self.has_prf}
        await devtools.send("WebAuthn.addVirtualAuthenticator", {"options": options})
        return device

    async def desk(self, hospital: int) -> Visitor:
        desk = await self.browser()
        await at_work.log_in(desk, self.hospitals.cluster, hospital, CLERKS[hospital])
        return desk

    async def look(self, who: Visitor, name: str) -> None:
        if self.width == PHONE:
            await who.look(name)
            await who.page.set_viewport_size({"width": self.width, "height": 900})

    async def protect(self, device: Visitor) -> None:
        """Create a passkey, and choose a passphrase if the passkey cannot derive a key."""
        await button(device, "Create a passkey").click()
        if not self.has_prf:
            await device.page.get_by_text("so you need a passphrase").wait_for()
            await device.page.get_by_label("Choose a passphrase").fill(PASSPHRASE)
            await button(device, "Continue").click()

    async def unlock(self, device: Visitor) -> None:
        if self.has_prf:
            await button(device, "Use my passkey").click()
        else:
            await device.page.get_by_label("Passphrase").fill(PASSPHRASE)
            await button(device, "Unlock").click()

    async def return_to(self, device: Visitor) -> None:
        await self.hospitals.cluster.wait_level()
        await device.page.reload()
        await self.unlock(device)

    async def hand_over(self, desk: Visitor, task: str, device: Visitor) -> None:
        """Carry out a task that gives the device a wallet, for the patient whom the desk shows."""
        await show_code(desk, task)
        await device.page.goto(await link_of(desk))
        await confirm(desk, await number_on(device))
        await self.protect(device)


def button(who: Visitor, name: str) -> Locator:
    return who.page.get_by_role("button", name=name, exact=True)


async def find(desk: Visitor, number: str) -> None:
    await pick_patient(desk.page, number, number)


async def choose_task(desk: Visitor, task: str) -> None:
    """Choose an action in the menu of the patient's banner."""
    await desk.page.locator(".reception-actions summary").click()
    await button(desk, task).click()


async def show_code(desk: Visitor, task: str) -> None:
    await choose_task(desk, task)
    await desk.page.get_by_label("I have checked the patient's photo ID").check()
    await button(desk, "Show the code").click()


async def link_of(host: Visitor) -> str:
    await host.page.get_by_role("img", name="Code to scan").wait_for()
    return await host.page.locator("cs-pairing-host textarea").input_value()


async def number_on(device: Visitor) -> str:
    return await device.page.locator(".spoken-number").inner_text()


async def confirm(host: Visitor, number: str) -> None:
    await host.page.get_by_label("6-digit number").fill(number)
    await button(host, "Confirm the number").click()


async def saved_file(desk: Visitor, label: str) -> Any:
    async with desk.page.expect_download() as saving:
        await button(desk, label).click()
    return await (await saving.value).path()
