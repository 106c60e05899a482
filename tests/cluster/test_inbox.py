"""In strict mode and under the default consent, one hospital's messages reach the inbox of another's doctor."""

import asyncio
import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.events import events_of
from consilium.contracts.access import accounting
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.database import following, inbox, open_database, staff_merges, staff_reads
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
    segment,
    send,
    strict_gateway,
)
from tests.cluster.patient_fixtures import Patient
from tests.unit.gateway.workflows.inbox.fixtures import result

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(400)]

ADMISSION = json.loads(Path(__file__).with_name("admission.json").read_text())
POTASSIUM = "2823-3^Potassium^LN"
NORMAL_SODIUM = "OBX|2|NM|2951-2^Sodium^LN||139|mmol/L^^UCUM||N|||F"
WARD_NURSE = """
[ward-nurse]
title = "Ward nurse"
purposes = ["TREAT"]
allow = [{ actions = ["lookup", "handover"] }, { actions = ["read"], types = ["Patient", "Observation"] }]
"""
HIV_TEST = {"coding": [{"system": "http://loinc.org", "code": "75622-1", "display": "HIV 1 and 2 tests"}]}


def potassium_report(collected, status, value, flag):
    order = segment("OBR", {1: "1", 3: "L1", 4: POTASSIUM, 7: collected, 22: "{now}", 25: status})
    return order, f"OBX|1|NM|{POTASSIUM}||{value}|mmol/L^^UCUM||{flag}|||{status}"


async def expect(doctor, *expected):
    """Wait until the inbox has items of these kinds, with `!` after a critical one, and return its items."""

    async def listed():
        reply = await doctor.get("/staff/inbox")
        assert reply.status == 200, reply.text
        return reply.json["items"]

    def kinds(items):
        return sorted(item["kind"] + "!" * item["is_critical"] for item in items)

    items = await LOCAL_POLL.poll(listed, lambda items: kinds(items) == sorted(expected))
    assert kinds(items) == sorted(expected), items
    return items


async def acknowledge(doctor, *items):
    for item in items:
        reply = await doctor.post(f"/staff/inbox/{item['id']}/acknowledgement", {"version": item["version"]})
        assert reply.status == 200, reply.text


async def refused_requests(cluster, account):
    events = events_of(cluster.clients[PRACTICE], (accounting.DECIDED.name,), account)
    decisions = [
        codec.decode(entry.event.data, accounting.AccessDecided, EVENT_BYTES_MAX) async for entry in events
    ]
    return [decision for decision in decisions if not all(line.allow for line in decision.lines)]


async def import_admission(cluster, patient, path):
    """Import an admission with two critical results, an X-ray, a discharge summary and a referral, dated now."""
    person, *entries = ADMISSION["entry"]
    details = {"name": [{"family": "Quillon", "given": ["Ada"]}], "birthDate": "1961-04-12"}
    bundle = ADMISSION | {"entry": [person | {"resource": person["resource"] | details}, *entries]}
    path.write_text(re.sub(r"2026-12-31T[0-9:]+Z", now(cluster).isoformat(), json.dumps(bundle)))
    words = [
        "records",
        "import",
        str(path),
        "--node",
        str(cluster.nodes[HOSPITAL].path),
        "--patient",
        patient,
    ]
    outcome = await asyncio.to_thread(CliRunner().invoke, app, words)
    assert outcome.exit_code == 0, outcome.output


def stored(cluster, index, work, *arguments):
    with (
        open_database(cluster.nodes[index].config(), cluster.session(index).wallet) as database,
        database.write() as transaction,
    ):
        return work(transaction, *arguments)


async def test_the_family_doctor_learns_of_a_stay_and_every_critical_result_reaches_a_person(
    reserved_port, tmp_path
):
    port = reserved_port()
    async with LocalCluster(2, settings={"intake": {"screen_letters": True}}) as cluster:
        ada = await claimed_session(cluster, port)
        account = ada.identity
        patient = account.hex()
        async with (
            strict_gateway(cluster, HOSPITAL, mllp_port=str(port)) as hospital,
            strict_gateway(cluster, PRACTICE) as practice,
        ):
            ward_doctor = await hospital.person("Dr Lee", "clinician", licensed=True)
            doctor = await practice.person("Dr Moss", "clinician", licensed=True)
            partner = await practice.person("Dr Ng", "clinician", licensed=True)
            clerk = await practice.person("Rita", "visit.reception")
            assert "gateway.reason_required" in (await doctor.put(f"/staff/following/{patient}", {})).text
            reply = await doctor.put(
                f"/staff/following/{patient}", {}, headers={"Access-Reason": "New patient"}
            )
            assert [follower["clinician"]["name"] for follower in reply.json["followers"]] == ["Dr Moss"]

            # HL7 v2: the writer must acknowledge the result, and the family doctor is informed.
            admitted = f"{now(cluster):%Y%m%d%H%M%S%z}"
            stay = {1: "1", 2: "I", 19: "V1", 44: admitted}
            await send(cluster, port, "ADT^A01^ADT_A01", segment("PV1", stay))
            await send(
                cluster, port, "ORU^R01^ORU_R01", *potassium_report(admitted, "F", 6.9, "HH"), NORMAL_SODIUM
            )
            critical, *others = await expect(doctor, "admission", "result!", "result")
            assert (critical["parts"][0]["value"], critical["is_responsible"]) == ("6.9 mmol/L", False)
            (duty,) = await expect(ward_doctor, "result!")
            assert (duty["is_responsible"], duty["patient"]["name"]) == (True, "Ada Quillon")
            counts = (await doctor.get("/staff/inbox/counts")).json
            assert (counts["open"], counts["critical"]) == (3, 1)
            assert (await doctor.get("/staff/inbox/counts")).json == counts
            first_page = (await doctor.get("/staff/inbox?limit=2")).json
            last_page = (await doctor.get(f"/staff/inbox?limit=2&cursor={first_page['next']}")).json
            assert (first_page["items"] + last_page["items"], last_page["next"]) == (
                [critical, *others],
                None,
            )
            for patient_id, expected_items in (
                (critical["patient"]["id"], [critical, *others]),
                ("0" * 32, []),
            ):
                assert (await doctor.get(f"/staff/inbox?patient={patient_id}")).json[
                    "items"
                ] == expected_items
            await expect(partner)
            assert (await partner.get(f"/staff/inbox/{critical['id']}")).status == 404
            await acknowledge(doctor, critical, *others)
            await acknowledge(ward_doctor, duty)
            await expect(doctor)

            await send(
                cluster, port, "ORU^R01^ORU_R01", *potassium_report(admitted, "C", 4.1, "N"), NORMAL_SODIUM
            )
            corrected, report = await expect(doctor, "corrected-result!", "corrected-result")
            assert (corrected["id"], corrected["parts"][0]["value"]) == (critical["id"], "4.1 mmol/L")
            stale = await doctor.post(f"/staff/inbox/{critical['id']}/acknowledgement", {"version": 1})
            assert stale.status == 409
            await acknowledge(doctor, corrected, report)
            await acknowledge(ward_doctor, *await expect(ward_doctor, "corrected-result!"))

            # A sensitive result leaves no notice and no refused request. The absent doctor's items go to the team.
            hospital_ehr = await hospital.service(scope="system/*.cruds")
            subject = {"subject": {"reference": f"Patient/{patient}"}}
            await create(hospital, hospital_ehr, result(now(cluster), flag="AA", code=HIV_TEST, **subject))
            await acknowledge(ward_doctor, *await expect(ward_doctor, "result!"))
            await send(cluster, port, "ADT^A03^ADT_A03", segment("PV1", stay | {45: "{now}"}))
            (discharge,) = await expect(doctor, "discharge")
            absence = f"/staff/absences/{doctor.wallet.identity.hex()}"
            assert (await partner.put(absence, {"until_ms": discharge["changed_ms"] + DAY_MS})).status == 200
            await expect(clerk)
            await acknowledge(partner, *await expect(partner, "discharge"))
            assert (await partner.delete(absence)).status == 200

            # The file of a new admission.
            await import_admission(cluster, patient, tmp_path / "admission.json")
            items = await expect(doctor, "admission", "result!", "letter", "referral")
            assert sorted(part["title"] for part in items[0]["parts"]) == ["Creatinine", "Potassium"]
            await acknowledge(doctor, *items)
            await acknowledge(ward_doctor, *await expect(ward_doctor, "result!", "result!"))
            assert await refused_requests(cluster, account) == []

            # The practice has ordered this result, so the laboratory's staff get no item.
            order = {"resourceType": "ServiceRequest", "status": "active", "intent": "order", **subject}
            order |= {"requester": {"reference": f"Practitioner/{partner.wallet.identity.hex()}"}}
            practice_ehr = await practice.service(scope="system/*.cruds")
            order |= {"authoredOn": now(cluster).isoformat()}
            order_id = await create(practice, practice_ehr, order | {"code": {"text": "Potassium"}})
            based_on = [{"reference": f"ServiceRequest/{order_id}"}]
            await create(hospital, hospital_ehr, result(now(cluster), 7.4, "HH", basedOn=based_on, **subject))
            (answer,) = await expect(partner, "result!")
            assert answer["is_responsible"]
            assert answer["order"] == "Potassium"
            await acknowledge(partner, answer)
            await acknowledge(doctor, *await expect(doctor, "result!"))

            (roles_path := tmp_path / "roles.toml").write_text(WARD_NURSE)
            await practice.command("roles", "load", str(roles_path))
            nurse = await practice.person("Noor", "ward-nurse")
            parts = tuple(
                inbox.Part("Panel", b"", kind, flag="H") for kind in ("Observation", "DiagnosticReport")
            )
            panel = inbox.Item(account, "panel", "result", parts, clinician=nurse.wallet.identity)
            await asyncio.to_thread(stored, cluster, PRACTICE, inbox.add, panel, ada.clock_ms)
            (partly_shown,) = await expect(nurse, "result")
            reply = await nurse.post(f"/staff/inbox/{partly_shown['id']}/acknowledgement", {"version": 1})
            assert "a colleague must acknowledge" in reply.text
            await acknowledge(doctor, *await expect(doctor, "result"))

            order_id = await create(practice, practice_ehr, order | {"code": HIV_TEST})
            (request,) = await LOCAL_POLL.poll(lambda: refused_requests(cluster, account))
            assert request.reader == partner.wallet.identity
            order_record = await ada.state(RECORDS, bytes.fromhex(order_id))
            assert {line.compartment for line in request.lines} == {
                order_record.compartment,
                *order_record.also,
            }

            # A block hides an item that is already stored, and leaves no gap in the count.
            await create(hospital, hospital_ehr, result(now(cluster), 3.9, **subject))
            await expect(doctor, "result")

            async def read_counts():
                return (await doctor.get("/staff/inbox/counts")).json

            # A further result joins the item, which changes the marker but no number.
            counts = await read_counts()
            await create(hospital, hospital_ehr, result(now(cluster), 4.2, **subject))
            later_counts = await LOCAL_POLL.poll(read_counts, lambda latest: latest != counts)
            assert [name for name in counts if later_counts[name] != counts[name]] == ["marker"]
            (ordinary,) = await expect(doctor, "result")
            await sdk.consent.grant(
                ada, doctor.wallet.identity, not_after_ms=ada.clock_ms + DAY_MS, effect="deny"
            )

            async def is_warned():
                items = await asyncio.to_thread(stored, cluster, PRACTICE, inbox.of_patient, account)
                return any(item.kind == "sharing-ended" for item in items)

            assert await LOCAL_POLL.poll(is_warned)
            await expect(doctor)
            assert (await doctor.get("/staff/inbox/counts")).json["open"] == 0
            assert (await doctor.get(f"/staff/inbox/{ordinary['id']}")).status == 404
            await acknowledge(partner, *await expect(partner, "result", "sharing-ended"))

            # After the patient's stop, the orderer reads nothing, so the writer must acknowledge the result.
            stored(cluster, PRACTICE, following.stop, account, answer["changed_ms"])
            await create(hospital, hospital_ehr, result(now(cluster), 7.7, "HH", basedOn=based_on, **subject))

            async def waiting_count():
                return sum(
                    bool(item.orderer) and item.state == "waiting"
                    for item in stored(cluster, HOSPITAL, inbox.of_patient, account)
                )

            assert await LOCAL_POLL.poll(waiting_count, lambda count: count == 2) == 2
            await expect(ward_doctor)
            reads = stored(
                cluster, PRACTICE, lambda transaction: list(staff_reads.reads_of(transaction, account))
            )
            assert {"notice", "inbox", "acknowledgement"} <= {read.source for read in reads}

        await cluster.pass_time(seconds=600)
        async with strict_gateway(cluster, HOSPITAL) as hospital:
            ward_doctor = await hospital.person("Dr Oh", "clinician", licensed=True)
            (unread,) = await expect(ward_doctor, "result!")
            assert unread["parts"][0]["value"] == "7.7 mmol/L"
            assert await LOCAL_POLL.poll(waiting_count, lambda count: count == 0) == 0


async def test_results_in_merged_and_linked_accounts_reach_the_follower():
    async with LocalCluster(2) as cluster:
        hospital, practice_id = cluster.session(HOSPITAL), cluster.session(PRACTICE).identity
        followed, merged, linked = [await Patient.new(cluster) for _ in range(3)]
        for patient in (followed, merged, linked):
            await sdk.consent.grant(
                patient.session, practice_id, ["TREAT"], not_after_ms=hospital.clock_ms + DAY_MS
            )
        await sdk.linking.link(hospital, followed.wallet, linked.wallet, vaults=cluster.clients)
        async with strict_gateway(cluster, PRACTICE) as practice:
            doctor = await practice.person("Dr Moss", "clinician", licensed=True)
            reason = {"Access-Reason": "New patient"}
            assert (await doctor.put(f"/staff/following/{followed.id}", {}, headers=reason)).status == 200
            # Opening the chart stores the link at once, whereas the search of a followed account runs later.
            assert (
                await doctor.get(f"/fhir/Patient/{followed.id}/$everything", headers=reason)
            ).status == 200
            accounts = (followed.wallet.identity, merged.wallet.identity)
            decision = staff_merges.Decision("Rita", hospital.clock_ms, "The same person")
            stored(cluster, PRACTICE, staff_merges.merge_accounts, *accounts, decision)
            for patient in (linked, merged):
                await patient.record(result(now(cluster), 6.9, "HH"))
                (item,) = await expect(doctor, "result!")
                assert (item["patient"]["id"], item["death"]) == (patient.id, None)
                await acknowledge(doctor, item)

            await followed.record(result(now(cluster), 7.5, "HH"))
            await expect(doctor, "result!")
            await sdk.death.attest(hospital, followed.wallet.identity)

            async def death_stage():
                return (await expect(doctor, "result!"))[0]["death"]

            assert await LOCAL_POLL.poll(death_stage)
