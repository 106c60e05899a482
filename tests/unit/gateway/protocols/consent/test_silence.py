"""Nobody learns from a denial whether there is something behind it: two patients, of whom one has records."""

from __future__ import annotations

from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.wallet import Wallet
from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.consent.routes import routes
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.testkit.memory.network import later, network, staff

pytestmark = pytest.mark.integration

ASKED = (
    "Patient/{id}",
    "Patient/{id}/$everything",
    "Patient/{id}/_history",
    "Patient?_id={id}",
    "Observation?patient={id}",
    "Observation?patient={id}&_summary=count",
    "Condition?patient={id}&_include=Condition:encounter",
    "Consent?patient={id}",
    "Consent?patient={id}&status=active",
    "AuditEvent?patient={id}",
    "AuditEvent/$proof?patient={id}",
)


class One:
    """Whoever asks is the same practitioner."""

    def __init__(self, asker: FhirRequester) -> None:
        self.one = asker

    async def asker(self, token: str) -> FhirRequester:
        return self.one


@pytest.mark.extended
@pytest.mark.parametrize("purpose", ["TREAT", "BTG"])
async def test_hidden_records_do_not_change_any_byte_of_a_response(database, purpose: str) -> None:
    async with network() as care:
        await care.import_notes(3)
        await consent.grant(
            care.patient, care.south.identity, ["TREAT"], not_after_ms=later(care), effect="deny"
        )
        await consent.grant(care.patient, care.west.identity, ["TREAT"], not_after_ms=later(care))
        nora = Wallet.create("nora", "patient")
        await records.enrol(care.north, "patient", nora)
        await records.open_compartments(care.session(nora), nora, care.north.identity, lambda kept: None)
        await care.tick()
        dora = One(FhirRequester(care.session(await staff(care.south, "dora"))))
        charts = OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms)  # type: ignore[list-item]

        async def health() -> dict[str, Any]:
            return {"healthy": True}

        deciding = routes(dora, Drafts(database), None, AccountingCache())
        app = application(routes_of(dora, charts, health, deciding), base="https://clinic.example/fhir")
        async with TestClient(TestServer(app)) as http:
            for path in ASKED:
                told = set()
                for patient in (care.petra.identity, nora.identity, b"\x5a" * 16):
                    headers = {"Authorization": "Bearer dora", "Purpose-Of-Use": purpose}
                    async with http.get(f"/fhir/{path.format(id=patient.hex())}", headers=headers) as answer:
                        raw = (await answer.read()).replace(patient.hex().encode(), b"ID")
                        named = {name: value for name, value in answer.headers.items() if name != "Date"}
                        told.add((answer.status, raw, str(named)))
                assert len(told) == 1, (path, told)
