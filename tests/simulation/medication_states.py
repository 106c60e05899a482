"""Stop medicines in several ways on a simulated network, and ask every view and the pharmacy for their state.

Usage: `python -m tests.simulation.medication_states [CHECK...]`. The simulator needs a process of its own.
"""

import json
import os
import sys
from datetime import timedelta
from operator import itemgetter
from unittest.mock import patch
from urllib.parse import urlencode

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey

from consilium import sdk
from consilium.applications.prescription.routes import ended_orders
from consilium.applications.prescription.tests import simulation as prescriptions
from consilium.applications.prescription.tests.messages import of_type, order, parameters
from consilium.client import PatientChannel, Wallet, chart_for
from consilium.client.crypto import boxes
from consilium.database import open_database
from consilium.formats.terminology import MEDICATIONS, Tables, facts_of
from consilium.gateway.protocols.applications.context import Services
from consilium.gateway.protocols.smart.store import Person, Store
from consilium.ledger.errors import Refused
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.actions.filing import wait_for_batches
from consilium.testkit.simulation.workplaces import today

FINISHED = "All checks have passed."
NORTH, SOUTH, PHARMACIST = "North-prescriber", "South-prescriber", "South-pharmacist"
PASSPHRASE = "a sentence of several words"
OVERRULED = "urn:consilium:written|overruled"
MERGE_PATCH = {"Content-Type": "application/merge-patch+json"}


def mark_of(resource):
    """Return the state and the overruling record that a served resource names, or None."""
    (origin,) = [part for part in resource["meta"]["extension"] if part["url"] == "urn:consilium:origin"]
    parts = {part["url"]: part for part in origin["extension"]}
    is_tagged = any(tag["code"] == "overruled" for tag in resource["meta"].get("tag", ()))
    assert is_tagged == ("medicationState" in parts)
    if not is_tagged:
        return None
    return parts["medicationState"]["valueCode"], parts["overruledBy"]["valueReference"]["reference"]


class Patient:
    """A patient of North who has given both hospitals the default consent."""

    def __init__(self, world, name):
        self.world, self.name, self.account = world, name, world.identity(name)
        self.id = self.account.hex()

    @classmethod
    async def enrol(cls, world, name, readers=("North", "South")):
        await people.enrol_patient(world, name, "North")
        await world.settle()
        patient = cls(world, name)
        for reader in readers:
            await patient.consent(reader)
        return patient

    async def consent(self, reader):
        session, reader_id = self.world.session(self.name), self.world.identity(reader)
        await sdk.consent.grant(session, reader_id, ["TREAT"], not_after_ms=sdk.consent.FOREVER)
        await self.world.settle()

    async def link(self, other):
        wallets = [self.world.wallets[patient.name] for patient in (self, other)]
        await sdk.linking.link(self.world.institution("North").session, *wallets)
        await self.wait()

    async def merge(self, other):
        for patient in (self, other):
            await inputs.register_number(self.world, "North", patient.name)
        options = ("--patient", self.id, "--duplicate", other.id, "--reason", "They are one person")
        await self.world.institution("North").command("merges", "create", *options)
        await self.wait(8)

    async def stop_in_this_account(self, medicine):
        """Let South stop its own order of a medicine, so that no other account or institution is told."""
        request = self.order(medicine, authoredOn=(today(self.world) - timedelta(days=20)).isoformat())
        await self.decide("stop", await self.write(request, SOUTH))

    async def wait(self, seconds=2):
        await self.world.settle()
        await self.world.network.pause(seconds)
        await self.world.settle()

    def order(self, medicine, **elements):
        concept = {"text": medicine}
        return order(self.account, self.world.model.now_ms(), medicationCodeableConcept=concept, **elements)

    async def get(self, path, reader=SOUTH, headers=None):
        return (await self.world.http(reader).request("GET", f"/fhir/{path}", None, headers or {})).accepted()

    async def search(self, resource_type, query="", reader=SOUTH):
        reply = await self.get(f"{resource_type}?patient={self.id}{query}", reader)
        return of_type(reply.json, resource_type)

    async def write(self, resource, writer=NORTH):
        reply = await self.world.http(writer).post(f"/fhir/{resource['resourceType']}", resource)
        await self.wait()
        return reply.accepted().headers["Location"].partition("/_history")[0].partition("/fhir/")[2]

    async def edit(self, method, path, elements=None):
        await self.get(path, NORTH)
        reply = await self.world.http(NORTH).request(method, f"/fhir/{path}", elements, MERGE_PATCH)
        reply.accepted()
        await self.wait(9)

    async def prescribe(self, request, *, chart=True):
        """Issue a prescription at North, and return its token and the path of its chart entry."""
        body = parameters(request=request, chart=chart, **{"not-duplicate": "This is intended."})
        _, token = await prescriptions.issue(self.world, "North", body)
        if not chart:
            return token, None
        await wait_for_batches(self.world)
        await self.wait()
        concept = request["medicationCodeableConcept"]
        entries = await self.search("MedicationRequest")
        (entry_id,) = [entry["id"] for entry in entries if entry["medicationCodeableConcept"] == concept]
        return token, f"MedicationRequest/{entry_id}"

    async def decide(self, kind, record, **details):
        decision = {"patient": self.id, "record": record, "kind": kind, "reason": "Angioedema", **details}
        reply = await self.world.http(SOUTH).post("/apps/prescription/decisions", decision)
        await self.wait()
        return reply.accepted().json

    async def present(self, token, operation="MedicationDispense/$dispense"):
        return await self.world.http(PHARMACIST).post(f"/fhir/{operation}", parameters(token=token))

    async def refusal(self, token):
        """Try to dispense, and return the error code or None."""
        reply = await self.present(token)
        codes = ("prescription.stopped", "prescription.on_hold", "prescription.cancelled")
        return next(code for code in codes if code in reply.text) if reply.status >= 400 else None


async def every_answer_marks_an_overruled_order(world):
    ada = await Patient.enrol(world, "Ada")
    day = (today(world) - timedelta(days=30)).isoformat()
    ramipril = await ada.write(ada.order("Ramipril 5 mg", authoredOn=day))
    metformin = await ada.write(ada.order("Metformin 500 mg", authoredOn=day))
    etag = (await ada.get(ramipril)).headers["ETag"]
    for kind, state in (("pause", "paused"), ("resume", None), ("stop", "stopped")):
        await ada.decide(kind, ramipril)
        decision = max(await ada.search("MedicationStatement"), key=itemgetter("dateAsserted"))
        expected = state and (state, f"MedicationStatement/{decision['id']}")
        for reader in (NORTH, SOUTH):
            paths = (
                f"MedicationRequest?patient={ada.id}&status=active",
                f"Patient/{ada.id}/$everything",
                f"Patient?_id={ada.id}&_revinclude=MedicationRequest:patient",
                f"{ramipril}/_history",
            )
            orders = [
                of_type((await ada.get(path, reader)).json, "MedicationRequest")[0] for path in paths
            ] + [
                (await ada.get(path, reader, {"If-None-Match": etag})).json
                for path in (ramipril, f"{ramipril}/_history/1")
            ]
            assert [(mark_of(order), order["status"]) for order in orders] == [(expected, "active")] * 6
    (current,) = await ada.search("MedicationRequest", f"&status=active&_tag:not={OVERRULED}")
    assert (f"MedicationRequest/{current['id']}", mark_of(current)) == (metformin, None)
    assert "overruled" not in (await ada.get(f"Binary/{ramipril.partition('/')[2]}")).text
    chart = [resource for kind in MEDICATIONS for resource in await ada.search(kind)]
    facts = facts_of(chart, MEDICATIONS, Tables(), today(world))
    assert [fact.concept.names for fact in facts] == [("Metformin 500 mg",)]
    screened_chart = await chart_for(world.institution("South").session, "TREAT", ada.account)
    assert facts_of(screened_chart, MEDICATIONS, Tables(), today(world)) == facts
    assert len(facts_of(screened_chart, ["MedicationRequest"], Tables())) == 2


async def a_stop_is_confirmed_only_by_the_issuer(world):
    bea = await Patient.enrol(world, "Berta")
    token, entry = await bea.prescribe(bea.order("Warfarin 5 mg"))
    outcome = await bea.decide("stop", entry)
    assert (outcome["is_pending"], outcome["unconfirmed"]) == (False, [])
    assert await bea.refusal(token) == "prescription.on_hold"

    filed, entry = await bea.prescribe(bea.order("Ramipril 5 mg"))
    unfiled, _ = await bea.prescribe(bea.order("Delix 10 mg"), chart=False)
    unrelated, _ = await bea.prescribe(bea.order("Metformin 500 mg"))
    during_outage, _ = await bea.prescribe(bea.order("Atenolol 50 mg"), chart=False)
    restarted, _ = await bea.prescribe(bea.order("Warfarin 2 mg"), chart=False)
    await world.institution("North").gateway.stop()
    outcome = await bea.decide("stop", entry)
    assert (outcome["is_pending"], outcome["unconfirmed"]) == (True, ["North"])
    assert "A prescriber stopped this medicine" in (await bea.present(filed, "Task/$fetch")).text
    with pytest.raises(Refused, match=r"prescription\.stopped"):
        await world.institution("South").command("prescription", "fill", "--slip", unfiled)
    refusals = [await bea.refusal(token) for token in (filed, unfiled, unrelated, restarted)]
    assert refusals == ["prescription.stopped", "prescription.stopped", None, None]
    shown = (
        (await world.http(PHARMACIST).post("/staff/desk/prescription/look", {"slip": unfiled}))
        .accepted()
        .json
    )
    reply = await world.http(PHARMACIST).post(
        "/staff/desk/prescription/fill", {"slip": unfiled, "number": shown["number"]}
    )
    assert (shown["stop"]["status"], "prescription.stopped" in reply.text) == ("stopped", True)
    with patch.object(Services, "institution_chart", side_effect=Refused("gateway.unreachable")):
        assert await bea.refusal(filed) == "prescription.stopped"
        assert "it was not checked" in (await bea.present(during_outage)).accepted().text
    await world.institution("North").start_gateway()
    await bea.wait(8)
    assert await bea.refusal(filed) == "prescription.on_hold"


async def a_pharmacy_that_cannot_read_the_chart_is_warned(world):
    for name, readers, medicine, is_warned in (
        ("Wilma", ("North", "South"), "Ramipril 5 mg", False),
        ("Xenia", ("North",), "Ramipril 5 mg", True),
        (
            "Yara",
            ("North", "South"),
            "Sertraline 50 mg",
            True,
        ),  # The default consent omits sensitive records.
    ):
        patient = await Patient.enrol(world, name, readers)
        token, _ = await patient.prescribe(patient.order(medicine), chart=False)
        reply = await world.http(PHARMACIST).post("/staff/desk/prescription/look", {"slip": token})
        assert reply.accepted().json["is_stop_unchecked"] == is_warned, name
        for operation in ("Task/$fetch", "MedicationDispense/$dispense"):
            reply = (await patient.present(token, operation)).accepted()
            assert reply.text.count("Ask the patient whether a doctor has stopped") == is_warned, name
        token, _ = await patient.prescribe(patient.order(medicine), chart=False)
        output = await world.institution("South").command("prescription", "fill", "--slip", token)
        assert ("Ask the patient whether a doctor has stopped" in json.dumps(output)) == is_warned, name


async def the_issuer_cancels_for_a_patient_who_signs_no_transaction(world):
    zoe, stranger = [await Patient.enrol(world, name) for name in ("Zoe", "Zora")]
    token, entry = await zoe.prescribe(zoe.order("Ramipril 5 mg"))

    async def cancel(patient):
        channel = await PatientChannel.open(
            world.session(patient.name), "prescription", world.identity("North")
        )
        await channel.call("cancel", token)

    with pytest.raises(Refused, match=r"prescription\.unknown"):
        await cancel(stranger)
    await cancel(zoe)
    await zoe.wait(8)
    assert await zoe.refusal(token) == "prescription.cancelled"
    await wait_for_batches(world)
    await zoe.wait()
    assert (await zoe.get(entry)).json["status"] == "cancelled"


async def a_doctor_from_the_staff_file_gets_a_wallet_and_prescribes(world):
    north, first_wallet = world.institution("North"), Wallet.create("Moss", "practitioner")
    await sdk.records.enrol(north.session, "practitioner", first_wallet)
    encrypted_root = boxes.seal_to(north.wallet.encryption_public, first_wallet.root)
    with open_database(north.config(), north.wallet) as database:
        Store(database, world.model.now_ms).put_person(
            Person("moss", first_wallet.identity, "Dr. Moss", encrypted_root)
        )
    path, until_ms = north.folder / "moss.wallet", world.model.now_ms() + 86_400_000
    with patch.dict(os.environ, CONSILIUM_PASSPHRASE=PASSPHRASE):
        results = [
            await north.command("gateway", "staff", "wallet", "moss", "--out", str(path)) for _ in range(2)
        ]
        with pytest.raises(Refused, match=r"wallet\.exists"):
            await north.command("gateway", "staff", "wallet", NORTH.lower(), "--out", str(path))
        wallet, board = Wallet.opened(path.read_bytes(), PASSPHRASE), world.institution(people.ISSUER).session
        assert (results[1], wallet.identity) == (results[0], first_wallet.identity)
        await sdk.credentials.issue(board, wallet.identity, "licence", until_ms, holder=wallet)
        await sdk.prescription.accredit(board, wallet.identity, "prescribe", until_ms)
        await world.settle()
        medicine = ("--medicine", "Amoxicillin 500 mg", "--amount", "20 capsules", "--for", "Ada Example")
        output = await north.command("prescription", "issue", "--doctor", str(path), *medicine)
        assert output["slips"][0]["doctor"] == first_wallet.identity.hex()
        await north.command("staff", "suspend", wallet.identity.hex())
        await world.settle()
        with pytest.raises(Refused, match=r"prescription\.not_accredited"):
            await north.command("prescription", "issue", "--doctor", str(path), *medicine[:-1], "Bea Example")
        with pytest.raises(Refused, match=r"identity\.suspended"):
            await north.command("gateway", "staff", "wallet", "moss", "--out", f"{path}.second")


async def ending_an_order_ends_its_prescription(world):
    cai = await Patient.enrol(world, "Cai")
    for medicine, method, status, refusal in (
        ("Digoxin 0.1 mg", "PATCH", "entered-in-error", "prescription.cancelled"),
        ("Ramipril 5 mg", "PATCH", "stopped", "prescription.cancelled"),
        ("Warfarin 5 mg", "PATCH", "on-hold", "prescription.on_hold"),
        ("Atenolol 50 mg", "DELETE", None, "prescription.cancelled"),
    ):
        token, entry = await cai.prescribe(cai.order(medicine))
        await cai.edit(method, entry, status and {"status": status})
        assert await cai.refusal(token) == refusal, medicine

    # The EHR keeps its own orders, and both medicines of one visit have the same identifier.
    first = cai.order("Naproxen 500 mg")
    second = cai.order("Omeprazole 20 mg", identifier=first["identifier"])
    tokens = [(await cai.prescribe(request, chart=False))[0] for request in (first, second)]
    await cai.edit("PATCH", await cai.write(first), {"status": "cancelled"})
    assert [await cai.refusal(token) for token in tokens] == ["prescription.cancelled", None]


async def orders_that_ended_before_the_first_run_end_their_prescriptions(world):
    ana, bea = [await Patient.enrol(world, name) for name in ("Ana", "Bea")]
    context = None

    async def skip_run(_, job_context):
        nonlocal context
        if job_context.session.identity == world.identity("North"):
            context = job_context

    tokens = []
    with (
        patch.object(ended_orders._EarlierCorrections, "run_once", skip_run),
        patch.object(ended_orders, "_action_for", lambda *_: None),
    ):
        for patient, medicine, statuses in (
            (ana, "Digoxin 0.1 mg", ["entered-in-error"]),
            (ana, "Warfarin 5 mg", ["on-hold"]),
            (bea, "Ramipril 5 mg", ["on-hold", "stopped"]),
            (bea, "Atenolol 50 mg", ["on-hold", "active"]),
        ):
            token, entry = await patient.prescribe(patient.order(medicine))
            for status in statuses:
                await patient.edit("PATCH", entry, {"status": status})
            tokens.append(token)
        token, entry = await bea.prescribe(bea.order("Metformin 500 mg"))
        await bea.edit("PATCH", entry, {"status": "on-hold"})
        await bea.decide("resume", entry)
        await bea.wait(9)
        tokens.append(token)
        context.state[ended_orders._SEARCH] = ended_orders._EarlierCorrections("")
    with patch.object(ended_orders, "CHARTS_PER_RUN_MAX", 1):
        for _ in range(12):
            await ana.wait(6)
    refusals = [await ana.refusal(token) for token in tokens]
    assert refusals == [
        "prescription.cancelled",
        "prescription.on_hold",
        "prescription.cancelled",
        None,
        None,
    ]


async def an_order_that_is_active_again_releases_its_prescription(world):
    hal = await Patient.enrol(world, "Hal")

    async def own_order(medicine):
        token, _ = await hal.prescribe(request := hal.order(medicine), chart=False)
        return token, await hal.write(request)

    for token, path in (await own_order("Warfarin 5 mg"), await hal.prescribe(hal.order("Ramipril 5 mg"))):
        for status, refusal in (("on-hold", "prescription.on_hold"), ("active", None)):
            await hal.edit("PATCH", path, {"status": status})
            await wait_for_batches(world)
            assert await hal.refusal(token) == refusal, (path, status)

    token, path = await own_order("Digoxin 0.1 mg")
    pause = {"patient": hal.id, "record": path, "kind": "pause", "reason": "Bradycardia"}
    (await world.http(NORTH).post("/apps/prescription/decisions", pause)).accepted()
    for status in ("on-hold", "active"):
        await hal.edit("PATCH", path, {"status": status})
    assert await hal.refusal(token) == "prescription.on_hold"


async def an_active_order_releases_only_its_own_hold(world):
    ida = await Patient.enrol(world, "Ida")
    person = {"resourceType": "Patient", "id": ida.id}

    async def set_statuses(path, *statuses):
        for status in statuses:
            await ida.edit("PATCH", path, {"status": status})

    async def record_death(is_deceased):
        (
            await world.http(NORTH).put(f"/fhir/Patient/{ida.id}", person | {"deceasedBoolean": is_deceased})
        ).accepted()
        await ida.wait(35)

    token, entry = await ida.prescribe(ida.order("Warfarin 5 mg"))
    await set_statuses(entry, "on-hold")
    await wait_for_batches(world)
    await set_statuses(entry, "active", "on-hold")
    assert await ida.refusal(token) == "prescription.on_hold"
    await set_statuses(entry, "active")
    assert await ida.refusal(token) is None

    token, entry = await ida.prescribe(ida.order("Ramipril 5 mg"))
    await ida.decide("pause", entry)
    await set_statuses(entry, "on-hold", "active")
    assert await ida.refusal(token) == "prescription.on_hold"
    await ida.decide("resume", entry)
    await ida.wait(9)
    assert await ida.refusal(token) is None

    # The EHR keeps its own orders. It releases one while she is recorded as dead, and the other afterwards.
    requests = [ida.order(medicine) for medicine in ("Digoxin 0.1 mg", "Atenolol 50 mg")]
    tokens = [(await ida.prescribe(request, chart=False))[0] for request in requests]
    first, second = [await ida.write(request) for request in requests]
    await set_statuses(first, "on-hold")
    await record_death(True)
    await set_statuses(second, "on-hold")
    await set_statuses(first, "active")
    assert await ida.refusal(tokens[0]) == "prescription.on_hold"
    await record_death(False)
    assert [await ida.refusal(token) for token in tokens] == [None, "prescription.on_hold"]
    await set_statuses(second, "active")
    assert await ida.refusal(tokens[1]) is None


async def a_change_switches_to_another_strength(world):
    dee = await Patient.enrol(world, "Dee")
    token, entry = await dee.prescribe(dee.order("Levothyroxine 50 micrograms"))
    dosage = dee.order("")["dosageInstruction"]
    change = {"patient": dee.id, "record": entry, "kind": "change", "reason": "Low TSH", "dosage": dosage}
    reply = await world.http(SOUTH).post(
        "/apps/prescription/decisions", change | {"medication": {"text": "Digoxin"}}
    )
    assert (reply.status, "another substance" in reply.text) == (422, True)
    await dee.decide("change", entry, dosage=dosage, medication={"text": "Levothyroxine 25 micrograms"})
    summary = (await dee.get(f"Patient/{dee.id}/$summary")).json
    (section,) = [part for part in summary["entry"][0]["resource"]["section"] if part["title"] == "Medicines"]
    assert ["25 micrograms" in section["text"]["div"], "50 micrograms" in section["text"]["div"]] == [
        True,
        False,
    ]
    assert mark_of((await dee.get(entry)).json)[0] == "changed"
    new_token, _ = await dee.prescribe(dee.order("Levothyroxine 25 micrograms"), chart=False)
    assert [await dee.refusal(token), await dee.refusal(new_token)] == ["prescription.on_hold", None]


async def a_death_suspends_prescriptions_until_it_is_reversed(world):
    eve = await Patient.enrol(world, "Eve")
    token, _ = await eve.prescribe(eve.order("Morphine 10 mg"), chart=False)
    paused_token, entry = await eve.prescribe(eve.order("Ramipril 5 mg"))
    await eve.decide("pause", entry)
    for is_deceased, refusal in ((True, "prescription.on_hold"), (False, None)):
        person = {"resourceType": "Patient", "id": eve.id, "deceasedBoolean": is_deceased}
        (await world.http(NORTH).put(f"/fhir/Patient/{eve.id}", person)).accepted()
        await eve.wait(35)
        assert [await eve.refusal(token), await eve.refusal(paused_token)] == [
            refusal,
            "prescription.on_hold",
        ]


async def list_service(world, hospital="North", answerable=NORTH):
    """Register a backend service that may write a hospital's patient lists, and return its client."""
    member, key, scope = (
        world.institution(hospital),
        ECKey.generate_key("P-384", auto_kid=True),
        "system/Group.rud",
    )
    keys_path = member.folder / "service.json"
    keys_path.write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
    access = ("--keys", str(keys_path), "--answers", world.identity(answerable).hex(), "--scope", scope)
    await member.command("gateway", "clients", "add", "lists", "--name", "Lists", *access)
    claims = {"iss": "lists", "sub": "lists", "aud": f"{member.gateway_url}/smart/token", "jti": "1"}
    claims["exp"] = world.gateway_time_ms(hospital) // 1_000 + 240
    form = {
        "grant_type": "client_credentials",
        "scope": scope,
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        "client_assertion": jwt.encode({"alg": "ES384", "kid": key.kid}, claims, key, algorithms=["ES384"]),
    }
    service, headers = world.caller("lists", member), {"Content-Type": "application/x-www-form-urlencoded"}
    service.token = (
        (await service.post("/smart/token", urlencode(form), headers)).accepted().json["access_token"]
    )
    return service


async def exported_orders(patient, reader, service):
    """Export a list that has only one account, and return its orders."""
    http, group_id = patient.world.http(reader), patient.name.lower()
    members = [{"entity": {"reference": f"Patient/{patient.id}"}}]
    group = {"resourceType": "Group", "id": group_id, "type": "person", "actual": True, "member": members}
    (await service.put(f"/fhir/Group/{group_id}", group)).accepted()
    path = f"Group/{group_id}/$export?_type=MedicationRequest"
    status_url = (await patient.get(path, reader, {"Prefer": "respond-async"})).headers["Content-Location"]
    await patient.wait(8)
    files = [await http.get(file["url"]) for file in (await http.get(status_url)).accepted().json["output"]]
    return [json.loads(line) for file in files for line in file.accepted().text.splitlines()]


async def subscribe_to_orders(patient, reader, query=""):
    """Subscribe to a patient's orders, and return the path of their events."""
    subscription = {
        "resourceType": "Subscription",
        "status": "requested",
        "reason": "Medicines",
        "criteria": f"MedicationRequest?patient={patient.id}{query}",
        "channel": {"type": "websocket"},
    }
    reply = (await patient.world.http(reader).post("/fhir/Subscription", subscription)).accepted()
    return f"Subscription/{reply.json['id']}/$events?content=full-resource"


async def exports_and_subscriptions_see_a_stop_in_another_account(world):
    service = await list_service(world)
    reader, day = NORTH, (today(world) - timedelta(days=30)).isoformat()
    for names, join, is_readable in (
        (("Jo", "Joan"), Patient.link, True),
        (("Kay", "Kate"), Patient.merge, True),
        (("Liz", "Lisa"), Patient.link, False),
    ):
        patient = await Patient.enrol(world, names[0])
        other = await Patient.enrol(world, names[1], ("North", "South") if is_readable else ("South",))
        await other.stop_in_this_account("Ramipril 5 mg")
        await join(patient, other)
        all_events = await subscribe_to_orders(patient, reader)
        current_events = await subscribe_to_orders(patient, reader, f"&_tag:not={OVERRULED}")
        await patient.wait()
        path = await patient.write(patient.order("Ramipril 5 mg", authoredOn=day))
        await patient.wait(8)
        order_id = path.partition("/")[2]
        (found,) = await patient.search("MedicationRequest", f"&_id={order_id}", reader)
        assert bool(mark_of(found)) == is_readable, names
        notified = of_type((await patient.get(all_events, reader)).json, "MedicationRequest")
        for orders in (notified, await exported_orders(patient, reader, service)):
            assert [(order["id"], mark_of(order)) for order in orders] == [(order_id, mark_of(found))], names
        assert (order_id in (await patient.get(current_events, reader)).text) != is_readable, names


async def a_pharmacy_sees_a_stop_in_a_linked_account(world):
    mia, maria = await Patient.enrol(world, "Mia"), await Patient.enrol(world, "Maria")
    token, entry = await mia.prescribe(mia.order("Ramipril 5 mg"))
    unrelated, _ = await mia.prescribe(mia.order("Metformin 500 mg"), chart=False)
    await maria.stop_in_this_account("Ramipril 5 mg")
    assert mark_of((await mia.get(entry)).json) is None
    await mia.link(maria)
    assert mark_of((await mia.get(entry)).json)[0] == "stopped"
    assert [await mia.refusal(token), await mia.refusal(unrelated)] == ["prescription.stopped", None]


async def decision_support_checks_what_the_ehr_sends(world):
    fay = await Patient.enrol(world, "Fay")
    day = (today(world) - timedelta(days=30)).isoformat()
    stopped = fay.order("Warfarin 5 mg", authoredOn=day)
    await fay.decide("stop", await fay.write(stopped))
    allergy = {"resourceType": "AllergyIntolerance", "code": {"text": "Amoxicillin"}}

    async def call(medicine, *resources, patient=fay.id, **members):
        def bundle(*entries):
            return {"resourceType": "Bundle", "entry": [{"resource": resource} for resource in entries]}

        draft = fay.order(medicine, id="1", status="draft")
        context = {"patientId": patient, "draftOrders": bundle(draft)}
        body = {"hook": "order-sign", "hookInstance": "1", "context": context}
        prefetch = {"records": bundle(*resources, draft) | members}
        return await world.http(SOUTH).post("/cds-services/order-sign", body | {"prefetch": prefetch})

    async def alerts(*arguments, **options):
        cards = (await call(*arguments, **options)).accepted().json["cards"]
        return [card["extension"]["consilium.card"]["kind"] for card in cards if card["indicator"] != "info"]

    assert await alerts("Amoxicillin 500 mg", allergy) == ["allergy"]
    assert await alerts("Amoxicillin 500 mg", allergy, patient="unknown") == ["allergy", "not-checked"]
    assert await alerts("Amoxicillin 500 mg", link=[{"relation": "next"}]) == ["not-checked"]
    assert await alerts("Clarithromycin 500 mg", fay.order("Simvastatin 40 mg")) == ["interaction"]
    assert await alerts("Warfarin 5 mg", stopped | {"dosageInstruction": []}) == []
    stranger = {"patient": {"reference": f"Patient/{(await Patient.enrol(world, 'Gus')).id}"}}
    assert (await call("Amoxicillin 500 mg", allergy | stranger)).status == 400


CHECKS = (
    every_answer_marks_an_overruled_order,
    a_stop_is_confirmed_only_by_the_issuer,
    a_pharmacy_that_cannot_read_the_chart_is_warned,
    orders_that_ended_before_the_first_run_end_their_prescriptions,
    ending_an_order_ends_its_prescription,
    an_order_that_is_active_again_releases_its_prescription,
    an_active_order_releases_only_its_own_hold,
    a_change_switches_to_another_strength,
    a_death_suspends_prescriptions_until_it_is_reversed,
    exports_and_subscriptions_see_a_stop_in_another_account,
    a_pharmacy_sees_a_stop_in_a_linked_account,
    decision_support_checks_what_the_ehr_sends,
    the_issuer_cancels_for_a_patient_who_signs_no_transaction,
    a_doctor_from_the_staff_file_gets_a_wallet_and_prescribes,
)


async def play(_, world, story):
    await prescriptions.Open().prepare(world)
    for check in CHECKS:
        if check.__name__ in sys.argv[1:] or not sys.argv[1:]:
            await check(world)
    print(FINISHED)


if __name__ == "__main__":
    with patch.object(runner._Run, "_live", play):
        print(runner.run_story(1, []).detail)
