"""Follow patients whom three hospitals know only from their feeds.

Usage: `python -m tests.simulation.first_day GROUP [SCENARIO...]`. It prints each scenario's result as JSON.
"""

import itertools
import json
import sys
import traceback
from datetime import UTC, datetime
from functools import partial
from unittest.mock import patch

from nacl.utils import random

from consilium import sdk
from consilium.applications.prescription.tests import messages as orders, simulation as prescriptions
from consilium.client.discovery import messages
from consilium.client.discovery.calls import Members
from consilium.client.operations.charts.charts import person_of
from consilium.client.operations.consent import sharing
from consilium.client.operations.records.records import general_compartment
from consilium.client.wallet import Wallet
from consilium.contracts.access import treatment
from consilium.contracts.people import choices
from consilium.contracts.records.records import RECORDS
from consilium.database import open_database, referrals
from consilium.database.exchange import matches, registrations, schema
from consilium.database.exchange.forms import Form
from consilium.database.managed_wallets import ManagedWallets
from consilium.gateway.shared.categories.reclassifier import Reclassifier
from consilium.gateway.workflows.referrals.refresh import ATTESTATION_RETRY_MS_MAX
from consilium.ingest.automatic_treatments import AutomaticTreatments
from consilium.ingest.choice_forms import ChoiceForms
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.validation.patient_identifiers import says_who
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.directory import Directory
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, operations, people
from consilium.testkit.simulation.actions.referrals import REFERRAL_CATEGORY
from consilium.testkit.simulation.callers import HttpRefusal

HOSPITALS = NORTH, SOUTH, EAST = "North", "South", "East"
AUTHORITIES = {NORTH: "2.999.7.1", SOUTH: "2.999.7.2", EAST: "2.999.7.3"}
DAY_S = 86_400
_numbers = itertools.count(1010, 137)


class Patient:
    """A person as the feeds describe her. Each hospital has its own record number for her."""

    def __init__(self, given, family, born="19720821", number=None):
        self.given, self.family, self.born = given, family, born
        self.record_number = f"R{next(_numbers)}"
        self.number = f"536-20-{self.record_number[1:]}" if number is None else number


class Region:
    def __init__(self, world):
        self.world, self.message_ids = world, itertools.count()

    def member(self, hospital):
        return self.world.institution(hospital)

    async def wait(self, seconds=10):
        await self.world.network.pause(seconds)

    async def send(self, hospital, patient, event="A01", **details):
        await inputs.send_message(self.member(hospital), self.message(hospital, patient, event, **details))

    def message(self, hospital, patient, event="A01", *, allergy="", visit="V1", extra=()):
        inputs.next_second(self.world)
        now = f"{inputs.senders_time(self.world):{inputs.HL7_TIME}}"
        identifiers = f"{patient.record_number}^^^{hospital}&{AUTHORITIES[hospital]}&ISO^MR"
        if patient.number:
            identifiers += f"~{patient.number}^^^SSA&2.16.840.1.113883.4.1&ISO^SS"
        discharge = f"|{now}" if event == "A03" else ""
        segments = [
            f"MSH|^~\\&|HIS|{hospital}|CONS|{hospital}|{now}||ADT^{event}|M{next(self.message_ids)}|P|2.5.1",
            f"EVN|{event}|{now}",
            f"PID|1||{identifiers}||{patient.family}^{patient.given}||{patient.born}|F",
            *extra,
            f"PV1|1|I|W3^12^1{'|' * 16}{visit}{patient.record_number}{'|' * 25}{now}{discharge}",
            *([f"AL1|1|DA|^{allergy}|SV|Anaphylaxis"] if allergy else []),
        ]
        return "".join(f"{line}\r" for line in segments).encode()

    async def admit(self, patient, **allergies_by_hospital):
        for hospital, allergy in allergies_by_hospital.items():
            await self.send(hospital, patient, allergy=allergy)
        await self.wait()

    def database(self, hospital):
        return open_database(self.member(hospital).config(), self.member(hospital).wallet)

    def transact(self, hospital, work, *args, **kwargs):
        with self.database(hospital) as database, database.write() as transaction:
            return work(transaction, *args, **kwargs)

    def account(self, hospital, patient):
        number = {"type": {"coding": [{"code": "MR"}]}, "value": patient.record_number}
        keys = says_who({"identifier": [number | {"system": f"urn:oid:{AUTHORITIES[hospital]}"}]}).keys
        with self.database(hospital) as database:
            (account,) = {person.identity for key in keys for person in IntakeJournal(database).known_by(key)}
        return account

    def own_session(self, hospital, patient):
        with self.database(hospital) as database:
            wallets = ManagedWallets(database)
            wallet = wallets.open(wallets.of_account(self.account(hospital, patient)), lambda: "")
        return self.world.network.session(self.member(hospital), wallet)

    def states(self, hospital, patient):
        return sorted(
            match.state
            for match in self.transact(hospital, matches.of_account, self.account(hospital, patient))
        )

    async def choose(self, hospital, patient, decision, evidence="signed", days_ago=0):
        session, account = self.member(hospital).session, self.account(hospital, patient)
        with self.database(hospital) as database:
            form = Form(
                random(16), account, decision, session.clock_ms - days_ago * DAY_S * 1_000, evidence, "Rosa"
            )
            form = await ChoiceForms(session, database).record(form)
        await self.wait()
        return form

    async def decisions(self, patient, hospitals):
        session = self.member(NORTH).session
        own_choices = [
            await sharing.choice_of(session, self.account(hospital, patient)) for hospital in hospitals
        ]
        return [choice and choice.decision for choice in own_choices]

    async def allergies(self, hospital, patient):
        return await self.allergies_in(hospital, self.account(hospital, patient).hex())

    async def allergies_in(self, hospital, account_hex, purpose="TREAT"):
        path = f"/fhir/AllergyIntolerance?patient={account_hex}"
        reply = await self.world.http(f"{hospital}-doctor").get(path, headers={"Purpose-Of-Use": purpose})
        resources = [entry["resource"] for entry in reply.accepted().json.get("entry", ())]
        return sorted(one["code"]["text"] for one in resources if one["resourceType"] == "AllergyIntolerance")

    async def is_treated(self, patient, *, by, at):
        session = self.member(by).session
        index = await session.state(treatment.TREATING, self.account(at, patient), session.identity)
        relationships = await session.states(treatment.RELATIONSHIPS, index.relationships if index else [])
        return any(session.clock_ms < relationship.not_after for relationship in relationships)

    async def inbox(self, hospital):
        return (await self.world.http(f"{hospital}-doctor").get("/staff/inbox?limit=100")).accepted().text

    async def search_in_emergency(self, hospital, **body):
        await self.world.once(people.license_practitioner, f"{hospital}-doctor")
        reply = await self.world.http(f"{hospital}-doctor").post("/staff/emergency/_search", body)
        return reply.accepted().json

    async def declare(self, hospital, accounts):
        doctors = f"{hospital}-doctor", f"{SOUTH}-doctor"
        licence, second_licence = [await self.world.once(people.license_practitioner, one) for one in doctors]
        session, second = self.world.session(doctors[0]), self.world.wallets[doctors[1]]
        for account in map(bytes.fromhex, accounts):
            until_ms = session.clock_ms + 3_000_000
            await sdk.emergency.declare(
                session,
                account,
                "danger-to-life",
                licence,
                until_ms,
                second=second,
                second_credential=second_licence,
            )
        await self.world.settle()

    async def merge(self, hospital, survivor, duplicate):
        survivor_id, duplicate_id = (self.account(hospital, one).hex() for one in (survivor, duplicate))
        options = ("--patient", survivor_id, "--duplicate", duplicate_id, "--reason", "She says so")
        merge = await self.member(hospital).command("merges", "create", *options)
        await self.wait(15)
        return merge["id"]

    async def doubtful_providers(self, hospital, patient):
        path = f"/staff/charts/{self.account(hospital, patient).hex()}"
        status = await self.world.http(f"{hospital}-doctor").post(path, {"automated": False})
        return status.accepted().json.get("exchange", {}).get("doubtful", [])

    async def pass_days(self, days):
        for _ in range(0, days, 5):
            await self.world.network.jump(5 * DAY_S)
            await self.wait(3)


async def one_agreement_shows_both_other_hospitals_and_one_refusal_ends_it(region):
    mirela, twin = Patient("Mirela", "Dorvasel"), Patient("Marela", "Dorvasel")
    await region.send(SOUTH, twin, allergy="Aspirin")
    await region.admit(mirela, North="", South="Penicillin", East="Latex")
    assert (await region.allergies(NORTH, mirela), region.states(SOUTH, mirela)) == ([], [])
    await region.choose(NORTH, mirela, "agreed")
    assert await region.allergies(NORTH, mirela) == ["Latex", "Penicillin"]
    await region.wait()
    assert await region.allergies(EAST, mirela) == ["Latex", "Penicillin"]
    assert (await region.allergies(SOUTH, twin), region.states(SOUTH, twin)) == (["Aspirin"], [])
    await region.choose(EAST, mirela, "refused")
    assert await region.decisions(mirela, HOSPITALS) == ["refused"] * 3
    assert [await region.allergies(hospital, mirela) for hospital in HOSPITALS] == [
        [],
        ["Penicillin"],
        ["Latex"],
    ]
    assert (await region.choose(NORTH, mirela, "agreed")).state == "waiting"
    assert await region.decisions(mirela, HOSPITALS) == ["refused"] * 3
    await region.choose(EAST, mirela, "agreed")
    assert await region.allergies(NORTH, mirela) == ["Latex", "Penicillin"]


async def an_agreement_reaches_a_hospital_that_registers_her_later(region):
    noreen = Patient("Noreen", "Castellan", "19500723")
    await region.admit(noreen, South="Penicillin")
    await region.choose(SOUTH, noreen, "agreed")
    await region.admit(noreen, North="")
    assert await region.allergies(NORTH, noreen) == ["Penicillin"]


def card_of(patient, **changes):
    born = f"{patient.born[:4]}-{patient.born[4:6]}-{patient.born[6:]}"
    return {
        "given": patient.given,
        "family": patient.family,
        "birth_date": born,
        "number": patient.number,
    } | changes


async def an_emergency_doctor_gets_all_accounts_of_a_patient_who_was_never_asked(region):
    ruth, twin = Patient("Ruth", "Abernathy", "19440317"), Patient("Rhea", "Abernathy", "19440317")
    await region.send(SOUTH, twin, allergy="Aspirin")
    await region.admit(ruth, South="Penicillin", East="Latex")
    await region.choose(EAST, ruth, "refused")
    accounts = {region.account(hospital, ruth).hex() for hospital in (SOUTH, EAST)}
    found = await region.search_in_emergency(NORTH, card=card_of(ruth, given="RUTH "))
    person = found["person"]
    assert (person["name"], person["born"], {*person["accounts"]}) == (
        "Ruth Abernathy",
        "1944-03-17",
        accounts,
    )
    assert (found["doubtful"], found["not_searched"]) == ([], [])
    await region.declare(NORTH, person["accounts"])
    assert await region.allergies_in(NORTH, person["accounts"][0], "BTG") == ["Latex", "Penicillin"]
    with region.database(SOUTH) as database:
        logs = [Directory(database).lines(region.account(SOUTH, one)) for one in (ruth, twin)]
    assert [[entry.asker for entry in log] for log in logs] == [[region.world.identity("North-doctor")], []]

    await region.admit(ruth, North="")
    own_account = region.account(NORTH, ruth).hex()
    person = (await region.search_in_emergency(NORTH, patient=own_account))["person"]
    assert (person["accounts"][0], {*person["accounts"][1:]}) == (own_account, accounts)
    assert await region.allergies_in(NORTH, own_account, "BTG") == ["Latex", "Penicillin"]
    assert await region.allergies(NORTH, ruth) == []


async def an_emergency_keeps_doubtful_matches_apart_and_obeys_her_preferences(region):
    nadia = Patient("Nadia", "Wexford", "19590928")
    await region.admit(nadia, South="Penicillin", East="Latex")
    found = await region.search_in_emergency(NORTH, card=card_of(nadia, number=""))
    assert (found["person"], [one["name"] for one in found["doubtful"]]) == (None, ["Nadia Wexford"] * 2)
    accounts = [account for one in found["doubtful"] for account in one["accounts"]]
    await region.declare(NORTH, accounts)
    assert len(await region.allergies_in(NORTH, accounts[0], "BTG")) == 1

    doctor = region.world.identity("East-doctor")
    await sdk.consent.grant(
        region.own_session(SOUTH, nadia), doctor, ["TREAT"], not_after_ms=sdk.consent.FOREVER, effect="deny"
    )
    await region.wait()
    assert (await region.search_in_emergency(EAST, card=card_of(nadia)))["person"] is None

    await region.member(EAST).stop()
    found = await region.search_in_emergency(NORTH, card=card_of(nadia))
    assert (len(found["person"]["accounts"]), found["not_searched"]) == (1, [EAST])
    await region.world.network.heal()
    await sdk.preferences.set_preferences(region.own_session(EAST, nadia), emergency_deny=True)
    await region.wait()
    found = await region.search_in_emergency(NORTH, card=card_of(nadia))
    assert (found["person"], found["doubtful"], found["is_refused"]) == (None, [], True)


async def an_admission_finds_the_outside_allergy_within_ten_seconds(region):
    edith = Patient("Edith", "Lindqvist", "19480302")
    await region.admit(edith, South="Penicillin")
    await region.admit(edith, North="")
    assert await region.allergies(NORTH, edith) == ["Penicillin"]
    with region.database(SOUTH) as database:
        log = Directory(database).lines(region.account(SOUTH, edith))
    assert [entry.institution for entry in log] == [region.member(NORTH).session.identity]


async def a_refusal_reaches_an_account_that_is_created_later(region):
    greta = Patient("Greta", "Okonkwo", "19850611")
    await region.admit(greta, South="Penicillin")
    await region.choose(SOUTH, greta, "refused")
    await region.admit(greta, North="Latex", East="")
    assert await region.decisions(greta, HOSPITALS) == ["refused"] * 3
    assert (await region.allergies(EAST, greta), region.states(EAST, greta)) == ([], [])
    await region.choose(SOUTH, greta, "agreed")
    await region.wait()
    assert await region.allergies(EAST, greta) == ["Latex", "Penicillin"]


async def a_doubtful_match_waits_for_the_holders_reviewer(region):
    ilse = Patient("Ilse", "Vandermolen", "19610914", number="")
    await region.admit(ilse, South="Penicillin")
    await region.admit(ilse, North="")
    assert (await region.allergies(NORTH, ilse), region.states(SOUTH, ilse)) == ([], ["doubtful"])
    accounts = region.account(SOUTH, ilse), region.account(NORTH, ilse)
    region.transact(SOUTH, matches.review, *accounts, "Rosa", is_same_person=True)
    await region.wait()
    assert await region.allergies(NORTH, ilse) == ["Penicillin"]


async def undoing_a_link_separates_the_charts_and_warns_the_reader(region):
    anna = Patient("Anna", "Brightwater", "19900405")
    await region.admit(anna, North="", South="Penicillin", East="Latex")
    await region.wait()
    assert await region.allergies(NORTH, anna) == ["Latex", "Penicillin"]
    await region.choose(SOUTH, anna, "refused")
    accounts = region.account(SOUTH, anna), region.account(NORTH, anna)
    region.transact(SOUTH, matches.undo, *accounts, "Rosa", region.member(SOUTH).session.clock_ms)
    await region.wait()
    assert "wrong-link" in await region.inbox(NORTH)
    assert await region.decisions(anna, [NORTH, SOUTH]) == [None, "refused"]
    await region.choose(SOUTH, anna, "agreed")
    await region.send(NORTH, anna, visit="V2")
    await region.wait()
    assert (await region.allergies(NORTH, anna), region.states(NORTH, anna)) == ([], ["doubtful", "rejected"])
    assert not await region.is_treated(anna, by=NORTH, at=SOUTH)
    found = await region.search_in_emergency(NORTH, patient=accounts[1].hex())
    assert accounts[0].hex() not in found["person"]["accounts"]
    for hospital in (NORTH, SOUTH):
        assert "link-undone" in json.dumps(await region.member(hospital).command("review", "list"))


async def a_confidential_visit_and_a_block_answer_none(region):
    vera, berta = Patient("Vera", "Quillfeather", "19770208"), Patient("Berta", "Holmgaard", "19661130")
    await region.send(SOUTH, vera, allergy="Penicillin", extra=["PD1||||||||||||Y"])
    await region.admit(berta, South="Penicillin")
    north_id = region.member(NORTH).session.identity
    await sdk.consent.grant(
        region.own_session(SOUTH, berta), north_id, ["TREAT"], not_after_ms=sdk.consent.FOREVER, effect="deny"
    )
    for patient in (vera, berta):
        await region.admit(patient, North="")
        results = region.transact(NORTH, registrations.find, region.account(NORTH, patient)).results
        assert {result.grade for result in results.values()} == {"none"}
        assert (region.states(NORTH, patient), region.states(SOUTH, patient)) == ([], [])


async def a_hospital_that_was_down_is_searched_when_it_returns(region):
    hedy = Patient("Hedy", "Marchetti", "19550817")
    await region.admit(hedy, South="Penicillin", East="Latex")
    await region.member(EAST).stop()
    await region.admit(hedy, North="")
    await region.wait(30)
    assert "Penicillin" in await region.allergies(NORTH, hedy)
    await region.world.network.heal()
    await region.wait(70)
    assert region.states(NORTH, hedy) == ["linked", "linked"]


async def a_restore_and_an_erasure_leave_the_other_links_working(region):
    await operations.BackUp(SOUTH).run(region.world)
    lucia = Patient("Lucia", "Ferreiro", "19821224")
    await region.admit(lucia, South="Penicillin", East="Latex")
    await operations.Restore(SOUTH).run(region.world)
    await region.admit(lucia, North="")
    assert await region.allergies(NORTH, lucia) == ["Latex", "Penicillin"]
    result = await sdk.erasure.request(region.own_session(EAST, lucia), "consent-withdrawn")
    assert set(result.linked_accounts) == {region.account(hospital, lucia) for hospital in (NORTH, SOUTH)}
    await region.wait(20)
    assert (await region.allergies(NORTH, lucia), region.states(NORTH, lucia)) == (["Penicillin"], ["linked"])


async def a_treatment_is_renewed_during_a_stay_and_ends_after_it(region):
    olga, cancelled = Patient("Olga", "Tremontaine", "19390519"), Patient("Paula", "Nakamura", "19940126")
    for patient in (olga, cancelled):
        await region.admit(patient, South="Penicillin", North="")
        assert await region.is_treated(patient, by=NORTH, at=SOUTH)
    await region.send(NORTH, cancelled, "A11")
    await region.pass_days(35)
    assert [await region.is_treated(patient, by=NORTH, at=SOUTH) for patient in (olga, cancelled)] == [
        True,
        False,
    ]
    await region.send(NORTH, olga, "A03")
    await region.pass_days(25)
    assert await region.is_treated(olga, by=NORTH, at=SOUTH)
    await region.pass_days(10)
    assert not await region.is_treated(olga, by=NORTH, at=SOUTH)


async def a_confidential_patients_refusal_spreads_without_naming_her_hospital(region):
    tilda = Patient("Tilda", "Ravenscroft", "19810426")
    await region.admit(tilda, East="Latex")
    await region.send(SOUTH, tilda, extra=["ARV|1|A|OO"])
    await region.wait()
    await region.choose(SOUTH, tilda, "refused", "imported")
    await region.admit(tilda, North="")
    choice = await sharing.choice_of(region.member(NORTH).session, region.account(NORTH, tilda))
    assert (choice.decision, choice.recorded_by, await region.allergies(NORTH, tilda)) == (
        "refused",
        None,
        [],
    )
    region.transact(NORTH, lambda transaction: transaction.execute(schema.ANNOUNCED_TERMS.delete()))
    await region.send(NORTH, tilda, visit="V2")
    await sdk.erasure.request(region.own_session(SOUTH, tilda), "consent-withdrawn")
    await region.wait(20)
    assert await region.decisions(tilda, [NORTH, EAST]) == ["refused"] * 2
    assert (await region.choose(NORTH, tilda, "agreed")).state == "recorded", "the refusal was only imported"


async def a_hospital_with_patients_is_not_searched_until_a_gateway_has_run(region):
    await region.admit(Patient("Zofia", "Malinowska", "19510302"), South="")
    is_first_start = schema.SETTINGS.c.name == schema.NEEDS_INDEXING
    region.transact(
        SOUTH, lambda transaction: transaction.execute(schema.SETTINGS.delete().where(is_first_start))
    )
    irena = Patient("Irena", "Dombrowska", "19620911")
    await region.admit(irena, North="")
    status = await region.world.http("North-doctor").post(
        f"/staff/charts/{region.account(NORTH, irena).hex()}", {"automated": False}
    )
    region.transact(SOUTH, schema.put_setting, schema.NEEDS_INDEXING, "")
    assert status.accepted().json["exchange"]["not_searched"] == [SOUTH], (
        "West has no gateway and no patients"
    )


async def a_hospital_that_is_still_indexing_is_asked_again(region):
    region.transact(SOUTH, schema.put_setting, schema.NEEDS_INDEXING, "yes")
    wanda = Patient("Wanda", "Kowalczyk", "19470715")
    await region.admit(wanda, North="")
    account, south = region.account(NORTH, wanda), region.member(SOUTH).session
    status = await region.world.http("North-doctor").post(
        f"/staff/charts/{account.hex()}", {"automated": False}
    )
    assert status.accepted().json["exchange"]["not_searched"] == [SOUTH]
    region.transact(SOUTH, schema.put_setting, schema.NEEDS_INDEXING, "")
    await region.wait(70)
    registration = region.transact(NORTH, registrations.find, account)
    assert not registration.results[south.identity].is_provisional
    await (await Members.of(south)).call(region.member(NORTH).session.identity, messages.SearchAgain(account))
    assert region.transact(NORTH, registrations.find, account).round == registration.round


async def a_treatment_that_she_has_ended_returns_only_with_newer_care(region):
    sonja = Patient("Sonja", "Delacroix", "19690303")
    await region.admit(sonja, South="Penicillin", North="")
    following = f"/staff/following/{region.account(NORTH, sonja).hex()}"
    (await region.world.http(f"{NORTH}-doctor").put(following, {})).accepted()
    await region.wait()
    session = region.own_session(SOUTH, sonja)
    index = await session.state(treatment.TREATING, session.identity, region.member(NORTH).session.identity)
    await session.act("treatment.end", treatment.EndTreatment(index.relationships[0]), certified=True)
    region.transact(NORTH, registrations.search_again, region.account(NORTH, sonja), session.clock_ms)
    await region.wait()
    assert not await region.is_treated(sonja, by=NORTH, at=SOUTH)
    items = json.loads(await region.inbox(NORTH))["items"]
    assert "sharing-ended" in [item["kind"] for item in items if following.endswith(item["patient"]["id"])]
    await region.send(NORTH, sonja, visit="V2")
    await region.wait()
    assert await region.is_treated(sonja, by=NORTH, at=SOUTH)


async def undoing_a_link_returns_medication_decisions_to_both_prescribers(region):
    await prescriptions.Open.ensure(region.world)
    petra = Patient("Petra", "Silvestri", "19530812")
    await region.admit(petra, North="", South="")
    north, south = (region.world.http(f"{hospital}-prescriber") for hospital in (NORTH, SOUTH))
    accounts = region.account(NORTH, petra), region.account(SOUTH, petra)
    order = orders.order(
        accounts[1], region.world.model.now_ms(), medicationCodeableConcept={"text": "Ramipril 5 mg"}
    )
    (await south.post("/fhir/MedicationRequest", order)).accepted()
    await region.wait()
    found = (await north.get(f"/fhir/MedicationRequest?patient={accounts[0].hex()}")).accepted().json
    record = f"MedicationRequest/{orders.of_type(found, 'MedicationRequest')[0]['id']}"
    decision = {"patient": accounts[0].hex(), "record": record, "kind": "stop", "reason": "Angioedema"}
    (await north.post("/apps/prescription/decisions", decision)).accepted()
    await region.wait(30)
    region.transact(NORTH, matches.undo, *accounts, "Rosa", region.member(NORTH).session.clock_ms)
    await region.wait()
    assert (
        "Your decision to stop Ramipril 5 mg" in (await north.get("/staff/inbox?limit=100")).accepted().text
    )
    assert "meant for another person" in (await south.get("/staff/inbox?limit=100")).accepted().text


async def a_guardian_learns_nothing_of_a_confidential_visit(region):
    lena, guardian = Patient("Lena", "Oberhauser", "19990622"), Wallet.create("Guardian", "patient")
    await region.admit(lena, North="Latex")
    await sdk.records.enrol(region.member(NORTH).session, "patient", guardian)
    session = region.own_session(NORTH, lena)
    until_ms = (
        int(
            datetime(
                datetime.fromtimestamp(session.clock_ms / 1_000, UTC).year + 2, 1, 1, tzinfo=UTC
            ).timestamp()
        )
        * 1_000
    )
    await sdk.representation.appoint(
        session, await sdk.representation.appointment(session, guardian.identity, "guardian", until_ms)
    )
    await region.send(SOUTH, lena, extra=["PD1||||||||||||Y"])
    await region.wait()
    await region.choose(SOUTH, lena, "agreed")
    assert (region.states(NORTH, lena), region.states(SOUTH, lena)) == ([], [])


async def a_link_to_a_confidential_provider_is_not_among_her_general_records(region):
    irma = Patient("Irma", "Vandersloot", "19870913")
    await region.admit(irma, North="Latex", East="")
    await region.send(SOUTH, irma, extra=["PD1||||||||||||Y"])
    await region.wait()
    await region.choose(SOUTH, irma, "agreed")
    await region.wait()
    assert region.states(SOUTH, irma) == ["linked"] * 2, [region.states(name, irma) for name in HOSPITALS]
    assert await region.allergies(SOUTH, irma) == ["Latex"]
    session, account = region.member(NORTH).session, region.account(NORTH, irma)
    general_id, *_ = await general_compartment(session, account)
    is_general = {
        match.member: (await session.state(RECORDS, match.record)).compartment == general_id
        for match in region.transact(NORTH, matches.of_account, account)
    }
    assert is_general == {
        region.member(SOUTH).session.identity: False,
        region.member(EAST).session.identity: True,
    }
    person = await person_of(region.own_session(NORTH, irma))
    assert set(person.accounts) == {region.account(hospital, irma) for hospital in HOSPITALS}


async def a_link_does_not_make_either_hospital_classify_her_chart_again(region):
    hedda = Patient("Hedda", "Quarnstrom", "19640229")
    with patch.object(Reclassifier, "reclassify") as reclassify:
        await region.admit(hedda, South="Penicillin", North="")
        await region.send(NORTH, hedda, "A08", allergy="Latex")
        await region.wait()
    assert await region.allergies(NORTH, hedda) == ["Latex", "Penicillin"]
    accounts = {region.account(hospital, hedda) for hospital in (NORTH, SOUTH)}
    assert accounts.isdisjoint(call.args[0] for call in reclassify.call_args_list)


async def two_refusals_are_lifted_by_agreeing_at_both_hospitals(region):
    olga = Patient("Olga", "Brandvold", "19500817")
    await region.admit(olga, South="Penicillin", North="")
    for hospital in (SOUTH, NORTH):
        await region.choose(hospital, olga, "refused")
    assert (await region.choose(SOUTH, olga, "agreed")).state == "waiting"
    assert await region.decisions(olga, [NORTH, SOUTH]) == ["refused"] * 2
    assert (await region.choose(NORTH, olga, "agreed")).state == "recorded"
    assert await region.decisions(olga, [NORTH, SOUTH]) == ["agreed"] * 2
    assert await region.allergies(NORTH, olga) == ["Penicillin"]


async def a_refusal_outlasts_its_linked_account_and_a_restore(region):
    edda, runa = Patient("Edda", "Marchetti", "19470609"), Patient("Runa", "Solheim", "19760131")
    await region.admit(edda, South="Penicillin", North="")
    await region.admit(runa, North="")
    await region.choose(SOUTH, edda, "refused")
    await sdk.erasure.request(region.own_session(SOUTH, edda), "consent-withdrawn")
    await region.wait(20)
    refusal = await sharing.choice_of(region.member(NORTH).session, region.account(NORTH, edda))
    await sharing.copy(region.member(NORTH).session, region.account(NORTH, runa), refusal)
    now_ms = region.member(NORTH).session.clock_ms
    region.transact(NORTH, schema.put_setting, schema.RESTORED_MS, str(now_ms))
    await region.wait()
    assert await region.decisions(runa, [NORTH]) == ["refused"], "the restore may have lost its source"
    region.transact(NORTH, schema.put_setting, schema.RESTORED_MS, "0")
    region.transact(NORTH, lambda transaction: transaction.execute(schema.ANNOUNCED_TERMS.delete()))
    for patient in (edda, runa):
        await region.send(NORTH, patient, visit="V2")
    await region.wait()
    assert [await region.decisions(patient, [NORTH]) for patient in (edda, runa)] == [["refused"], [None]]


async def refer_to_south(region, patient):
    request = {
        "resourceType": "ServiceRequest",
        "status": "active",
        "intent": "order",
        "category": [REFERRAL_CATEGORY],
        "code": {"text": "Cardiology opinion"},
        "subject": {"reference": f"Patient/{region.account(NORTH, patient).hex()}"},
        "performer": [{"reference": f"Organization/{region.member(SOUTH).session.identity.hex()}"}],
    }
    response = (await region.world.http(f"{NORTH}-doctor").post("/fhir/ServiceRequest", request)).accepted()
    await region.wait()
    return response.json


async def the_end_of_a_referral_reaches_the_inbox_although_it_ends_the_treatment(region):
    solveig, liv = Patient("Solveig", "Aakre", "19550211"), Patient("Liv", "Brekkestad", "19570823")
    for patient in (solveig, liv):
        await region.admit(patient, North="Penicillin")
        await region.choose(NORTH, patient, "agreed")
        await region.send(NORTH, patient, "A03")
    await region.wait()
    await region.pass_days(35)  # From now on, only the referral lets North read South's records.

    async def referred(patient):
        assert not await region.is_treated(patient, by=NORTH, at=NORTH)
        request = await refer_to_south(region, patient)
        await region.wait()
        assert await region.is_treated(patient, by=SOUTH, at=NORTH)
        return request

    async def items_of(patient, hospital):
        for _ in range(3):
            await region.wait()
        account = region.account(NORTH, patient).hex()
        return [
            item
            for item in json.loads(await region.inbox(hospital))["items"]
            if item["patient"]["id"] == account
        ]

    sender, recipient = (region.world.http(f"{hospital}-doctor") for hospital in (NORTH, SOUTH))
    request = await referred(solveig)
    (await sender.put(f"/fhir/ServiceRequest/{request['id']}", request | {"status": "revoked"})).accepted()
    (item,) = await items_of(solveig, SOUTH)
    assert not await region.is_treated(solveig, by=SOUTH, at=NORTH)
    assert (item["kind"], item["parts"][0]["change"], item["link"]) == ("referral", "withdrawn", "")
    assert "Aakre" in item["patient"]["name"]
    assert "Cardiology" not in json.dumps(item)
    (
        await recipient.post(f"/staff/inbox/{item['id']}/acknowledgement", {"version": item["version"]})
    ).accepted()
    assert await items_of(solveig, SOUTH) == []

    request = await referred(liv)
    refusal = {
        "resourceType": "Task",
        "status": "rejected",
        "statusReason": {"text": "Refer to nephrology"},
        "intent": "order",
        "focus": {"reference": f"ServiceRequest/{request['id']}"},
        "for": request["subject"],
    }
    (await recipient.post("/fhir/Task", refusal)).accepted()
    items = await items_of(liv, NORTH)
    assert {item["parts"][0]["value"] for item in items} == {"Refer to nephrology"}, items
    assert not await region.is_treated(liv, by=SOUTH, at=NORTH)


async def the_reply_to_a_redirected_referral_reaches_its_sender(region):
    await region.admit(runa := Patient("Runa", "Kvalheim", "19610517"), North="Penicillin")
    await region.choose(NORTH, runa, "agreed")
    await region.send(NORTH, runa, "A03")
    await region.wait()
    await region.pass_days(35)  # From now on, only the referral lets North read other hospitals' records.
    request = await refer_to_south(region, runa)
    await region.wait()
    reference = f"ServiceRequest/{request['id']}"
    east = {"reference": f"Organization/{region.member(EAST).session.identity.hex()}"}
    sender = region.world.http(f"{NORTH}-doctor")
    (await sender.put(f"/fhir/{reference}", request | {"performer": [east]})).accepted()
    for _ in range(3):
        await region.wait()
    reply = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "2823-3"}], "text": "Potassium"},
        "valueQuantity": {"value": 4.1, "unit": "mmol/L"},
        "basedOn": [{"reference": reference}],
        "subject": request["subject"],
    }
    (await region.world.http(f"{EAST}-doctor").post("/fhir/Observation", reply)).accepted()
    for _ in range(3):
        await region.wait()
    items = json.loads(await region.inbox(NORTH))["items"]
    account = region.account(NORTH, runa).hex()
    assert [item["kind"] for item in items if item["patient"]["id"] == account] == ["result"], items
    assert not await region.is_treated(runa, by=SOUTH, at=NORTH)


async def a_referral_waits_until_its_senders_treatment_is_attested(region):
    ingrid = Patient("Ingrid", "Halvorsen", "19490917")
    await region.admit(ingrid, North="Penicillin")

    def stored_referral():
        (referral,) = region.transact(NORTH, referrals.of_patient, region.account(NORTH, ingrid))
        return referral

    with patch.object(
        AutomaticTreatments, "attest", side_effect=Refused("rpc.unreachable", "no witness answers")
    ):
        await region.choose(NORTH, ingrid, "agreed")
        await refer_to_south(region, ingrid)
        assert stored_referral().progress.state == "waiting"
    for _ in range(6):
        await region.wait()
    assert (stored_referral().progress.state, stored_referral().needs) == ("sent", ())
    assert await region.is_treated(ingrid, by=SOUTH, at=NORTH)


async def an_old_referral_proceeds_minutes_after_a_failed_attestation(region):
    maren = Patient("Maren", "Lindqvist", "19510322")
    await region.admit(maren, North="Penicillin")
    await refer_to_south(region, maren)
    await region.pass_days(2)
    with patch.object(
        AutomaticTreatments, "attest", side_effect=Refused("rpc.unreachable", "no witness answers")
    ):
        await region.choose(NORTH, maren, "agreed")
        await region.wait()
    with region.database(NORTH) as database, database.read() as transaction:
        (row,) = transaction.rows_of(referrals.REFERRALS, region.account(NORTH, maren))
    assert row.due_ms <= region.member(NORTH).session.clock_ms + ATTESTATION_RETRY_MS_MAX
    await region.world.network.jump(ATTESTATION_RETRY_MS_MAX / 1_000)
    for _ in range(6):
        await region.wait()
    (referral,) = region.transact(NORTH, referrals.of_patient, region.account(NORTH, maren))
    assert (referral.progress.state, referral.needs) == ("sent", ())


async def a_family_doctors_registration_keeps_his_access_beyond_thirty_days(region):
    registered, unregistered = (
        Patient("Oriana", "Belmonte", "19520608"),
        Patient("Hedwig", "Zaunegger", "19631219"),
    )
    doctor = region.world.http(f"{NORTH}-doctor")
    for patient in (registered, unregistered):
        await region.admit(patient, South="Penicillin", North="Latex")
        await region.choose(SOUTH, patient, "agreed")
        await region.send(NORTH, patient, "A03")
    (await doctor.put(f"/staff/following/{region.account(NORTH, registered).hex()}", {})).accepted()
    await region.wait()
    await region.pass_days(65)
    assert await region.is_treated(registered, by=NORTH, at=SOUTH)
    assert not await region.is_treated(unregistered, by=NORTH, at=SOUTH)


async def a_family_doctors_inbox_names_the_patient_of_other_hospitals_results(region):
    mirela, doctor = Patient("Mirela", "Tessarin", "19710214"), region.world.http(f"{NORTH}-doctor")
    await region.admit(mirela, North="", South="", East="")
    await region.choose(NORTH, mirela, "agreed")
    own_account = region.account(NORTH, mirela).hex()
    (await doctor.put(f"/staff/following/{own_account}", {})).accepted()
    for hospital in (SOUTH, EAST):
        await region.send(hospital, mirela, "A03")
    await region.wait(20)
    for query in (
        "order=danger&search=Tessarin",
        f"order=danger&patient={own_account}",
        f"patient={own_account}",
    ):
        items = (await doctor.get(f"/staff/inbox?{query}")).accepted().json["items"]
        discharges = [item for item in items if item["kind"] == "discharge"]
        details = [(item["patient"]["name"], item["birth_date"], item["chart"]) for item in discharges]
        assert details == [("Mirela Tessarin", "1971-02-14", own_account)] * 2, query


async def a_referral_proceeds_once_the_desk_has_recorded_her_agreement(region):
    teresa, doctor = Patient("Teresa", "Kowalczyk", "19580412"), region.world.http(f"{NORTH}-doctor")
    await region.admit(teresa, North="Penicillin")
    await refer_to_south(region, teresa)
    assert '"waiting"' in (await doctor.get("/staff/referrals?role=sender")).accepted().text
    assert "Cardiology opinion" not in await region.inbox(SOUTH)
    await region.choose(NORTH, teresa, "agreed")
    await region.wait()
    assert "Cardiology opinion" in await region.inbox(SOUTH)
    (referral,) = region.transact(NORTH, referrals.of_patient, region.account(NORTH, teresa))
    assert (referral.is_waiting, referral.needs) == (False, ())
    treated = [await region.is_treated(teresa, by=hospital, at=NORTH) for hospital in HOSPITALS]
    assert treated == [True, True, False]
    await region.pass_days(35)
    assert await region.is_treated(teresa, by=SOUTH, at=NORTH)


async def a_family_doctor_is_warned_before_a_permit_ends_and_when_it_is_withdrawn(region):
    ada, north = Patient("Ada", "Wintermere", "19441102"), region.member(NORTH).session
    await region.admit(ada, South="Penicillin")
    account, own_session = region.account(SOUTH, ada), region.own_session(SOUTH, ada)

    async def permit(days):
        until_ms = north.clock_ms + days * DAY_S * 1_000
        await sdk.consent.grant(own_session, north.identity, ["TREAT"], not_after_ms=until_ms)
        await region.wait()

    async def warnings():
        items = json.loads(await region.inbox(NORTH))["items"]
        return [item["kind"] for item in items if item["patient"]["id"] == account.hex()]

    await permit(14)
    doctor = region.world.http(f"{NORTH}-doctor")
    (await doctor.put(f"/staff/following/{account.hex()}", {})).accepted()
    assert await warnings() == []
    await region.pass_days(10)
    await region.wait(30)
    assert await warnings() == ["sharing-ending"]
    await permit(60)
    assert await warnings() == []
    await region.choose(SOUTH, ada, "refused")
    assert await warnings() == ["sharing-ended"]


async def an_admission_into_another_hospitals_account_is_confirmed_once_she_has_agreed(region):
    agreed, unasked = Patient("Dagny", "Thorvaldsen", "19580214"), Patient("Elvira", "Scarpelli", "19711003")
    for patient in (agreed, unasked):
        await region.admit(patient, South="Penicillin")
    await region.choose(SOUTH, agreed, "agreed")
    for patient in (agreed, unasked):
        path, account = (
            region.world.network.folder / f"{patient.given}.hl7",
            region.account(SOUTH, patient).hex(),
        )
        path.write_bytes(region.message(NORTH, patient))
        await region.member(NORTH).command("records", "import", str(path), "--patient", account)
        await region.wait()
        visits = await region.world.http("North-doctor").get(f"/fhir/Encounter?patient={account}")
        assert ("unconfirmed" in visits.accepted().text) == (patient is unasked)
        assert await region.is_treated(patient, by=NORTH, at=SOUTH) == (patient is agreed)
        path.write_bytes(region.message(NORTH, patient, "A11"))
        await region.member(NORTH).command("records", "import", str(path), "--patient", account)
        assert not await region.is_treated(patient, by=NORTH, at=SOUTH)


async def merged_accounts_are_all_found_by_a_later_search(region):
    alma, duplicate = Patient("Alma", "Rosenqvist", "19520704"), Patient("Alma", "Rosenqvist", "19520704", "")
    await region.admit(alma, North="Latex")
    await region.admit(duplicate, North="Penicillin")
    await region.merge(NORTH, alma, duplicate)
    await region.admit(alma, South="")
    await region.wait()
    assert await region.allergies(SOUTH, alma) == ["Latex", "Penicillin"]
    assert await region.doubtful_providers(SOUTH, alma) == []


async def merged_accounts_join_an_earlier_link_until_the_merge_is_undone(region):
    cora, duplicate = Patient("Cora", "Pellegrino", "19630119"), Patient("Cora", "Ashdown", "19630119", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(cora, North="Latex", South="")
    assert await region.allergies(SOUTH, cora) == ["Latex"]
    number = await region.merge(NORTH, cora, duplicate)
    assert await region.allergies(SOUTH, cora) == ["Latex", "Penicillin"]
    await region.member(NORTH).command("merges", "undo", str(number), "--reason", "They differ")
    await region.wait(15)
    assert [await region.allergies(hospital, cora) for hospital in (NORTH, SOUTH)] == [["Latex"]] * 2
    assert await region.allergies(NORTH, duplicate) == ["Penicillin"]
    items = json.loads(await region.inbox(SOUTH))["items"]
    account = region.account(SOUTH, cora).hex()
    assert "wrong-link" in [item["kind"] for item in items if item["patient"]["id"] == account]


async def undoing_a_merge_keeps_the_first_link_working(region):
    edda, stranger = Patient("Edda", "Marchetti", "19610215"), Patient("Edda", "Brandvold", "19610215", "")
    await region.admit(stranger, North="Penicillin")
    await region.admit(edda, North="Latex", South="Aspirin")
    number = await region.merge(NORTH, edda, stranger)
    assert await region.allergies(NORTH, edda) == ["Aspirin", "Latex", "Penicillin"]
    await region.member(NORTH).command("merges", "undo", str(number), "--reason", "They differ")
    await region.wait(15)
    for hospital in (NORTH, SOUTH):
        assert await region.allergies(hospital, edda) == ["Aspirin", "Latex"]
    assert await region.allergies(NORTH, stranger) == ["Penicillin"]
    assert not await region.is_treated(stranger, by=SOUTH, at=NORTH)


async def a_merge_tells_a_blocked_hospital_nothing_new(region):
    hana, duplicate = Patient("Hana", "Vesterlund", "19650411"), Patient("Hana", "Okafor", "19650411", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(hana, North="", South="Aspirin")
    north_id = region.member(NORTH).session.identity
    await sdk.consent.grant(
        region.own_session(SOUTH, hana), north_id, ["TREAT"], not_after_ms=sdk.consent.FOREVER, effect="deny"
    )
    hana.family = "Newname"
    await region.send(SOUTH, hana, "A08")
    await region.wait()
    await region.merge(NORTH, hana, duplicate)
    (match,) = region.transact(NORTH, matches.of_account, region.account(NORTH, duplicate))
    assert "vesterlund" in repr(match).lower()
    assert "newname" not in repr(match).lower()
    assert await region.allergies(NORTH, hana) == ["Penicillin"]


async def a_refusal_that_only_one_merged_account_has_copied_stops_the_link(region):
    ines, duplicate = Patient("Ines", "Calloway", "19590623"), Patient("Ines", "Thorsby", "19590623", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(ines, North="", South="")
    await region.send(EAST, ines, extra=["PD1||||||||||||Y"])
    await region.wait()
    await region.choose(EAST, ines, "refused")
    await region.merge(NORTH, ines, duplicate)
    assert await region.allergies(SOUTH, ines) == []
    assert region.transact(SOUTH, matches.of_other, region.account(NORTH, duplicate)) == []
    await region.choose(EAST, ines, "agreed")
    await region.wait(15)
    assert await region.allergies(SOUTH, ines) == ["Penicillin"]


async def a_merge_does_not_overrule_a_reviewer_of_another_merged_account(region):
    jola, stranger = Patient("Jola", "Reinholt", "19540830"), Patient("Jola", "Quist", "19540830", "")
    duplicate = Patient("Jola", "Abernathy", "19540830", "")
    await region.admit(stranger, North="Penicillin")
    await region.admit(duplicate, South="")
    await region.admit(jola, North="", South="")
    accounts = region.account(SOUTH, duplicate), region.account(NORTH, stranger)
    (link,) = region.transact(SOUTH, matches.of_account, region.account(SOUTH, jola))
    rejected = matches.Match(*accounts, link.member, "rejected", 0, link.demographics, link.own_demographics)
    region.transact(SOUTH, matches.save, rejected)
    await region.merge(SOUTH, jola, duplicate)
    await region.merge(NORTH, jola, stranger)
    assert await region.allergies(SOUTH, jola) == []


async def merged_accounts_at_both_hospitals_form_one_chart(region):
    dora, duplicate = Patient("Dora", "Winterhalter", "19570322"), Patient("Dora", "Ekdahl", "19570322", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(duplicate, South="Aspirin")
    await region.admit(dora, North="Latex", South="")
    for hospital in (NORTH, SOUTH):
        await region.merge(hospital, dora, duplicate)
    for hospital in (NORTH, SOUTH):
        assert await region.allergies(hospital, dora) == ["Aspirin", "Latex", "Penicillin"]


async def merged_accounts_wait_for_a_reviewer_if_they_differ_or_the_reader_is_confidential(region):
    fay, other_number = Patient("Fay", "Lindgren", "19740509"), Patient("Faye", "Moreau", "19790812")
    gwen, duplicate = Patient("Gwen", "Takahashi", "19680927"), Patient("Gwen", "Orlov", "19680927", "")
    await region.admit(fay, North="", South="")
    await region.admit(gwen, North="")
    await region.send(SOUTH, gwen, extra=["PD1||||||||||||Y"])
    await region.wait()
    await region.choose(SOUTH, gwen, "agreed")
    for patient, retired in ((fay, other_number), (gwen, duplicate)):
        await region.admit(retired, North="Penicillin")
        await region.merge(NORTH, patient, retired)
        assert await region.allergies(SOUTH, patient) == []
        assert await region.doubtful_providers(SOUTH, patient) == [NORTH]
        assert await region.doubtful_providers(NORTH, patient) == []
        accounts = region.account(SOUTH, patient), region.account(NORTH, retired)
        region.transact(SOUTH, matches.review, *accounts, "Rosa", is_same_person=True)
        await region.wait(15)
        assert await region.allergies(SOUTH, patient) == ["Penicillin"]
        assert await region.doubtful_providers(SOUTH, patient) == []
        assert region.transact(NORTH, matches.find, *reversed(accounts)).is_private == (patient is gwen)


async def merged_accounts_join_a_link_whose_accounts_share_no_search_key(region):
    kira, duplicate = Patient("Kira", "Halloran", "19660704"), Patient("Kira", "Dunmore", "19660704", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(kira, North="Latex", South="")
    account = region.account(SOUTH, kira)
    region.transact(SOUTH, registrations.index, region.transact(SOUTH, registrations.find, account), [])
    await region.merge(NORTH, kira, duplicate)
    assert await region.allergies(SOUTH, kira) == ["Latex", "Penicillin"]


async def merged_accounts_with_different_links_warn_until_a_reviewer_joins_them(region):
    lena, duplicate = Patient("Lena", "Fairweather", "19710918"), Patient("Lena", "Sandoval", "19710918")
    await region.admit(duplicate, North="Penicillin", South="")
    await region.admit(lena, North="Latex", South="")
    assert [region.states(SOUTH, patient) for patient in (lena, duplicate)] == [["linked"]] * 2
    number = await region.merge(NORTH, lena, duplicate)
    pairs = ((lena, duplicate), (duplicate, lena))
    for patient, _ in pairs:
        assert await region.doubtful_providers(SOUTH, patient) == [NORTH]
    for patient, other in pairs:
        accounts = region.account(SOUTH, patient), region.account(NORTH, other)
        region.transact(SOUTH, matches.review, *accounts, "Rosa", is_same_person=True)
    await region.wait(15)
    for patient, _ in pairs:
        assert await region.allergies(SOUTH, patient) == ["Latex", "Penicillin"]
        assert await region.doubtful_providers(SOUTH, patient) == []
    await region.member(NORTH).command("merges", "undo", str(number), "--reason", "They differ")
    await region.wait(15)
    assert [await region.allergies(SOUTH, patient) for patient, _ in pairs] == [["Latex"], ["Penicillin"]]


async def merged_accounts_leave_no_review_when_the_merge_is_undone(region):
    mona, stranger = Patient("Mona", "Kirkbride", "19490226"), Patient("Nora", "Villanueva", "19831105")
    await region.admit(stranger, North="Penicillin")
    await region.admit(mona, North="", South="")
    number = await region.merge(NORTH, mona, stranger)
    assert region.states(SOUTH, mona) == ["doubtful", "linked"]
    await region.member(NORTH).command("merges", "undo", str(number), "--reason", "They differ")
    await region.wait(15)
    assert region.states(SOUTH, mona) == ["linked"]
    assert await region.doubtful_providers(SOUTH, mona) == []
    await region.merge(NORTH, mona, stranger)
    assert await region.doubtful_providers(SOUTH, mona) == [NORTH]


async def merged_accounts_get_no_answer_about_an_account_that_the_hospital_no_longer_holds(region):
    olga, duplicate = Patient("Olga", "Strandberg", "19551201"), Patient("Olga", "Mbeki", "19551201", "")
    await region.admit(duplicate, North="Penicillin")
    await region.admit(olga, North="", South="")
    account, holder_of = region.account(SOUTH, olga), choices.holder_of
    east_id = region.member(EAST).session.identity
    with patch.object(
        choices, "holder_of", lambda state, held: east_id if held == account else holder_of(state, held)
    ):
        await region.merge(NORTH, olga, duplicate)
    assert region.states(SOUTH, olga) == ["linked"]


SCENARIOS = {
    "opt-in": (
        an_admission_into_another_hospitals_account_is_confirmed_once_she_has_agreed,
        one_agreement_shows_both_other_hospitals_and_one_refusal_ends_it,
        an_agreement_reaches_a_hospital_that_registers_her_later,
        a_referral_proceeds_once_the_desk_has_recorded_her_agreement,
        a_family_doctor_is_warned_before_a_permit_ends_and_when_it_is_withdrawn,
        an_emergency_doctor_gets_all_accounts_of_a_patient_who_was_never_asked,
        an_emergency_keeps_doubtful_matches_apart_and_obeys_her_preferences,
        a_referral_waits_until_its_senders_treatment_is_attested,
        the_end_of_a_referral_reaches_the_inbox_although_it_ends_the_treatment,
        the_reply_to_a_redirected_referral_reaches_its_sender,
        an_old_referral_proceeds_minutes_after_a_failed_attestation,
        a_family_doctors_inbox_names_the_patient_of_other_hospitals_results,
        a_family_doctors_registration_keeps_his_access_beyond_thirty_days,
    ),
    "opt-out": (
        an_admission_finds_the_outside_allergy_within_ten_seconds,
        a_link_does_not_make_either_hospital_classify_her_chart_again,
        a_refusal_reaches_an_account_that_is_created_later,
        a_doubtful_match_waits_for_the_holders_reviewer,
        undoing_a_link_separates_the_charts_and_warns_the_reader,
        a_confidential_visit_and_a_block_answer_none,
        a_hospital_that_was_down_is_searched_when_it_returns,
        a_restore_and_an_erasure_leave_the_other_links_working,
        a_confidential_patients_refusal_spreads_without_naming_her_hospital,
        a_hospital_that_is_still_indexing_is_asked_again,
        a_hospital_with_patients_is_not_searched_until_a_gateway_has_run,
    ),
    "opt-out/changes": (
        a_treatment_that_she_has_ended_returns_only_with_newer_care,
        undoing_a_link_returns_medication_decisions_to_both_prescribers,
        a_guardian_learns_nothing_of_a_confidential_visit,
        two_refusals_are_lifted_by_agreeing_at_both_hospitals,
        a_refusal_outlasts_its_linked_account_and_a_restore,
        a_link_to_a_confidential_provider_is_not_among_her_general_records,
    ),
    "opt-out/merges": (
        merged_accounts_are_all_found_by_a_later_search,
        merged_accounts_join_an_earlier_link_until_the_merge_is_undone,
        undoing_a_merge_keeps_the_first_link_working,
        a_merge_tells_a_blocked_hospital_nothing_new,
        a_refusal_that_only_one_merged_account_has_copied_stops_the_link,
        a_merge_does_not_overrule_a_reviewer_of_another_merged_account,
        merged_accounts_at_both_hospitals_form_one_chart,
        merged_accounts_wait_for_a_reviewer_if_they_differ_or_the_reader_is_confidential,
    ),
    "opt-out/renewal": (
        # This scenario renews the treatments of all earlier patients, so add new ones after it.
        a_treatment_is_renewed_during_a_stay_and_ends_after_it,
        merged_accounts_join_a_link_whose_accounts_share_no_search_key,
        merged_accounts_with_different_links_warn_until_a_reviewer_joins_them,
        merged_accounts_leave_no_review_when_the_merge_is_undone,
        merged_accounts_get_no_answer_about_an_account_that_the_hospital_no_longer_holds,
    ),
}
"""Each group gets its own network, because a scenario slows down with every earlier patient."""


def main(group, *prefixes):
    default, failures = group.partition("/")[0], {}

    async def play(_run, world, _story):
        for hospital in HOSPITALS:
            await people.hire(world, f"{hospital}-doctor", hospital, "clinician")
        region = Region(world)
        for scenario in SCENARIOS[group]:
            if scenario.__name__.startswith(prefixes or ""):
                try:
                    await scenario(region)
                    failures[scenario.__name__] = None
                except AssertionError, HttpRefusal, Refused:
                    failures[scenario.__name__] = traceback.format_exc()

    with (
        patch.object(runner._Run, "_live", play),
        patch.object(runner, "Network", partial(runner.Network, sharing=default)),
    ):
        outcome = runner.run_story(1, [], is_verbose=bool(prefixes))
    print(json.dumps(failures | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
