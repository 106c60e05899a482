"""Staff find an imported patient at a gateway without settings, within their roles, and the patient sees it."""

import json
import uuid

import pytest

from consilium import sdk
from consilium.cli.gateway.database import database_of
from consilium.gateway.protocols.ihe.backfill import IndexBackfill
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.tables import TERMS
from tests.cluster.application_gateway import gateway_of
from tests.cluster.desk import Desk
from tests.portal.visitor import CHEAP, PASSPHRASE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

SEARCH = "/staff/patients/_search"


def bundle(*resources):
    entries = [{"fullUrl": f"urn:uuid:{resource['id']}", "resource": resource} for resource in resources]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries})


def warfarin(subject, status):
    return {
        "resourceType": "MedicationRequest",
        "id": str(uuid.uuid4()),
        "status": status,
        "intent": "order",
        "medicationCodeableConcept": {"text": "Warfarin 5 mg"},
        "subject": {"reference": subject},
    }


async def test_a_patient_from_two_imports_is_one_match_whose_chart_is_checked(two_nodes, tmp_path):
    desk, account = Desk(two_nodes, tmp_path), two_nodes.patient.identity.hex()
    record_number = str(uuid.uuid4())  # Like Synthea's numbers, it looks like a ledger id.
    details = {"resourceType": "Patient", "birthDate": "1968-04-12"}
    details["name"] = [{"family": "McCullough", "given": ["Evelyn"]}]
    identifier = {"type": {"coding": [{"code": "MR"}]}, "system": "urn:example:mrn", "value": record_number}
    registered, unnumbered = (details | {"id": str(uuid.uuid4())} for _ in range(2))
    registered["name"] = [*details["name"], {"use": "maiden", "family": "Quigley"}]
    (tmp_path / "first.json").write_text(bundle(registered | {"identifier": [identifier]}))
    (tmp_path / "second.json").write_text(
        bundle(unnumbered, warfarin(f"urn:uuid:{unnumbered['id']}", "active"))
    )
    (tmp_path / "evelyn.wallet").write_bytes(two_nodes.patient.wallet.sealed(PASSPHRASE, CHEAP))
    importing = ("records", "import", "--node", desk.node(0))
    await desk.run(*importing, desk.file("first.json"), "--patient-wallet", desk.file("evelyn.wallet"))
    await two_nodes.wait_level()

    async with gateway_of(two_nodes, 0) as gateway:
        receptionist = await gateway.person("Search Rosa", "recovery.receptionist")

        async def assert_one_match(*texts):
            for text in texts:
                (match,) = (await receptionist.post(SEARCH, {"text": text})).json["patients"]
                assert (match["id"], match["numbers"]) == (account, [record_number]), text

        await assert_one_match("mccul eve", "12.4.1968 McCullough", record_number)
        operator = await gateway.person("Search Omar", "console.operator")
        assert (await operator.post(SEARCH, {"text": "McCullough"})).code == "policy.denied"
        log = await sdk.openings.openings_of(two_nodes.patient)
        outcomes = [
            opening.outcome for opening in log.openings if opening.reader == receptionist.wallet.identity
        ]
        assert outcomes == ["lookup"]

        await desk.run(*importing, desk.file("second.json"), "--patient", account)
        await two_nodes.wait_level()
        await assert_one_match("McCullough Evelyn")

        # The backfill indexes the older Patient resource too, and only that has the maiden name.
        with database_of(two_nodes.nodes[0].path) as database:
            patient_ref = database.patient_ref(two_nodes.patient.identity)
            with database.write() as transaction:
                transaction.execute(TERMS.delete().where(TERMS.c.patient == patient_ref))
            await IndexBackfill(IntakeJournal(database), two_nodes.session(0)).run()
        await assert_one_match("Quigley", record_number)

        doctor = await gateway.person("Search Lee", "clinician")
        nobody = await doctor.post(f"/staff/charts/{record_number.replace('-', '')}", {"automated": False})
        assert (nobody.status, nobody.code) == (404, "gateway.not_found")
        context = {
            "userId": f"Practitioner/{doctor.wallet.identity.hex()}",
            "patientId": account,
            "draftOrders": json.loads(bundle(warfarin(f"Patient/{account}", "draft"))),
        }
        hook = {"hook": "order-sign", "hookInstance": str(uuid.uuid4()), "context": context}
        cards = (await doctor.post("/cds-services/order-sign", hook)).json["cards"]
        assert "duplicate" in [card["source"]["topic"]["code"] for card in cards]
