"""Cut a hospital off for three days, while the other members keep committing.

Usage: `python -m tests.simulation.outage [SCENARIO...]`. It prints each scenario's result as JSON.
"""

import json
import os
import sys
import traceback
from asyncio import get_running_loop
from functools import partial
from unittest.mock import patch
from urllib.parse import urlencode

from joserfc import jwt
from joserfc.jwk import ECKey
from msgspec.structs import replace

from consilium import sdk
from consilium.client.operations.charts import patient_data
from consilium.client.operations.identity import identity
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import file as wallet_file
from consilium.database import queued_patients, staff_reads
from consilium.gateway.protocols.smart.store import Store
from consilium.gateway.shared.queued import previews
from consilium.ingest.queue.recorder import QueueRecorder
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.actions.disclosures import PERIOD_MS
from consilium.testkit.simulation.callers import HttpRefusal
from tests.simulation.first_day import AUTHORITIES, NORTH, SOUTH, Patient, Region

DAY, NIGHT, BLOCKED, LATE, CLERK, LOCUM = "Day", "Night", "Blocked", "Late", "Clerk", "Locum"
HOUR_S = 3_600
VISIBLE_S = 5
PASSPHRASE, SCOPE = "a sentence of several words", "system/*.rs"


class Ward(Region):
    async def hire(self, name, role, **options):
        await people.hire(self.world, name, NORTH, role, **options)

    async def cut_off(self):
        self.world.network.partition([self.member(NORTH)])
        await self.wait(30)

    async def reconnect(self):
        await self.world.network.heal()
        await self.wait(90)
        await self.world.settle()

    async def send_result(
        self, patient, value, *, flag="HH", status="F", order="F1", code="2823-3^Potassium"
    ):
        inputs.next_second(self.world)
        now = f"{inputs.senders_time(self.world):{inputs.HL7_TIME}}"
        taken = self.specimen_times.setdefault((patient.record_number, order), now)
        segments = [
            f"MSH|^~\\&|LAB|{NORTH}|CONS|{NORTH}|{now}||ORU^R01|M{next(self.message_ids)}|P|2.5.1",
            f"PID|1||{patient.record_number}^^^{NORTH}&{AUTHORITIES[NORTH]}&ISO^MR||{patient.family}^{patient.given}"
            f"||{patient.born}|F",
            f"OBR|1||{order}{patient.record_number}|{code}^LN|||{taken}{'|' * 15}{now}|||{status}",
            f"OBX|1|NM|{code}^LN||{value}|mmol/L^^UCUM|3.5-5.1|{flag}|||{status}",
        ]
        await inputs.send_message(self.member(NORTH), "".join(f"{line}\r" for line in segments).encode())

    async def search(self, reader, resource_type, patient):
        path = f"/fhir/{resource_type}?patient={self.account(NORTH, patient).hex()}"
        return [
            entry["resource"] for entry in (await self.world.http(reader).get(path)).accepted().json["entry"]
        ]

    async def results(self, reader, patient):
        return {
            resource["id"]: resource["valueQuantity"]["value"]
            for resource in await self.search(reader, "Observation", patient)
            if resource["resourceType"] == "Observation"
        }

    async def items(self, reader, patient, state="open"):
        reply = await self.world.http(reader).get(f"/staff/inbox?limit=100&state={state}")
        account = self.account(NORTH, patient).hex()
        return [item for item in reply.accepted().json["items"] if item["patient"]["id"] == account]

    async def acknowledge(self, reader, item):
        path = f"/staff/inbox/{item['id']}/acknowledgement"
        (await self.world.http(reader).post(path, {"version": item["version"]})).accepted()


def names_the_outage(resources):
    return any(resource.get("id") == "outage" for resource in resources)


async def diagnose_asthma(doctor, account):
    diagnosis = {
        "resourceType": "Condition",
        "subject": {"reference": f"Patient/{account.hex()}"},
        "code": {"text": "Asthma"},
    }
    return (await doctor.post("/fhir/Condition", diagnosis)).accepted().json["id"]


async def three_days_without_a_quorum_lose_and_repeat_nothing(ward):
    http, north = ward.world.http, ward.member(NORTH)
    known, new, leaver = (
        Patient("Mirela", "Dorvasel"),
        Patient("Noor", "Haddad", "19900101"),
        Patient("Eva", "Lund"),
    )
    await ward.admit(known, North="Latex", South="Penicillin")
    await ward.admit(leaver, North="")
    await ward.wait(VISIBLE_S)
    (await http(DAY).put(f"/staff/following/{ward.account(NORTH, known).hex()}", {})).accepted()
    denial = partial(sdk.consent.grant, not_after_ms=sdk.consent.FOREVER, effect="deny")
    elsewhere = {
        patient.given: ward.world.network.session(ward.member(SOUTH), ward.own_session(NORTH, patient).wallet)
        for patient in (known, leaver)
    }
    # The denial is in the last block before the outage, so no header certifies it.
    await denial(ward.own_session(NORTH, known), ward.world.identity(BLOCKED))
    await ward.cut_off()

    await ward.send(NORTH, new, allergy="Iodine")
    await ward.send_result(new, 7.2)
    await ward.send_result(known, 6.8)
    await ward.send_result(leaver, 4.1, flag="N")
    await ward.wait(VISIBLE_S)
    found = (await http(NIGHT).post("/staff/patients/_search", {"text": "Haddad"})).accepted().json
    assert ([person["name"] for person in found["patients"]], found["is_complete"]) == (
        ["Noor Haddad"],
        False,
    ), found
    assert list((await ward.results(NIGHT, new)).values()) == [7.2]
    assert names_the_outage(await ward.search(NIGHT, "AllergyIntolerance", new))
    summary = (
        (await http(NIGHT).get(f"/fhir/Patient/{ward.account(NORTH, new).hex()}/$summary")).accepted().text
    )
    assert "Iodine" in summary
    assert "other institutions' records are unavailable" in summary.replace("&#x27;", "'")
    (
        await http(NIGHT).post(f"/staff/charts/{ward.account(NORTH, new).hex()}", {"automated": False})
    ).accepted()
    (item,) = await ward.items(NIGHT, new)
    assert item["is_critical"]
    await ward.acknowledge(NIGHT, item)
    for reader, patient in ((BLOCKED, known), (CLERK, new)):
        reply = await http(reader).get(f"/fhir/Observation?patient={ward.account(NORTH, patient).hex()}")
        assert "Potassium" not in reply.text, (reader, reply.text)
    assert await ward.items(BLOCKED, known) == []

    first_results = await ward.results(DAY, known)
    await ward.send_result(known, 6.9, status="C")
    await ward.wait(VISIBLE_S)
    assert await ward.results(DAY, known) == dict.fromkeys(first_results, 6.9)
    (item,) = await ward.items(DAY, known)
    assert "6.9" in json.dumps(item)
    await ward.acknowledge(DAY, item)
    await sdk.erasure.request(elsewhere[leaver.given], "consent-withdrawn")
    await denial(elsewhere[known.given], ward.world.identity(LATE))

    for shift in range(6):
        await ward.world.network.jump(12 * HOUR_S)
        if shift == 2:
            await north.stop()
            await north.start_node()
            await north.start_gateway()
        await ward.wait(10)
        await ward.send_result(new, 4 + shift / 10, flag="N", order=f"S{shift}")
        assert len(await ward.results((DAY, NIGHT)[shift % 2], new)) == shift + 2
    allergies = await ward.search(NIGHT, "AllergyIntolerance", known)
    assert ("Latex" in json.dumps(allergies), "Penicillin" in json.dumps(allergies)) == (True, False), (
        allergies
    )
    results = [await ward.results(NIGHT, patient) for patient in (known, new)]
    assert await ward.results(LATE, known) == results[0]  # North cannot know of the block yet.

    known_id, new_id = ward.account(NORTH, known), ward.account(NORTH, new)

    await ward.reconnect()
    assert [await ward.results(NIGHT, patient) for patient in (known, new)] == results
    recorded_ids = {line.record.hex() for line in await records_of(north.rpc, ward.account(NORTH, new))}
    assert recorded_ids >= results[1].keys()
    for patient in (known, new):
        open_items = await ward.items(DAY, patient) + await ward.items(NIGHT, patient)
        assert [item for item in open_items if "result" in item["kind"]] == [], open_items
    assert len(await ward.items(NIGHT, new, "done")) == len(await ward.items(DAY, known, "done")) == 1
    assert not names_the_outage(await ward.search(NIGHT, "Observation", new))
    assert "Potassium" not in (await http(LATE).get(f"/fhir/Observation?patient={known_id.hex()}")).text
    with ward.database(NORTH) as database:
        kinds = [item.kind for item in ReviewQueue(database).page(account=known_id)]
    assert kinds == ["read-after-restriction"], kinds
    # The log has each shift's reads of the new patient once, although no record of hers was on the ledger.
    log = ward.transact(NORTH, lambda transaction: list(staff_reads.reads_of(transaction, new_id)))
    entries = [replace(read, time_ms=read.time_ms // PERIOD_MS) for read in log]
    assert len(set(entries)) == len(entries)
    assert len({read.time_ms // (HOUR_S * 1_000) for read in log}) == 7, log
    assert not (await north.rpc.status())["own_readings"]["overdue"]
    disclosed = (await patient_data.disclosures_of(ward.own_session(NORTH, new))).items[north.identity]
    assert all(line.committed_ms for line in disclosed), disclosed
    anchored_reads = [(line.disclosure.reference, line.disclosure.recipient) for line in disclosed]
    assert len(set(anchored_reads)) == len(anchored_reads) == 7, anchored_reads
    assert (
        ward.transact(NORTH, lambda transaction: transaction.execute(queued_patients.PATIENTS.select()).all())
        == []
    )


async def a_request_that_needs_the_network_fails_within_two_seconds(ward):
    outsider, clock_s = Patient("Odile", "Ferrand", "19640518"), get_running_loop().time
    await ward.admit(outsider, South="Penicillin")
    await ward.cut_off()
    began_s = clock_s()
    reply = await ward.world.http(DAY).get(f"/fhir/Observation?patient={ward.account(SOUTH, outsider).hex()}")
    assert (reply.status, "Telephone" in reply.text, "Outage-Since" in reply.headers) == (503, True, True)
    try:
        await ward.world.http(LOCUM).log_in()
    except HttpRefusal:
        assert clock_s() - began_s < 2
    else:
        raise AssertionError("the gateway has no key for a personal wallet without a standby key")
    await ward.reconnect()


async def those_who_saw_a_record_learn_that_the_ledger_has_refused_it(ward):
    tove = Patient("Tove", "Aldermoor", "19550707")
    await ward.admit(tove, North="")
    await ward.cut_off()
    await ward.send_result(tove, 4.4, flag="N")
    assert list((await ward.results(NIGHT, tove)).values()) == [4.4]
    with patch.object(QueueRecorder, "record", side_effect=Refused("records.other_custodian")):
        await ward.reconnect()
    assert await ward.results(NIGHT, tove) == {}
    assert [item["kind"] for item in await ward.items(NIGHT, tove)] == ["not-recorded"]
    assert await ward.items(DAY, tove) == []


async def a_doctors_entries_for_several_patients_are_recorded_after_the_session_has_ended(ward):
    patients = [Patient("Agnes", "Wolthers", "19480211"), Patient("Rhea", "Kontos", "19831130")]
    for patient in patients:
        await ward.admit(patient, North="")
    await ward.hire("Weekend", "clinician", has_standby_key=False)
    doctor, accounts = ward.world.http("Weekend"), [ward.account(NORTH, patient) for patient in patients]
    await doctor.log_in()
    await ward.cut_off()
    record_ids = []
    for account in accounts:
        diagnosis = {
            "resourceType": "Condition",
            "subject": {"reference": f"Patient/{account.hex()}"},
            "code": {"text": "Asthma"},
        }
        record_ids.append((await doctor.post("/fhir/Condition", diagnosis)).accepted().json["id"])
    await ward.world.network.jump(24 * HOUR_S)
    await ward.reconnect()
    for account, record_id in zip(accounts, record_ids, strict=True):
        assert record_id in {line.record.hex() for line in await records_of(ward.member(SOUTH).rpc, account)}
        with ward.database(NORTH) as database:
            assert ReviewQueue(database).page(account=account) == []


async def an_entry_in_flight_is_recorded_after_its_writer_was_suspended(ward):
    north, patient = ward.member(NORTH), Patient("Ottilie", "Brandvold", "19520923")
    await ward.admit(patient, North="")
    await ward.hire("Suspended", "clinician")
    doctor, account = ward.world.http("Suspended"), ward.account(NORTH, patient)
    await doctor.log_in()
    ward.world.network.partition([north])  # The queue signs the entry before it notices the outage.
    record_id = await diagnose_asthma(doctor, account)
    await ward.wait(20)
    await north.stop()
    employer = ward.world.network.session(ward.member(SOUTH), north.session.wallet)
    await identity.suspend(employer, ward.world.identity("Suspended"))
    await ward.reconnect()
    assert record_id in {line.record.hex() for line in await records_of(ward.member(SOUTH).rpc, account)}
    with ward.database(NORTH) as database:
        assert ReviewQueue(database).page(account=account) == []


async def the_entries_of_a_doctor_who_logs_out_and_leaves_in_an_outage_are_recorded(ward):
    patient = Patient("Solvei", "Tarnowska", "19660412")
    await ward.admit(patient, North="")
    await ward.hire("Leaver", "clinician")
    doctor, account = ward.world.http("Leaver"), ward.account(NORTH, patient)
    await doctor.log_in()
    await ward.cut_off()
    record_id = await diagnose_asthma(doctor, account)
    await ward.member(NORTH).command("gateway", "staff", "remove", "leaver")
    with ward.database(NORTH) as database:  # A logout deletes the session key, but cannot revoke it now.
        assert Store(database, wall_ms).take_unused_shifts(ward.world.identity("Leaver"))
    await ward.reconnect()
    assert record_id in {line.record.hex() for line in await records_of(ward.member(SOUTH).rpc, account)}
    with ward.database(NORTH) as database:
        assert ReviewQueue(database).page(account=account) == []


async def a_correction_to_a_critical_value_reaches_a_colleague_of_a_doctor_who_cannot_log_in(ward):
    ines = Patient("Ines", "Carvalho", "19610302")
    await ward.admit(ines, North="")
    await ward.wait(VISIBLE_S)
    (await ward.world.http(LOCUM).put(f"/staff/following/{ward.account(NORTH, ines).hex()}", {})).accepted()
    await ward.send_result(ines, 6.1)
    await ward.wait(15)
    for item in await ward.items(LOCUM, ines):
        await ward.acknowledge(LOCUM, item)
    await ward.cut_off()
    await ward.world.network.jump(13 * HOUR_S)
    await ward.send_result(ines, 7.2, status="C")
    await ward.wait(VISIBLE_S)
    items = await ward.items(NIGHT, ines)
    assert [item["parts"][0]["value"] for item in items if item["is_critical"]] == ["7.2 mmol/L"], items
    await ward.reconnect()


async def a_critical_result_behind_an_oversized_queue_opens_an_item(ward):
    vera = Patient("Vera", "Lindqvist", "19470819")
    await ward.admit(vera, North="")
    await ward.cut_off()
    with patch.object(previews, "PATIENT_BYTES_MAX", 0):
        await ward.send_result(vera, 7.2)
        await ward.wait(VISIBLE_S)
        (item,) = await ward.items(NIGHT, vera)
    assert (item["is_critical"], "Telephone" in item["parts"][0]["title"]) == (True, True)
    await ward.reconnect()


async def a_backend_service_reads_with_the_standby_key_that_its_practitioner_has_authorised(ward):
    north, key = ward.member(NORTH), ECKey.generate_key("P-384", auto_kid=True)
    await ward.hire("Owner", "clinician", has_standby_key=False)
    wallet_path, keys_path = north.folder / "owner.wallet", north.folder / "service.json"
    wallet_file.save(ward.world.wallets["Owner"], wallet_path, PASSPHRASE)
    with patch.dict(os.environ, CONSILIUM_PASSPHRASE=PASSPHRASE):
        await north.command("gateway", "staff", "standby", "owner", "--wallet", str(wallet_path))
    keys_path.write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
    access = ("--keys", str(keys_path), "--answers", ward.world.identity("Owner").hex(), "--scope", SCOPE)
    await north.command("gateway", "clients", "add", "ehr", "--name", "EHR", *access)
    petra = Patient("Petra", "Nowak", "19720411")
    await ward.admit(petra, North="Latex")
    await ward.cut_off()
    await ward.world.network.jump(72 * HOUR_S)
    await ward.send_result(petra, 4.2, flag="N")

    claims = {"iss": "ehr", "sub": "ehr", "aud": f"{north.gateway_url}/smart/token", "jti": "1"}
    claims["exp"] = ward.world.gateway_time_ms(NORTH) // 1_000 + 240
    form = {
        "grant_type": "client_credentials",
        "scope": SCOPE,
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        "client_assertion": jwt.encode({"alg": "ES384", "kid": key.kid}, claims, key, algorithms=["ES384"]),
    }
    service, headers = ward.world.caller("ehr", north), {"Content-Type": "application/x-www-form-urlencoded"}
    service.token = (
        (await service.post("/smart/token", urlencode(form), headers)).accepted().json["access_token"]
    )
    chart = (
        (await service.get(f"/fhir/Patient/{ward.account(NORTH, petra).hex()}/$everything")).accepted().text
    )
    assert ("Latex" in chart, "Potassium" in chart) == (True, True)
    await ward.reconnect()


SCENARIOS = (
    a_backend_service_reads_with_the_standby_key_that_its_practitioner_has_authorised,
    a_request_that_needs_the_network_fails_within_two_seconds,
    those_who_saw_a_record_learn_that_the_ledger_has_refused_it,
    a_correction_to_a_critical_value_reaches_a_colleague_of_a_doctor_who_cannot_log_in,
    a_critical_result_behind_an_oversized_queue_opens_an_item,
    three_days_without_a_quorum_lose_and_repeat_nothing,
    a_doctors_entries_for_several_patients_are_recorded_after_the_session_has_ended,
    an_entry_in_flight_is_recorded_after_its_writer_was_suspended,
    the_entries_of_a_doctor_who_logs_out_and_leaves_in_an_outage_are_recorded,
)


def main(*prefixes):
    failures = {}

    async def play(_run, world, _story):
        ward = Ward(world)
        ward.specimen_times = {}
        await people.hire(world, "South-doctor", SOUTH, "clinician")
        for name in (DAY, NIGHT, BLOCKED, LATE):
            await ward.hire(name, "clinician")
        await ward.hire(CLERK, "recovery.receptionist")
        await ward.hire(LOCUM, "clinician", has_standby_key=False)
        for scenario in SCENARIOS:
            if scenario.__name__.startswith(prefixes or ""):
                try:
                    await scenario(ward)
                    failures[scenario.__name__] = None
                except AssertionError, HttpRefusal, Refused, ValueError:
                    failures[scenario.__name__] = traceback.format_exc()
                    await world.network.heal()

    with (
        patch.object(runner._Run, "_live", play),
        patch.object(runner, "Network", partial(runner.Network, sharing="opt-out")),
    ):
        outcome = runner.run_story(1, [], is_verbose=bool(prefixes))
    print(json.dumps(failures | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
