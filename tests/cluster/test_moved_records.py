"""In strict mode and under the default consent, misfiled records leave another institution's view despite a hold."""

import uuid

import pytest

from consilium import sdk
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    create,
    enrol_and_claim,
    expect,
    now,
    result_of,
    search,
    segment,
    send,
    sodium_report,
    status_of,
    strict_gateway,
)
from tests.unit.formats.decision_support.examples import allergy, order
from tests.unit.gateway.protocols.ihe.record_moves_fixtures import record_of

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(400)]

AMOXICILLIN = order("rxnorm|308191|Amoxicillin 500 MG Oral Capsule", id="a")


async def amoxicillin_alerts(doctor, patient):
    orders = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": AMOXICILLIN}]}
    context = {"userId": "Practitioner/moss", "patientId": patient, "draftOrders": orders}
    request = {"hook": "order-sign", "hookInstance": str(uuid.uuid4()), "context": context}
    reply = await doctor.post("/cds-services/order-sign", request)
    assert reply.status == 200, reply.text
    return [card["source"]["topic"]["code"] for card in reply.json["cards"]]


def visit(cluster, patient):
    return {
        "resourceType": "Encounter",
        "status": "arrived",
        "class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "AMB"},
        "subject": {"reference": f"Patient/{patient}"},
        "period": {"start": now(cluster).isoformat()},
    }


async def test_a_moved_allergy_and_result_leave_the_family_doctors_chart_and_alerts(reserved_port):
    port = reserved_port()
    async with LocalCluster(2) as cluster:
        account = await enrol_and_claim(cluster, port)
        wrong, institution = account.hex(), cluster.session(HOSPITAL)
        async with (
            strict_gateway(cluster, HOSPITAL, mllp_port=str(port)) as hospital,
            strict_gateway(cluster, PRACTICE) as practice,
        ):
            ward_doctor = await hospital.person("Dr Lee", "clinician", licensed=True)
            family_doctor = await practice.person("Dr Moss", "clinician", licensed=True)
            hospital_ehr = await hospital.service(scope="system/*.cruds")
            practice_ehr = await practice.service(scope="system/*.cruds")
            right = (await hospital.patient("Edith", "Voss")).hex()
            await create(practice, practice_ehr, visit(cluster, wrong))
            subscription = {"resourceType": "Subscription", "status": "requested", "reason": "Results"}
            subscription |= {"criteria": "Observation?code=2951-2", "channel": {"type": "websocket"}}
            subscribed = await practice_ehr.post("/fhir/Subscription", subscription)
            assert subscribed.status == 201, subscribed.text
            events_path = f"/fhir/Subscription/{subscribed.json['id']}/$events?content=id-only"

            admitted = f"{now(cluster):%Y%m%d%H%M%S%z}"
            await send(
                cluster, port, "ADT^A01^ADT_A01", segment("PV1", {1: "1", 2: "I", 19: "V1", 44: admitted})
            )
            await send(cluster, port, "ORU^R01^ORU_R01", *sodium_report(admitted, "F", 118))
            await create(hospital, hospital_ehr, allergy(patient={"reference": f"Patient/{wrong}"}))
            for doctor in (ward_doctor, family_doctor):
                await expect(doctor, "Observation", wrong, result_of, [("final", 118)])
                await expect(doctor, "AllergyIntolerance", wrong, lambda found: True, [True])
            summary_path = f"/fhir/Patient/{wrong}/$summary"
            assert "penicillin" in (await family_doctor.get(summary_path)).text
            assert "allergy" in await amoxicillin_alerts(family_doctor, wrong)
            (result,) = await search(family_doctor, "Observation", wrong)
            events = await LOCAL_POLL.poll(
                lambda: practice_ehr.get(events_path), lambda reply: result["id"] in reply.text
            )
            assert result["id"] in events.text
            await sdk.erasure.hold(
                institution, account, "legal-claims", not_after_ms=institution.clock_ms + DAY_MS
            )

            async def move(resource):
                record = record_of(resource)
                related = await ward_doctor.get(f"/staff/moves/{wrong}/{record}")
                assert related.status == 200, related.text
                body = {"records": [record, *related.json["related"]], "to": right, "reason": "Wrong label."}
                return await ward_doctor.post(f"/staff/moves/{wrong}", body)

            (misfiled_allergy,) = await search(ward_doctor, "AllergyIntolerance", wrong)
            for resource in (misfiled_allergy, result):
                moved = await move(resource)
                assert moved.status == 200, moved.text
            for resource_type in ("AllergyIntolerance", "Observation", "DiagnosticReport"):
                await expect(family_doctor, resource_type, wrong, str, [])
            summary = await family_doctor.get(summary_path)
            assert summary.status == 200
            assert "penicillin" not in summary.text
            assert "2951-2" not in summary.text
            assert "allergy" not in await amoxicillin_alerts(family_doctor, wrong)
            assert (
                await family_doctor.get(f"/fhir/AllergyIntolerance/{misfiled_allergy['id']}")
            ).status == 410
            events = await LOCAL_POLL.poll(
                lambda: practice_ehr.get(events_path), lambda reply: '"DELETE"' in reply.text
            )
            assert '"DELETE"' in events.text, events.text

            (stay,) = [
                found
                for found in await search(ward_doctor, "Encounter", wrong)
                if found["status"] == "in-progress"
            ]
            moved = await move(stay)
            assert moved.status == 200, moved.text
            await expect(family_doctor, "Encounter", wrong, status_of, ["arrived"])
            # The admission was the hospital's only care of the wrong patient, so a colleague now needs a reason.
            colleague = await hospital.person("Dr Kim", "clinician", licensed=True)
            assert await search(colleague, "Observation", wrong) is None
            await expect(colleague, "Observation", right, result_of, [("final", 118)])
