"""A document that is too large for one call to the node is recorded, and so are the patient's later writes."""

from __future__ import annotations

import base64
import os

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning"),
]

DOCUMENT_BYTES = int(9.3 * 2**20)


@pytest.mark.parametrize(
    ("document_bytes", "settings"),
    [
        pytest.param(DOCUMENT_BYTES, None, id="default limit"),
        pytest.param(
            3 * 2**20, {"rpc": {"body_bytes_max": 2**20}}, id="lowered limit", marks=pytest.mark.extended
        ),
    ],
)
async def test_a_large_document_and_a_later_allergy_are_recorded(document_bytes, settings):
    async with LocalCluster(3, settings=settings) as cluster, gateway_of(cluster, 0) as gateway:
        ehr, patient = await gateway.service(scope="system/*.cruds"), await gateway.patient("Bea", "Example")
        subject = {"reference": f"Patient/{patient.hex()}"}
        pdf = base64.b64encode(b"%PDF-1.4\n%" + os.urandom(document_bytes)).decode()
        content = [{"attachment": {"contentType": "application/pdf", "data": pdf}}]
        active = {
            "system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical",
            "code": "active",
        }
        resources = {
            "DocumentReference": {"status": "current", "subject": subject, "content": content},
            "AllergyIntolerance": {
                "patient": subject,
                "clinicalStatus": {"coding": [active]},
                "code": {"text": "Amoxicillin"},
            },
        }
        for kind, elements in resources.items():
            reply = await ehr.put(f"/fhir/{kind}/1", {"resourceType": kind, "id": "1", **elements})
            assert reply.status == 201, reply.text[:500]

        async def states():
            replies = [await ehr.get(f"/fhir/{kind}/1/$anchor") for kind in resources]
            return [reply.json["parameter"][0]["valueCode"] for reply in replies]

        assert await LOCAL_POLL.poll(states, lambda found: "pending" not in found) == ["anchored", "anchored"]
        allergies = await ehr.get(f"/fhir/AllergyIntolerance?patient={patient.hex()}")
        assert ("Amoxicillin" in allergies.text, "incomplete" in allergies.text) == (True, False)
        assert (await ehr.get("/fhir/DocumentReference/1")).status == 200
