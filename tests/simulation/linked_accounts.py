"""Follow patients who have an account at North and another at South, through restarts of the gateways.

Usage: `python -m tests.simulation.linked_accounts`. It prints each scenario's result as JSON.
"""

import json
import traceback
from datetime import UTC, datetime
from unittest.mock import patch

from consilium import sdk
from consilium.applications.prescription.tests import simulation as prescriptions
from consilium.client.operations.network.history import accesses_of
from consilium.ledger.errors import Refused
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import families, inputs, operations, people
from consilium.testkit.simulation.callers import HttpRefusal
from consilium.testkit.simulation.workplaces import employ

TERMINOLOGY = "http://terminology.hl7.org/CodeSystem"
ALLERGY = {
    "resourceType": "AllergyIntolerance",
    "clinicalStatus": {
        "coding": [{"system": f"{TERMINOLOGY}/allergyintolerance-clinical", "code": "active"}]
    },
    "code": {"text": "Penicillin"},
}


class Region:
    """Two hospitals. Each has a doctor, and each patient holds her own keys."""

    def __init__(self, world):
        self.world = world

    def id(self, name):
        return self.world.identity(name).hex()

    def doctor(self, hospital):
        return self.world.http(f"{hospital}-prescriber")

    def now(self):
        return datetime.fromtimestamp(self.world.model.now_ms() // 1000, UTC).isoformat()

    async def wait(self, seconds=8):
        await self.world.settle()
        await self.world.network.pause(seconds)
        await self.world.settle()

    async def restart(self, hospital):
        await self.world.institution(hospital).gateway.stop()
        await self.world.institution(hospital).start_gateway()
        await self.wait()

    async def consent(self, patient, reader, effect="permit"):
        session, reader_id = self.world.session(patient), self.world.identity(reader)
        await sdk.consent.grant(
            session, reader_id, ["TREAT"], not_after_ms=sdk.consent.FOREVER, effect=effect
        )
        await self.wait(2)

    async def enrol(self, patient, hospital, readers=("North", "South")):
        await people.enrol_patient(self.world, patient, hospital)
        await self.world.settle()
        for reader in readers:
            await self.consent(patient, reader)

    async def link(self, *accounts):
        wallets = [self.world.wallets[account] for account in accounts]
        link = await sdk.linking.link(self.world.institution("North").session, *wallets)
        await self.wait(2)
        return link

    async def enrol_linked(self, first_account, second_account):
        for account in (first_account, second_account):
            await self.enrol(account, "North")
        return await self.link(first_account, second_account)

    async def write(self, hospital, patient, resource):
        element = "patient" if resource["resourceType"] == "AllergyIntolerance" else "subject"
        resource = resource | {element: {"reference": f"Patient/{self.id(patient)}"}}
        reply = (await self.doctor(hospital).post(f"/fhir/{resource['resourceType']}", resource)).accepted()
        await self.wait()
        return reply.json["id"]

    async def send_result(self, patient, value):
        flag = {"system": f"{TERMINOLOGY}/v3-ObservationInterpretation", "code": "HH"}
        result = {
            "resourceType": "Observation",
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": "2823-3"}], "text": "Potassium"},
            "effectiveDateTime": self.now(),
            "valueQuantity": {"value": value, "unit": "mmol/L"},
            "interpretation": [{"coding": [flag]}],
        }
        await self.write("North", patient, result)

    async def follow(self, patient):
        (await self.doctor("South").put(f"/staff/following/{self.id(patient)}", {})).accepted()
        await self.wait()

    async def inbox(self, person="South-prescriber"):
        await self.wait()
        return (await self.world.http(person).get("/staff/inbox?limit=100")).accepted().text

    async def views(self, patient):
        """Return what North's doctor gets from a search, a summary and the whole chart."""
        account = self.id(patient)
        paths = (
            f"AllergyIntolerance?patient={account}",
            f"Patient/{account}/$summary",
            f"Patient/{account}/$everything",
        )
        return [(await self.doctor("North").get(f"/fhir/{path}")).accepted() for path in paths]

    async def portal_chart(self, patient):
        path = f"/staff/charts/{self.id(patient)}"
        return (await self.doctor("North").post(path, {"automated": False})).accepted().json


def allergies_in(reply):
    resources = [entry["resource"] for entry in reply.json.get("entry", ())]
    return [resource for resource in resources if resource["resourceType"] == "AllergyIntolerance"]


async def the_chart_has_a_linked_allergy_only_under_its_own_consent(region):
    await region.enrol("Ada", "North")
    await region.enrol("Adele", "South", ["South"])
    await region.write("South", "Adele", ALLERGY)
    await region.link("Ada", "Adele")
    for reply in await region.views("Ada"):
        assert ("Penicillin" in reply.text, "linked account" in reply.text) == (False, True), reply.text
    assert (await region.portal_chart("Ada"))["linked"] == [region.id("Adele")]

    await region.consent("Adele", "North")
    for _ in ("before a restart", "after it"):
        for reply in await region.views("Ada"):
            (allergy,) = allergies_in(reply)
            assert region.id("Adele") not in json.dumps(allergy["patient"]), allergy
            assert "linked account" not in reply.text, reply.text
        portal_chart = await region.portal_chart("Ada")
        assert (portal_chart["linked"], portal_chart["scope"]["general"]) == ([], "all"), portal_chart
        await region.restart("North")

    both_accounts = f"/fhir/AllergyIntolerance?patient={region.id('Ada')},{region.id('Adele')}"
    assert len(allergies_in(await region.doctor("North").get(both_accounts))) == 1
    await sdk.erasure.request(region.world.session("Adele"), "consent-withdrawn")
    await region.wait()
    for reply in await region.views("Ada"):
        assert ("Penicillin" in reply.text, region.id("Adele") in reply.text) == (False, False), reply.text


async def a_read_by_id_after_a_restart_is_logged_like_the_search(region):
    await region.enrol("Bea", "South")
    allergy_id = await region.write("South", "Bea", ALLERGY)
    rpc, account = region.world.institution("North").session.rpc, region.world.identity("Bea")

    async def log_entries_of(path):
        await region.restart("North")
        earlier_count = len(await accesses_of(rpc, account))
        assert "Penicillin" in (await region.doctor("North").get(f"/fhir/{path}")).accepted().text
        await region.wait()
        lines = (await accesses_of(rpc, account))[earlier_count:]
        return [(line.reader, line.purpose, line.allow, line.compartment, line.automated) for line in lines]

    search_entries = await log_entries_of(f"AllergyIntolerance?patient={account.hex()}")
    assert search_entries
    assert await log_entries_of(f"AllergyIntolerance/{allergy_id}") == search_entries

    await region.consent("Bea", "North", "deny")
    await region.restart("North")
    answers = []
    for resource_id in (allergy_id, "ab" * 16):
        reply = await region.doctor("North").get(f"/fhir/AllergyIntolerance/{resource_id}")
        answers.append((reply.status, reply.text.replace(resource_id, "ID")))
    assert (answers[0][0], answers[0]) == (404, answers[1]), answers


async def a_follower_gets_a_linked_accounts_result_after_a_restart(region):
    await region.enrol_linked("Cleo", "Clara")
    await region.follow("Cleo")
    await region.restart("South")
    await region.send_result("Clara", 7.42)
    assert "7.42" in await region.inbox()


async def a_block_in_a_linked_account_holds_after_a_restart(region):
    await region.enrol_linked("Dora", "Doris")
    await employ(region.world, "South", "colleague", "clinician")
    await region.follow("Doris")
    await region.consent("Dora", "South-prescriber", "deny")
    await region.restart("South")
    await region.send_result("Doris", 7.13)
    assert "7.13" not in await region.inbox()
    assert "7.13" in await region.inbox("South-colleague")
    search = await region.doctor("South").get(f"/fhir/Observation?patient={region.id('Doris')}")
    assert search.status == 403, search.text
    session, account = region.world.session("South-prescriber"), region.world.identity("Doris")
    assert not await sdk.charts.read_chart(session, region.world.nodes, "TREAT", account)


async def a_referral_waits_for_a_block_that_only_the_sender_knows(region):
    for account in ("Eva", "Eve"):
        await region.enrol(account, "North")
        await region.world.once(inputs.register_number, "North", account)
    accounts = {"survivor": region.id("Eva"), "retired": region.id("Eve")}
    (await region.doctor("North").post("/staff/merges", accounts | {"reason": "Same passport"})).accepted()
    await region.consent("Eve", "South", "deny")
    referral = {
        "resourceType": "ServiceRequest",
        "status": "active",
        "intent": "order",
        "code": {"text": "Knee clinic"},
        "category": [{"coding": [{"system": "http://snomed.info/sct", "code": "3457005"}]}],
        "authoredOn": region.now(),
        "performer": [{"reference": f"Organization/{region.id('South')}"}],
    }
    await region.write("North", "Eva", referral)
    assert "Knee clinic" not in await region.inbox()
    listing = await region.doctor("North").get("/fhir/ServiceRequest/$referrals?role=sender&state=open")
    assert ("Knee clinic" in listing.text, '"waiting"' in listing.text) == (True, True), listing.text


async def a_death_in_a_linked_account_suspends_visits_until_the_link_ends(region):
    world = region.world
    link = await region.enrol_linked("Fay", "Faye")
    await employ(world, "North", "desk", "visit.reception")
    for account in ("Fay", "Faye"):
        await world.once(inputs.register_number, "North", account)
    await region.views("Fay")
    await region.restart("North")
    inputs.next_second(world)
    demographics = f"Simulated^Faye||19800517{'|' * 23}Y"
    message = inputs.hl7_message(
        world, world.person("Faye"), "ADT^A31", "death", ["PV1|1|N"], demographics=demographics
    )
    await inputs.send_message(world.institution("North"), message)
    await region.wait()
    desk, walk_in = world.http("North-desk"), {"patient": region.id("Fay"), "chart": False}
    assert "the patient has died" in (await desk.post("/apps/visit/walk-ins", walk_in)).text
    account = world.identity("Fay")
    await sdk.erasure.request(
        world.session("Fay"),
        "consent-withdrawn",
        record_ids=[link.record_in(account)],
        identifier=link.end_in(account),
    )
    await region.wait(2)
    (await desk.post("/apps/visit/walk-ins", walk_in)).accepted()


async def a_guardian_of_one_account_gets_nothing_from_the_other(region):
    world = region.world
    await region.enrol_linked("Gia", "Gina")
    await region.enrol("Greta", "North", [])
    await region.write("South", "Gia", ALLERGY | {"code": {"text": "Latex"}})
    await region.write("South", "Gina", ALLERGY)
    await families.Appoint("Gia", "Greta", "guardian", 8).run(world)
    await region.wait()

    async def chart_of(account):
        chart = await sdk.charts.read_chart(
            world.session("Greta"), world.nodes, "PATRQT", world.identity(account)
        )
        return b"".join(record.payload for record in chart)

    chart = await chart_of("Gia")
    assert (b"Latex" in chart, b"Penicillin" in chart, await chart_of("Gina")) == (True, False, b"")


async def a_restore_keeps_the_chart_and_the_block_of_a_linked_patient(region):
    await operations.BackUp("North").run(region.world)
    await region.enrol_linked("Hedy", "Hedwig")
    await region.write("South", "Hedwig", ALLERGY)
    assert all(allergies_in(reply) for reply in await region.views("Hedy"))
    await operations.Restore("North").run(region.world)
    await region.wait()
    assert all(len(allergies_in(reply)) == 1 for reply in await region.views("Hedy"))
    await region.consent("Hedwig", "North-prescriber", "deny")
    reply = await region.doctor("North").get(f"/fhir/AllergyIntolerance?patient={region.id('Hedy')}")
    assert reply.status == 403, reply.text


SCENARIOS = (
    the_chart_has_a_linked_allergy_only_under_its_own_consent,
    a_read_by_id_after_a_restart_is_logged_like_the_search,
    a_follower_gets_a_linked_accounts_result_after_a_restart,
    a_block_in_a_linked_account_holds_after_a_restart,
    a_referral_waits_for_a_block_that_only_the_sender_knows,
    a_death_in_a_linked_account_suspends_visits_until_the_link_ends,
    a_guardian_of_one_account_gets_nothing_from_the_other,
    a_restore_keeps_the_chart_and_the_block_of_a_linked_patient,
)


def main(scenarios=SCENARIOS, make_region=Region):
    failures = {}

    async def play(_run, world, _story):
        await prescriptions.Open().run(world)
        for scenario in scenarios:
            try:
                await scenario(make_region(world))
                failures[scenario.__name__] = None
            except AssertionError, HttpRefusal, Refused:
                failures[scenario.__name__] = traceback.format_exc()

    with patch.object(runner._Run, "_live", play):
        runner.run_story(1, [])
    print(json.dumps(failures))


if __name__ == "__main__":
    main()
