"""A hospital's daily work creates care relationships, and a death in its own record suspends that work."""

from datetime import UTC, datetime

import pytest

from consilium import sdk
from consilium.client.operations.charts import patient_data
from consilium.contracts.kernel.calendar import DAY_MS
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, gateway_of
from tests.cluster.guests import two_hospitals as two_hospitals

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

WALK_INS = "/apps/visit/walk-ins"
SORE_THROAT = {"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "J02.9"}


async def eventually(condition):
    assert await LOCAL_POLL.poll(condition)


async def is_asked(reader, patient):
    reply = await reader.get(f"/fhir/Condition?patient={patient.hex()}")
    assert reply.status == 200 or "gateway.reason_required" in reply.text, reply.text
    return reply.status == 403


async def care_in_log(session):
    responses = await patient_data.staff_reads_of(session)
    return {read.care.kind for reads in responses.items.values() for read in reads if read.care}


async def test_a_walk_in_and_an_admission_replace_the_reason_and_the_flag(two_hospitals):
    cluster, clinic, ada = two_hospitals, two_hospitals.session(0), two_hospitals.patient
    patient = ada.identity
    await sdk.consent.grant(ada, clinic.identity, ["TREAT"], not_after_ms=clinic.clock_ms + DAY_MS)
    await sdk.writing.invite(ada, clinic.identity)
    async with gateway_of(cluster, 0, require_reason="true", filing_delay_s="0") as gateway:
        lee = await gateway.person("Dr Lee", "visit.clinician", "visit.reception", licensed=True)
        moss = await gateway.person("Dr Moss", "visit.clinician", licensed=True)
        auditor = await gateway.person("Audrey", "audit.auditor")
        await cluster.wait_level()
        assert [await is_asked(doctor, patient) for doctor in (lee, moss)] == [True, True]

        # Dr Lee checks Ada in herself, so only her colleague needs no reason, also after the visit is filed.
        reply = await lee.post(WALK_INS, {"patient": patient.hex(), "is_self_paid": True})
        assert reply.status == 201, reply.text
        visit = f"/apps/visit/appointments/{reply.json['id']}"
        assert [await is_asked(doctor, patient) for doctor in (lee, moss)] == [True, False]
        reply = await moss.post(f"{visit}/finish", {"diagnoses": [SORE_THROAT], "is_self_paid": False})
        assert reply.status == 422, reply.text
        reply = await moss.post(f"{visit}/finish", {"diagnoses": [SORE_THROAT]})
        assert (reply.status, reply.json["status"]) == (200, "finished"), reply.text

        async def names_the_visit():
            return await care_in_log(ada) == {"visit"}

        await eventually(names_the_visit)
        assert await is_asked(lee, patient)
        assert (await moss.post(f"{visit}/retract")).status == 200
        assert await is_asked(moss, patient)

        # Dr Moss admits her through FHIR.
        admission = {
            "resourceType": "Encounter",
            "status": "in-progress",
            "class": {"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "IMP"},
            "subject": {"reference": f"Patient/{patient.hex()}"},
            "period": {"start": datetime.fromtimestamp(clinic.clock_ms // 1_000, UTC).isoformat()},
        }
        reply = await moss.post("/fhir/Encounter", admission)
        assert reply.status == 201, reply.text

        async def is_admitted():
            return not await is_asked(lee, patient)

        await eventually(is_admitted)
        assert await is_asked(moss, patient)
        await cluster.wait_level()
        audit = (await auditor.get(f"/apps/audit/accesses?patient={patient.hex()}")).json
        readers = {doctor.wallet.identity.hex() for doctor in (lee, moss)}
        assert readers <= {access["reader"] for access in audit["accesses"]}
        assert [
            flag for flag in audit["flags"] if flag["rule"] == "relationship" and flag["reader"] in readers
        ] == []


async def test_a_recorded_death_suspends_the_hospitals_work_until_it_is_corrected(two_hospitals):
    cluster = two_hospitals
    async with gateway_of(cluster, 0) as gateway:
        desk = await gateway.person("Rita", "visit.reception", "recovery.receptionist")
        reviewer = await gateway.person("Dr Lee", "console.reviewer", licensed=True)
        ehr = await gateway.service(scope="system/*.cruds")
        number = {"type": {"coding": [{"code": "MR"}]}, "system": RECORD_NUMBERS, "value": "77"}
        person = {"resourceType": "Patient", "id": "ben", "identifier": [number], "birthDate": "1950-02-03"}
        person["name"] = [{"family": "Okafor", "given": ["Ben"]}]
        reply = await ehr.put("/fhir/Patient/ben", person | {"deceasedDateTime": "2026-01-01"})
        assert reply.status == 201, reply.text

        async def find_accounts():
            return (await desk.post("/staff/patients/_search", {"text": "Okafor"})).json["patients"]

        patient = (await LOCAL_POLL.poll(find_accounts))[0]["id"]

        async def invitation_error():
            return (await desk.post("/apps/recovery/invitations", {"patient": patient})).text

        async def is_suspended():
            return "death.in_effect" in await invitation_error()

        await eventually(is_suspended)
        reply = await desk.post(WALK_INS, {"patient": patient})
        assert (reply.status, reply.json["issue"][0]["expression"]) == (422, ["is_confirmed_alive"])
        for _ in range(2):
            reply = await desk.post(WALK_INS, {"patient": patient, "is_confirmed_alive": True}, key="once")
            assert (reply.status, reply.json["death"]) == (201, "deceased"), reply.text
        review = await reviewer.get("/staff/review")
        assert [item["kind"] for item in review.json["items"]] == ["death-conflict"]

        assert (await ehr.put("/fhir/Patient/ben", person)).status == 200

        async def is_restored():
            return not await is_suspended()

        await eventually(is_restored)
        reply = await desk.post(WALK_INS, {"patient": patient})
        assert (reply.status, reply.json["death"]) == (201, None), reply.text
