"""Fixtures and sample data that `test_fhir_endpoint.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import time

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.cluster.endpoint import Endpoint

HOSPITAL, CLINIC = 0, 1
DAY_MS = 86_400_000


class Ward:
    """A patient of the hospital, and a practitioner of the clinic whose systems read over FHIR."""

    def __init__(self, cluster: LocalCluster, clinic: int = CLINIC) -> None:
        self.cluster = cluster
        self.hospital, self.clinic = cluster.session(HOSPITAL), cluster.session(clinic)
        self.lee = Wallet.create("Lee", "practitioner")

    async def admit(self, resources: int = 40) -> None:
        kept: list[Wallet] = []
        ada = Wallet.create("Ada", "patient")
        made = generate_bundle(1, resources)
        await sdk.fhir.import_bundle(self.hospital, ada, made, self.cluster.clients[:3], save=kept.append)
        self.patient = self.cluster.session(HOSPITAL, kept[-1])
        self.who = ada.identity.hex()
        await sdk.records.enrol(self.clinic, "practitioner", self.lee)

    async def permit(self) -> bytes:
        until_ms = self.patient.clock_ms + DAY_MS
        every = sdk.consent.EVERYTHING
        consent, _ = await sdk.consent.grant(
            self.patient, self.clinic.identity, ["TREAT"], not_after_ms=until_ms, compartments=every
        )
        await self.cluster.wait_level()
        return consent

    async def decisions(self) -> int:
        """How often a reading of the patient's chart was decided."""
        await self.cluster.wait_level()
        lines = await sdk.history.accesses_of(self.cluster.clients[HOSPITAL], self.patient.identity)
        return len({line.transaction for line in lines})


async def until_status(endpoint: Endpoint, path: str, status: int, within_s: float) -> float:
    """How long it takes until a request is answered so (s)."""
    begun = time.monotonic()
    headers = {"Authorization": f"Bearer {endpoint.token}"}
    while True:
        asked = time.monotonic()
        async with endpoint.http.get(f"{endpoint.url}/{path}", headers=headers) as answer:
            if answer.status == status:
                return time.monotonic() - begun
        assert asked - begun < within_s, f"{path}: still {answer.status}"
        await asyncio.sleep(0.05)
