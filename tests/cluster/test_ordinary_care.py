"""Under the default consent and in strict mode, a patient's doctors see her ordinary care without stating a reason."""

import asyncio
import base64

import pytest

from consilium.client.operations.network.history import records_of
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import open_database
from consilium.gateway.workflows.oversight import access_tables
from consilium.runtime.clock import wall_ms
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

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(400)]

ENROLLED_DAYS_AGO = 730
DISCHARGE_SUMMARY = (
    "Dear colleague, Mrs Quillon was admitted with dehydration and an acute kidney injury. She has recovered with "
    "fluids. Please stop ramipril and metformin, and check her creatinine in one week."
)
SENSITIVE_LETTER = (
    "Dear colleague, we saw Mrs Quillon on the ward. She has been living with HIV for six years, and she should "
    "continue her tablets as before."
)


def letter(patient, code, title, text):
    attachment = {"contentType": "text/plain", "data": base64.b64encode(text.encode()).decode()}
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": {"coding": [{"system": "http://loinc.org", "code": code, "display": title}]},
        "subject": {"reference": f"Patient/{patient}"},
        "content": [{"attachment": attachment}],
    }


def has_stored_accesses(cluster, account):
    with open_database(cluster.nodes[HOSPITAL].config(), cluster.session(HOSPITAL).wallet) as database:
        database.prepare(access_tables.SCHEMA)
        with database.read() as transaction:
            return any(transaction.rows_of(access_tables.ACCESSES, account))


async def test_a_patient_goes_from_admission_to_her_family_doctor_under_the_default_consent(reserved_port):
    settings, port = {"intake": {"screen_letters": True}}, reserved_port()
    async with LocalCluster(
        2, settings=settings, begins_ms=wall_ms() - ENROLLED_DAYS_AGO * DAY_MS
    ) as cluster:
        account = await enrol_and_claim(cluster, port)
        patient = account.hex()
        await cluster.pass_time(seconds=(wall_ms() - cluster.session(HOSPITAL).clock_ms) // 1_000)
        async with (
            strict_gateway(cluster, HOSPITAL, mllp_port=str(port)) as hospital,
            strict_gateway(cluster, PRACTICE) as practice,
        ):
            ward_doctor = await hospital.person("Dr Lee", "clinician", licensed=True)
            family_doctor = await practice.person("Dr Moss", "clinician", licensed=True)
            for doctor in (ward_doctor, family_doctor):
                assert await search(doctor, "Observation", patient) is None

            admitted = f"{now(cluster):%Y%m%d%H%M%S%z}"
            stay = {1: "1", 2: "I", 19: "V1", 44: admitted}
            await send(cluster, port, "ADT^A01^ADT_A01", segment("PV1", stay))
            await expect(ward_doctor, "Encounter", patient, status_of, ["in-progress"])
            await send(cluster, port, "ORU^R01^ORU_R01", *sodium_report(admitted, "F", 118))
            await expect(ward_doctor, "Observation", patient, result_of, [("final", 118)])
            await send(cluster, port, "ORU^R01^ORU_R01", *sodium_report(admitted, "C", 139))
            await expect(ward_doctor, "Observation", patient, result_of, [("corrected", 139)])

            hospital_ehr = await hospital.service(scope="system/*.cruds")
            summary_id = await create(
                hospital, hospital_ehr, letter(patient, "18842-5", "Discharge summary", DISCHARGE_SUMMARY)
            )
            sensitive_id = await create(
                hospital, hospital_ehr, letter(patient, "11488-4", "Consult note", SENSITIVE_LETTER)
            )
            await send(cluster, port, "ADT^A03^ADT_A03", segment("PV1", stay | {45: "{now}"}))
            await expect(ward_doctor, "Encounter", patient, status_of, ["finished"])

            visit = {
                "resourceType": "Encounter",
                "status": "arrived",
                "class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "AMB"},
                "subject": {"reference": f"Patient/{patient}"},
                "period": {"start": now(cluster).isoformat()},
            }
            await create(practice, await practice.service(scope="system/*.cruds"), visit)
            await expect(family_doctor, "Encounter", patient, status_of, ["arrived", "finished"])
            await expect(family_doctor, "Observation", patient, result_of, [("corrected", 139)])

            lines = await records_of(cluster.clients[PRACTICE], account)
            assert sensitive_id in {line.record.hex() for line in lines if line.visible}
            assert all(line.written.is_confirmed for line in lines)
            # The hospital's own doctors may read what it wrote, but the letter about HIV does not leave it.
            documents = await search(family_doctor, "DocumentReference", patient)
            attachments = {document["id"]: document["content"][0]["attachment"] for document in documents}
            # The other documents are the original HL7 v2 messages.
            letters = {
                document_id: base64.b64decode(attachment["data"]).decode()
                for document_id, attachment in attachments.items()
                if attachment["contentType"] == "text/plain"
            }
            assert letters == {summary_id: DISCHARGE_SUMMARY}
            assert (await family_doctor.get(f"/fhir/DocumentReference/{sensitive_id}")).status in (403, 404)
            await cluster.wait_level()
            # The gateway fills the auditor's tables before anybody searches.
            assert await LOCAL_POLL.poll(lambda: asyncio.to_thread(has_stored_accesses, cluster, account))
            for gateway, doctors in ((hospital, (ward_doctor, family_doctor)), (practice, (family_doctor,))):
                auditor = await gateway.person("Audrey", "audit.auditor")
                audit = (await auditor.get(f"/apps/audit/accesses?patient={patient}")).json
                readers = {access["reader"] for access in audit["accesses"]}
                assert {doctor.wallet.identity.hex() for doctor in doctors} <= readers
                assert (audit["flags"], audit["gaps"]) == ([], [])
                assert (await auditor.get("/apps/audit/accesses")).json["flags"] == []
