"""A patient's app gets an application's data only with the scope and in the categories that the patient chose."""

from functools import partial

import pytest

from consilium.appkit import FhirOperation, Response, Routes, sensitivity
from consilium.contracts.kernel.classes import GENERAL, HIV, PSYCHIATRY
from consilium.gateway.app import server
from tests.unit.gateway.protocols.patient_apps.gateway import patient_app, running_gateway

pytestmark = pytest.mark.integration

SCOPE = "launch/patient patient/*.rs __claims.read"
BILLS = {"asthma": set(), "hiv": {HIV}, "depression": {PSYCHIATRY}, "scan": sensitivity.UNCLASSIFIED}


async def list_bills(context, request):
    patient = bytes.fromhex(request.path["id"])
    names = await sensitivity.readable(context, list(BILLS), lambda _: patient, BILLS.get, "Claim")
    return Response({"resourceType": "Parameters", "parameter": [{"name": name} for name in names]})


async def test_the_patient_chooses_the_permission_and_the_categories(database, tmp_path, monkeypatch):
    route = FhirOperation(
        "Patient/{id}/$bills", list_bills, "read", "List bills.", is_read=True, patient_tokens=True
    )
    applications = {"claims": Routes(permissions={"read": "Read bills."}, roles={}, routes=(route,))}
    monkeypatch.setattr(
        server, "InstitutionContext", partial(server.InstitutionContext, applications=applications)
    )
    async with running_gateway(database, tmp_path) as gateway:
        gateway.clients.add(patient_app("wallet", scope=SCOPE))
        request, _ = await gateway.launch(SCOPE, client_id="wallet")
        _, description = await gateway.portal("GET", request)
        assert [choice["scope"] for choice in description["choices"]] == ["patient/*.rs", "__claims.read"]

        async def bills(chosen, *categories):
            code = await gateway.code(chosen, SCOPE, "wallet", classes=(GENERAL, *categories))
            _, tokens = await gateway.oauth("token", client_id="wallet", **code)
            status, body = await gateway.request(tokens, f"Patient/{gateway.patient}/$bills")
            return [parameter["name"] for parameter in body["parameter"]] if status == 200 else status

        assert await bills("patient/Condition.rs") == 403
        assert await bills("__claims.read") == ["asthma"]
        assert await bills("__claims.read", HIV) == ["asthma", "hiv"]
        assert await bills("__claims.read", *sensitivity.UNCLASSIFIED) == list(BILLS)
