"""Roles at a real gateway, at the institution's own node, and at another institution's node."""

import pytest

from consilium import sdk
from consilium.client.operations.charts import own_records
from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Provision
from consilium.ledger.errors import Refused
from tests.cluster.application_gateway import gateway_of

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

NORTH, SOUTH = 0, 1
OWN_ROLES = """
[hiv-nurse]
title = "HIV nurse"
purposes = ["TREAT"]
allow = [{ actions = ["read", "write"], types = ["Patient", "Condition"], categories = ["general", "hiv"] }]
"""


def condition(patient, code, text):
    coding = {"system": "http://snomed.info/sct", "code": code}
    subject = {"reference": f"Patient/{patient.hex()}"}
    return {"resourceType": "Condition", "subject": subject, "code": {"coding": [coding], "text": text}}


async def test_roles_limit_tokens_and_session_keys(two_nodes, tmp_path):
    async with gateway_of(two_nodes, SOUTH) as gateway:
        ada = await gateway.patient("Ada", "Roles")
        person = await gateway.person("Roles Pat")  # Without a role or a licence, nothing limits this person.
        diagnoses = {"86406008": "HIV infection", "35489007": "Depressive disorder", "195967001": "Asthma"}
        created = [
            await person.post("/fhir/Condition", condition(ada, *entry)) for entry in diagnoses.items()
        ]
        for response in created:
            await gateway.anchored(person, f"Condition/{response.json['id']}")
        unassigned = await two_nodes.clients[SOUTH].ask("staff.unassigned", {}, dict, privileged=True)
        assert "Roles Pat" in [login["subject"] for login in unassigned["staff"]]

        async def visible_as(role):
            await gateway.command("staff", "roles", "Roles Pat", role)
            response = await person.get(f"/fhir/Condition?patient={ada.hex()}")
            if response.status != 200:
                return response.code
            matches = [entry for entry in response.json["entry"] if entry["search"]["mode"] == "match"]
            assert response.json["total"] == len(matches)
            return {entry["resource"]["code"]["text"] for entry in matches}

        assert await visible_as("recovery.receptionist") == "policy.denied"
        assert "Ada" in (await person.get("/fhir/Patient?family=Roles&birthdate=1980-05-17")).text
        assert await visible_as("prescription.pharmacist") == "policy.denied"
        assert await visible_as("claims.billing-clerk") == {"Asthma"}
        status = await person.post(f"/staff/charts/{ada.hex()}", {"automated": False})
        assert (status.json["role_purpose"], status.json["sensitive"]) == ("HPAYMT", [])
        research = await person.get(f"/fhir/Patient/{ada.hex()}", headers={"Purpose-Of-Use": "HRESCH"})
        assert research.code == "policy.denied"
        explanation = await gateway.command(
            "staff", "explain", "Roles Pat", "read", "Condition", "--category", "hiv"
        )
        assert (explanation["allowed"], explanation["purpose"]) == (False, "HPAYMT")

        (path := tmp_path / "roles.toml").write_text(OWN_ROLES)
        await gateway.command("roles", "load", str(path))
        assert "hiv-nurse" in await gateway.command("roles", "list")
        assert await visible_as("hiv-nurse") == {"Asthma", "HIV infection"}
        depression = await person.post("/fhir/Condition", condition(ada, "35489007", "A second episode"))
        assert depression.code == "policy.denied"
        lowered = condition(ada, "195967001", "Asthma") | {"id": created[0].json["id"]}
        assert "`release`" in (await person.put(f"/fhir/Condition/{lowered['id']}", lowered)).text

        doctor, patient = await gateway.person("Roles Lee", licensed=True), two_nodes.patient
        block = Provision(0, "deny", [doctor.wallet.identity], None, None, 0, sdk.consent.FOREVER, False)
        await sdk.consent.grant_provisions(patient, [block])
        await two_nodes.wait_level()
        assert (
            await doctor.post(f"/staff/deaths/{patient.identity.hex()}/attestation")
        ).code == "gateway.denied"

        # The same roles bind a session key, at the employer's node and at any other.
        await check_session_key(two_nodes, gateway, person.wallet.identity, ada)


async def check_session_key(cluster, gateway, practitioner, own_patient):
    south, patient, key = cluster.session(SOUTH), cluster.patient, Wallet.create("browser", "practitioner")
    await sessions.begin(south, practitioner, key, await south.tip_ms() + 3_600_000)
    header = sdk.records.HeaderFields("Binary", "", "text/plain")
    await sdk.contributions.contribute(patient, patient.identity, sdk.records.Payload(b"Diary", header, (0,)))
    permit = Provision(0, "permit", [practitioner], ["TREAT"], None, 0, sdk.consent.FOREVER, False)
    await sdk.consent.grant_provisions(patient, [permit])
    await cluster.wait_level()
    at_north, at_south = (
        Session(client, cluster.genesis, key, clock_ms=lambda: south.clock_ms, sender=practitioner)
        for client in cluster.clients
    )

    await gateway.command("staff", "roles", "Roles Pat", "recovery.receptionist")
    for session in (at_south, at_north):
        with pytest.raises(Refused, match=r"policy\.denied"):
            await sdk.charts.read_chart(session, cluster.clients, "TREAT", patient.identity)
    with pytest.raises(Refused, match=r"policy\.denied"):
        await own_records.read_own(at_south, "TREAT", own_patient)

    await gateway.command("staff", "roles", "Roles Pat", "clinician")
    records = await sdk.charts.read_chart(at_north, cluster.clients, "TREAT", patient.identity)
    assert [bytes(record.payload) for record in records] == [b"Diary"]
