"""A patient's own wallet app gets their cards through a standalone SMART launch, and nobody else's."""

from __future__ import annotations

import json
from functools import partial
from pathlib import Path

import pytest

from consilium.applications.vaccination import client
from consilium.applications.vaccination.database import doses
from consilium.applications.vaccination.database.schema import SCHEMA
from consilium.applications.vaccination.formats.health_cards import inputs, jws, verification
from consilium.applications.vaccination.model.dose import Dose
from consilium.applications.vaccination.model.entry import PersonName
from consilium.applications.vaccination.routes import ROUTES
from consilium.applications.vaccination.tests.clinic import CALLED, ada, permit
from consilium.applications.vaccination.workflows.registry import reference_of
from consilium.database import Database
from consilium.gateway.app import server
from tests.support.databases import database as database, database_url as database_url
from tests.unit.gateway.protocols.patient_apps.gateway import patient_app, running_gateway

pytestmark = pytest.mark.integration

SCOPE = "launch/patient patient/*.rs __vaccination.issue"
REQUEST = {
    "resourceType": "Parameters",
    "parameter": [{"name": "credentialType", "valueUri": "Immunization"}],
}


@pytest.mark.extended
async def test_a_wallet_needs_the_permission_and_the_patients_consent_to_immunizations(
    database: Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with_routes = partial(server.InstitutionContext, applications={"vaccination": ROUTES})
    monkeypatch.setattr(server, "InstitutionContext", with_routes)
    async with running_gateway(database, tmp_path) as gateway:
        care = gateway.care
        await permit(care)
        reference = reference_of((await client.certify(care.north, ada())).certificate)
        database.prepare(SCHEMA)
        with database.write() as transaction:
            dose = Dose(
                care.petra.identity, ada(), PersonName(), "certified", certificate=reference, performer=CALLED
            )
            doses.put(transaction, dose)
        gateway.clients.add(patient_app("wallet", scope=SCOPE))

        async def issue(
            chosen: str, scope: str = SCOPE, patient: str = gateway.patient
        ) -> tuple[int, object]:
            code = await gateway.code(chosen, scope, "wallet")
            _, tokens = await gateway.oauth("token", client_id="wallet", **code)
            status, body = await gateway.request(
                tokens, f"Patient/{patient}/$health-cards-issue", "POST", REQUEST
            )
            return status, body

        status, body = await issue("patient/Immunization.rs __vaccination.issue")
        assert status == 200, body
        (card,) = inputs.read(json.dumps(body).encode()).cards
        assert verification.summarise(jws.decode(card).bundle)["patient"]["name"] == "Ada Example"
        assert (await issue("patient/Observation.rs __vaccination.issue"))[0] == 403
        assert (await issue("patient/Immunization.rs"))[0] == 403
        assert (await issue("patient/Immunization.rs", "launch/patient patient/*.rs"))[0] == 403
        assert (await issue("patient/Immunization.rs __vaccination.issue", patient="ab" * 16))[0] in (
            403,
            404,
        )
