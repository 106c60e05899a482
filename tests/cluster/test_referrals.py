"""Two EHRs refer a patient and order a test through FHIR alone, in strict mode and with the default consent."""

import asyncio
import base64
import json
import secrets
from datetime import timedelta

import pytest

from consilium import sdk
from consilium.client.events import events_of
from consilium.client.patient_calls import PatientChannel
from consilium.contracts.access import accounting
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.database import inbox, member_notices, open_database, referrals
from consilium.gateway.workflows.inbox.receipts import ACKNOWLEDGED
from consilium.ledger import codec
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.ordinary_care_fixtures import (
    HOSPITAL,
    PRACTICE,
    claimed_session,
    create,
    now,
    search,
    segment,
    send,
    strict_gateway,
)

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(500)]

SNOMED, LOINC = "http://snomed.info/sct", "http://loinc.org"


def letter(patient, code, text, **elements):
    attachment = {"contentType": "text/plain", "data": base64.b64encode(text.encode()).decode()}
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": {"coding": [{"system": LOINC, "code": code}]},
        "subject": {"reference": f"Patient/{patient}"},
        "content": [{"attachment": attachment}],
        **elements,
    }


def task(patient, request_id, status, **elements):
    return {
        "resourceType": "Task",
        "identifier": [{"system": "urn:example:tasks", "value": secrets.token_hex(4)}],
        "status": status,
        "intent": "order",
        "for": {"reference": f"Patient/{patient}"},
        "basedOn": [{"reference": f"ServiceRequest/{request_id}"}],
        **elements,
    }


async def eventually(read, expected):
    assert await LOCAL_POLL.poll(read, lambda value: value == expected) == expected


async def summaries(ehr, role):
    """Return an EHR's summarising Tasks by the ids of their requests."""
    tasks = {}
    for state in ("open", "closed"):
        reply = await ehr.get(f"/fhir/ServiceRequest/$referrals?role={role}&state={state}")
        assert reply.status == 200, reply.text
        tasks |= {
            entry["resource"]["focus"]["reference"][-32:]: entry["resource"]
            for entry in reply.json.get("entry", [])
        }
    return tasks


async def expect_state(ehr, role, request_id, state):
    async def read():
        summary = (await summaries(ehr, role)).get(request_id)
        return summary and summary["businessStatus"]["coding"][0]["code"]

    await eventually(read, state)


async def expect_inbox(doctor, *expected):
    """Wait for open items, each given as its kind, and the value and change of its first part."""

    async def read():
        items = (await doctor.get("/staff/inbox")).json["items"]
        return sorted((item["kind"], item["parts"][0]["value"], item["parts"][0]["change"]) for item in items)

    await eventually(read, sorted(expected))


async def test_a_referral_and_an_order_go_from_one_ehr_to_another_and_back(reserved_port):
    port, laboratory_port = reserved_port(), reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port, [HOSPITAL])
        account, patient = ada.identity, ada.identity.hex()
        # The hospital that enrolled Ada sends, and the other member has never heard of her.
        sender_id, recipient_id = (cluster.session(index).identity for index in (HOSPITAL, PRACTICE))

        def database_of(index):
            return open_database(cluster.nodes[index].config(), cluster.session(index).wallet)

        async def grant(institution, compartments=None):
            until_ms = ada.clock_ms + 365 * DAY_MS
            await sdk.consent.grant(
                ada, institution, ["TREAT"], not_after_ms=until_ms, compartments=compartments
            )

        async def patient_view(request_id):
            channel = await PatientChannel.open(ada, "referrals", sender_id)
            return next(
                view for view in json.loads(await channel.call("list")) if view["request"] == request_id
            )

        async with (
            strict_gateway(cluster, HOSPITAL) as sending,
            strict_gateway(cluster, PRACTICE, mllp_port=str(laboratory_port)) as receiving,
        ):
            sender, recipient = [await side.service(scope="system/*.cruds") for side in (sending, receiving)]
            lee = await sending.person("Dr Lee", "clinician", licensed=True)
            moss = await receiving.person("Dr Moss", "clinician", licensed=True)

            def order(title, **elements):
                return {
                    "resourceType": "ServiceRequest",
                    "status": "active",
                    "intent": "order",
                    "category": [{"coding": [{"system": SNOMED, "code": "3457005"}]}],
                    "code": {"text": title},
                    "subject": {"reference": f"Patient/{patient}"},
                    "authoredOn": now(cluster).isoformat(),
                    "requester": {"reference": f"Practitioner/{lee.wallet.identity.hex()}"},
                    "performer": [{"reference": f"Organization/{recipient_id.hex()}"}],
                    **elements,
                }

            text = (
                "Dear colleague, please see Mrs Quillon, because her kidney function has been getting worse."
            )
            letter_id = await create(sending, sender, letter(patient, "57133-1", text))
            links = [{"reference": f"DocumentReference/{letter_id}"}]
            referral_id = await create(sending, sender, order("Kidney clinic", supportingInfo=links))
            await create(sending, sender, task(patient, referral_id, "requested"))

            await expect_state(sender, "sender", referral_id, "waiting")
            (need,) = (await patient_view(referral_id))["needs"]
            assert need["institution"] == recipient_id.hex()
            (proposal,) = [
                one for one in await search(sender, "Consent", patient) if one["status"] == "proposed"
            ]
            assert proposal["identifier"][0]["value"] == f"ServiceRequest/{referral_id}"
            with database_of(PRACTICE) as database, database.read() as transaction:
                assert referrals.of_patient(transaction, account) == []
                assert member_notices.received(transaction, ("referral",), 1) == []
            assert await search(moss, "DocumentReference", patient) is None

            await grant(recipient_id)
            await expect_state(recipient, "recipient", referral_id, "sent")
            await expect_inbox(moss, ("referral", "", ""))
            (item,) = (await moss.get("/staff/inbox")).json["items"]
            assert item["patient"]["name"] == "Ada Quillon"
            page = (await moss.get(item["link"].replace("#", "/staff"))).json
            assert (page["title"], page["letters"]) == ("Kidney clinic", [f"DocumentReference/{letter_id}"])
            assert letter_id in [
                document["id"] for document in await search(moss, "DocumentReference", patient)
            ]
            assert all(one["status"] != "proposed" for one in await search(sender, "Consent", patient))

            await create(receiving, recipient, task(patient, referral_id, "accepted"))
            await expect_state(sender, "sender", referral_id, "accepted")
            await expect_inbox(moss)

            start = now(cluster) + timedelta(days=40)
            based_on = [{"reference": f"ServiceRequest/{referral_id}"}]
            booking = {
                "resourceType": "Appointment",
                "status": "booked",
                "start": start.isoformat(),
                "end": (start + timedelta(minutes=30)).isoformat(),
                "basedOn": based_on,
                "participant": [{"actor": {"reference": f"Patient/{patient}"}, "status": "accepted"}],
            }
            await create(receiving, recipient, booking)
            await expect_state(sender, "sender", referral_id, "booked")
            with database_of(HOSPITAL) as database, database.read() as transaction:
                (overdue,) = [
                    one for one in inbox.of_patient(transaction, account) if one.kind == "overdue-referral"
                ]
            assert overdue.due_ms == start.timestamp() * 1_000 + 14 * DAY_MS

            # The recipient loses its row, as in a restore, and the sender's next notice brings back every step.
            with database_of(PRACTICE) as database, database.write() as transaction:
                transaction.execute(referrals.REFERRALS.delete())
            text = (
                "Dear colleague, her latest blood test was a little better than the one that I sent before."
            )
            await create(sending, sender, letter(patient, "57133-1", text, context={"related": based_on}))
            await expect_state(recipient, "recipient", referral_id, "booked")
            await expect_inbox(lee)
            await expect_inbox(moss)

            text = "Dear colleague, we saw Mrs Quillon today. Please stop ramipril, and check her creatinine in a week."
            await create(
                receiving, recipient, letter(patient, "11488-4", text, context={"related": based_on})
            )
            await expect_state(sender, "sender", referral_id, "replied")
            await expect_inbox(lee, ("letter", "", ""))
            steps = [step["name"] for step in (await patient_view(referral_id))["steps"]]
            assert steps == ["sent", "accepted", "booked", "replied"]

            declined_id = await create(sending, sender, order("Eye clinic"))
            await expect_state(recipient, "recipient", declined_id, "sent")
            reason = "We have no eye clinic at this site, so please refer her to the university hospital."
            await create(
                receiving, recipient, task(patient, declined_id, "rejected", statusReason={"text": reason})
            )
            await expect_inbox(lee, ("letter", "", ""), ("declined", reason, ""))

            # A sensitive referral needs more than the default consent, and its cancellation reaches the recipient.
            label = {
                "security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]
            }
            sensitive_id = await create(sending, sender, order("Infection clinic", meta=label))
            await expect_state(sender, "sender", sensitive_id, "waiting")
            needs = (await patient_view(sensitive_id))["needs"]
            assert [need["institution"] for need in needs] == [recipient_id.hex(), sender_id.hex()]
            assert sensitive_id not in await summaries(recipient, "recipient")
            await grant(recipient_id, list(map(bytes.fromhex, needs[0]["compartments"])))
            await expect_inbox(moss, ("referral", "", ""))
            answer_id = await create(receiving, recipient, task(patient, sensitive_id, "received"))
            request_record, answer_record = await ada.states(
                RECORDS, [bytes.fromhex(sensitive_id), bytes.fromhex(answer_id)]
            )
            assert answer_record.compartment in (request_record.compartment, *request_record.also)
            revoked = order("Infection clinic", meta=label, id=sensitive_id, status="revoked")
            assert (await sender.put(f"/fhir/ServiceRequest/{sensitive_id}", revoked)).status == 200
            await expect_state(recipient, "recipient", sensitive_id, "cancelled")
            await expect_inbox(moss, ("referral", "", "withdrawn"))

            potassium = {"coding": [{"system": LOINC, "code": "2823-3"}], "text": "Potassium"}
            number = [{"system": "urn:example:orders", "value": "P4711"}]
            laboratory = [{"coding": [{"system": SNOMED, "code": "108252007"}]}]
            order_id = await create(
                sending, sender, order("", code=potassium, category=laboratory, identifier=number)
            )
            await expect_inbox(moss, ("referral", "", "withdrawn"), ("order", "", ""))
            await create(receiving, recipient, task(patient, order_id, "accepted"))
            await expect_state(sender, "sender", order_id, "accepted")
            # The laboratory's system registers Ada, so that its message finds her account.
            record_number = {
                "type": {"coding": [{"code": "MR"}]},
                "system": "urn:oid:2.999.7.2",
                "value": "81221",
            }
            person = {"resourceType": "Patient", "id": patient, "identifier": [record_number]}
            person |= {"name": [{"family": "Quillon", "given": ["Ada"]}], "birthDate": "1961-04-12"}
            registration = await recipient.put(f"/fhir/Patient/{patient}", person)
            assert registration.status in (200, 201), registration.text
            test = "2823-3^Potassium^LN"
            report = segment("OBR", {1: "1", 2: "P4711", 3: "L1", 4: test, 7: "{now}", 22: "{now}", 25: "F"})
            await send(
                cluster,
                laboratory_port,
                "ORU^R01^ORU_R01",
                report,
                f"OBX|1|NM|{test}||6.9|mmol/L^^UCUM||HH|||F",
            )
            await expect_state(sender, "sender", order_id, "replied")

            async def is_told():
                items = (await lee.get("/staff/inbox")).json["items"]
                return [item["is_responsible"] for item in items if item["is_critical"]]

            await eventually(is_told, [True])
            critical = (await lee.get("/staff/inbox")).json["items"][0]
            await lee.post(f"/staff/inbox/{critical['id']}/acknowledgement", {"version": critical["version"]})

            def senders_of_receipts():
                with database_of(PRACTICE) as database, database.read() as transaction:
                    return [
                        notice.member for notice in member_notices.received(transaction, (ACKNOWLEDGED,), 9)
                    ]

            await eventually(lambda: asyncio.to_thread(senders_of_receipts), [sender_id])
            await expect_inbox(moss, ("referral", "", "withdrawn"))

        async for entry in events_of(cluster.clients[HOSPITAL], (accounting.DECIDED.name,), account):
            decided = codec.decode(entry.event.data, accounting.AccessDecided, EVENT_BYTES_MAX)
            assert all(line.allow for line in decided.lines)
