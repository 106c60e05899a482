"""One patient's way through every interface and every application, with a canary in each value that people enter.

An application that stores personal data needs an entry in `SCENARIOS`, and any other runs its demo by default. A
scenario is a generator: it uses the application, yields, and after the patient's erasure tries to add more.
"""

import asyncio
import json
from datetime import UTC, date, datetime
from io import StringIO
from pathlib import Path

import msgspec
import pytest
from rich.console import Console

from consilium import sdk
from consilium.appkit import LazyStore, StoreLocation, plugins
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.claims.cli.context import card_secret
from consilium.applications.claims.model.cards import Card
from consilium.applications.datasets import client as datasets
from consilium.applications.datasets.demo import story as datasets_demo
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model import payouts as payouts
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.federation.tests import remote as other_network
from consilium.applications.genomes.demo import sample as genome_sample
from consilium.applications.genomes.tests.files import write_panel
from consilium.applications.prescription.model import slip
from consilium.applications.recovery import database as invitations
from consilium.applications.rewards.database import goals as reward_goals
from consilium.client import deposits, notifications, patient_requests
from consilium.client.operations.records.records import HeaderFields, Payload, class_map_from
from consilium.client.rpc import patient_requests as calls
from consilium.client.session import Session
from consilium.client.wallet import Wallet, save
from consilium.database import open_database
from consilium.ingest.payloads import prepare
from consilium.ingest.validation.bundle import parse_bundle
from consilium.ledger.errors import Refused
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from tests.cluster.application_gateway import Caller
from tests.cluster.application_privacy_fixtures import claim
from tests.cluster.database_faults_fixtures import acknowledgement
from tests.cluster.deployed_network_fixtures import HIV, chart
from tests.cluster.endpoint import endpoint_of
from tests.cluster.fhir_writing_fixtures import anchored, send
from tests.cluster.following_fixtures import Killed
from tests.cluster.own_records_fixtures import PASSPHRASE
from tests.cluster.walkthroughs import Walker, append
from tests.support.servers.hospital_server import Hospital, running
from tests.support.servers.notification_servers import Device
from tests.unit.ingest.readers.hl7v2.messages import admission

CLINIC, PAYER, PHARMACY, BANK = "node-0", "node-1", "node-2", "node-3"
SECOND_PAYER = PHARMACY
NUMBERS = "urn:oid:1.2.276.0.99999.1"
BORN = "1984-03-02"
LINKED_BY = {"accounts": "--note", "prescription": "--for", "trials": "consent"}
"""The word that marks each walkthrough's command to which the journey adds her account."""


class Journey(Walker):
    """Types the applications' walkthroughs for the canary patient instead of their own Ada.

    Attributes:
        patient: Her wallet, which is also in the file `wallet_file`.
        unstored: The canaries that no node receives in any form.
    """

    def __init__(self, cluster, root, canaries):
        self.cluster, self.canaries, self.word = cluster, canaries, canaries.word
        self.folders = {f"node-{index}": node.path for index, node in enumerate(cluster.nodes)}
        self.sessions = dict(zip(self.folders, map(cluster.session, range(4)), strict=True))
        for rpc in cluster.clients[1:]:
            rpc.share_writes(cluster.clients[0])
        super().__init__(self.folders, [*self.sessions.values()], root)
        self.patient, self.wallet_file = None, root / "patient.wallet"
        self.unstored, self._replacements = set(), {}

    @property
    def id(self):
        return self.patient.identity.hex()

    def unstored_word(self, name):
        self.unstored.add(name)
        return self.word(name)

    def unstored_file(self, name, file):
        self.unstored.add(name)
        self.canaries.secret(name, Path(file).read_bytes().strip())

    async def at(self, node, *words):
        return await super().type(*words, "--node", self.folders[node])

    async def refused(self, node, *words):
        with pytest.raises(AssertionError, match=r'"code": "erasure\.erased"'):
            await self.at(node, *words)

    async def walk(self, application, replacements):
        """Run a walkthrough with these words replaced, and return its variables."""
        self._replacements = {"ada.wallet": self.wallet_file, **replacements}
        await self._walk(application)
        return self.variables[application]

    async def type(self, *words):
        if words[0] == "keys" and "patient" in words:
            return {"identity": self.id}
        if words[:2] == ("records", "import"):
            return [{"patient": self.id}]
        if words[0] in LINKED_BY and LINKED_BY[words[0]] in words:
            words = (*words, "--patient", self.id)
            if (
                words[0] == "prescription"
            ):  # The walkthrough prescribes amoxicillin, and she is allergic to it.
                words = (*words, "--override", self.word("reason for an override"))
        return await super().type(*(self._replacements.get(word, word) for word in words))

    async def _lay_out_study(self, text):
        """Ask for no mean, because the other patients have no age and the mean would reveal hers."""
        await super()._lay_out_study(text.replace(', {"mean": "age"}', ""))

    def demographics(self):
        identifier = {"type": {"text": "MRN"}, "system": NUMBERS, "value": self.word("record number")}
        return {
            "resourceType": "Patient",
            "identifier": [identifier],
            "name": [{"family": self.word("name"), "given": ["Ada"]}],
            "birthDate": BORN,
            "gender": "female",
        }

    def diagnosis(self, name, patient):
        note = [{"text": self.word(name)}]
        return {"resourceType": "Condition", "code": HIV, "note": note, "subject": {"reference": patient}}

    def chart(self, name):
        """Return a bundle with her demographics and a diagnosis that has the canary of this name."""
        bundle = chart(1)
        person, _, condition = bundle["entry"]
        person["resource"] = self.demographics()
        condition["resource"] = self.diagnosis(name, person["fullUrl"])
        return bundle


def saved(name, value):
    Path(name).write_text(json.dumps(value))
    return name


async def import_file(journey):
    """Create the patient with a wallet that the clinic manages."""
    file = saved("chart.json", journey.chart("file import"))
    (imported,) = await journey.at(
        CLINIC, "records", "import", file, "--patients", journey.folders[CLINIC] / "patients"
    )
    managed = journey.folders[CLINIC] / "patients" / imported["patient"]
    journey.patient = await asyncio.to_thread(open_wallet, managed, None)
    await asyncio.to_thread(save, journey.patient, journey.wallet_file, PASSPHRASE)
    journey.canaries.secret("managed wallet", journey.patient.root, journey.patient.root.hex().encode())


async def write_with_sdk(journey):
    class_map = await class_map_from(journey.cluster.session(0, journey.patient), journey.patient)
    payloads = prepare(parse_bundle(json.dumps(journey.chart("sdk")).encode())).payloads
    await sdk.records.import_records(
        journey.sessions[CLINIC], journey.patient.identity, payloads, class_map=class_map
    )


async def consent_to_research(journey):
    await datasets_demo._grant_research_consent(
        journey.cluster.session(0, journey.patient), journey.sessions[CLINIC]
    )


async def send_to_gateway(journey):
    """Write by FHIR REST and MLLP, leave a message in the review queue, and read the chart back."""
    doctor, word = Wallet.create("Kim", "practitioner"), journey.word
    await sdk.records.enrol(journey.sessions[CLINIC], "practitioner", doctor)
    person = {
        1: "1",
        3: f"{word('record number')}^^^KH&{NUMBERS.removeprefix('urn:oid:')}&ISO^MR",
        5: f"{word('name')}^Ada^^^^^L",
        7: BORN.replace("-", ""),
        8: "F",
    }
    with reserve_port(LOOPBACK, 0) as port:
        async with endpoint_of(journey.cluster, 0, doctor.identity, mllp_port=str(port)) as endpoint:
            message = admission("A01", person=person).replace("Hives", word("mllp"))
            assert "MSA|AA|" in await acknowledgement(port, message)
            stranger = person | {7: "19010101", 8: "M", 11: word("review queue")}
            await acknowledgement(port, admission("A01", person=stranger, number=2))
            made = await send(
                endpoint, "POST", "Condition", journey.diagnosis("fhir rest", f"Patient/{journey.id}"), 201
            )
            await anchored(endpoint, f"Condition/{made['id']}")
            assert word("fhir rest") in json.dumps(await endpoint.get(f"Patient/{journey.id}/$everything"))
            await endpoint.get(f"Patient?family={word('name')}")
            await override_alert(journey, endpoint)
    assert await journey.at(CLINIC, "review", "list")


async def override_alert(journey, endpoint):
    """Order a medication twice, and override the card about the duplicate."""
    ehr = Caller(endpoint.http, endpoint.url.removesuffix("/fhir"), endpoint.token)
    medication = {"text": f"Ibuprofen {journey.word('draft order')}"}
    entry = {"resource": {"resourceType": "MedicationRequest", "medicationCodeableConcept": medication}}
    context = {"patientId": journey.id, "draftOrders": {"resourceType": "Bundle", "entry": [entry, entry]}}
    reply = await ehr.post(
        "/cds-services/order-sign", {"hook": "order-sign", "hookInstance": "1", "context": context}
    )
    (card,) = [one["uuid"] for one in reply.json["cards"] if one["source"]["topic"]["code"] == "duplicate"]
    outcome = {"card": card, "outcome": "overridden", "outcomeTimestamp": "2026-01-05T10:00:00Z"}
    reason = {"overrideReason": {"userComment": journey.word("override")}}
    assert (
        await ehr.post("/cds-services/order-sign/feedback", {"feedback": [outcome | reason]})
    ).status == 200
    found = await endpoint.get(f"DetectedIssue?patient={journey.id}")
    await anchored(endpoint, f"DetectedIssue/{found['entry'][0]['resource']['id']}")


async def follow_hospital(journey):
    async with running(hospital := Hospital()):
        source_id = journey.word("source id")
        hospital.put(journey.demographics() | {"id": source_id})
        hospital.put(journey.diagnosis("connector", f"Patient/{source_id}") | {"id": f"{source_id}-1"})
        command = ("gateway", "follow", hospital.base, "--node", str(journey.folders[CLINIC]))
        await Killed("-P", "-m", "consilium.cli.main", *command).end()


async def use_portal(journey):
    """Add a record, ask for a correction, and turn on notifications. No single institution can open that record."""
    await journey.cluster.wait_level()
    patient, clinic = journey.cluster.session(0, journey.patient), journey.sessions[CLINIC].identity
    record = (await sdk.history.records_of(patient.rpc, patient.identity))[0].record.hex()
    note = Payload(journey.unstored_word("own note").encode(), HeaderFields("Binary", "", "text/plain"))
    await sdk.contributions.contribute(patient, patient.identity, note)
    asked = calls.NewCorrectionRequest(record, record, "Diagnosis", journey.word("correction request"))
    await patient_requests.send(
        patient, clinic, calls.REQUEST_CORRECTION, patient.identity, asked, calls.CorrectionRequests
    )
    (push_host,) = journey.cluster.nodes[0].config().notifications.push_hosts
    device = Device(f"http://{push_host}/{journey.word('push endpoint')}")
    await notifications.configure(patient, calls.AddPush(device.endpoint, device.p256dh, device.auth))
    await notifications.configure(patient, calls.SetEmail(f"{journey.word('email address')}@mail.example"))


WAYS_IN = (import_file, write_with_sdk, consent_to_research, send_to_gateway, follow_hospital, use_portal)


async def accounts(journey):
    await journey.walk("accounts", {"Invoice 4711": journey.word("payment note")})
    yield


async def claims(journey):
    await journey.walk("claims", {"Ada Example": journey.word("insured name")})
    billed = claim(journey.word("number in a remittance"), "XRAY")
    billed["diagnosis"][0]["diagnosisCodeableConcept"]["text"] = journey.word("claim diagnosis")
    billed["patient"]["display"] = journey.word("insured name")
    await journey.at(CLINIC, "claims", "submit", saved("claim.json", billed), "--card", "ada.html")
    await journey.at(PAYER, "claims", "answer", "--all", "--by-plan")
    await journey.at(PAYER, "claims", "pay", "--all")
    await journey.at(
        CLINIC, "claims", "ask-move", "ada.html", "--to", SECOND_PAYER, "--until", "30d", "--out", "move.json"
    )
    await journey.at(PAYER, "claims", "hand-over", "move.json", "--out", "history.sealed")
    for file in ("ada.html", "second.html"):
        # The nodes keep a coverage's private data, which this part of the card finds and decrypts.
        card = Card(b"", card_secret(file))
        journey.canaries.secret("member card", card.secret, card.look)
    yield
    late = claim("3", "LAB") | {"patient": billed["patient"]}
    await journey.refused(CLINIC, "claims", "submit", saved("late.json", late), "--card", "ada.html")
    await journey.refused(PAYER, "claims", "cover", "--patient", journey.id, "--plan", "north-silver")


async def datasets_sale(journey):
    clinic, buyer, bank = (journey.sessions[one] for one in (CLINIC, PAYER, BANK))
    await datasets_demo._fund(bank, buyer)
    terms = documents.offer_of(datasets_demo.OFFER_JSON | {"smallest": 1})
    offer = await datasets.offer(clinic, terms, await clinic.tip_ms() + datasets_demo.MONTH_MS)
    order = await datasets_demo._order(clinic, buyer, offer)
    row = Row(journey.patient.identity, {"diagnosis": journey.unstored_word("dataset row"), "age": "42"})
    store = LazyStore(StoreLocation(journey.folders[CLINIC] / payouts.STORE_NAME), payouts.SCHEMA_MODULE)
    parcel = await datasets.deliver(clinic, order, [row], store=store)
    assert journey.word("dataset row").encode() in await datasets.accept(buyer, order, parcel.sealed)
    await datasets.collect(clinic, store, order)
    await datasets.pay(clinic, store, now=True)
    (voucher,) = (
        await datasets.earnings(journey.cluster.session(0, journey.patient), clinic.identity)
    ).payments
    journey.canaries.secret("dataset voucher", voucher.code.encode())
    yield


async def devices(journey):
    reading = {"device": "4711", "run": 1, "number": 6, "value": 87.6543219, "unit": "%"}
    journey.canaries.secret("device reading", b"87.6543219")
    await journey.walk("devices", {"the sensor was loose": journey.word("alert note")})
    await journey.at(CLINIC, "devices", "gateway", saved("later.jsonl", reading))
    yield
    await journey.refused(CLINIC, "devices", "bind", "4712", "--patient", journey.id)
    for command in ("watch", "flag"):
        await journey.refused(CLINIC, "devices", command, "lungs", "--patient", journey.id)
    await journey.at(CLINIC, "devices", "gateway", saved("late.jsonl", reading | {"number": 7}))


def medication_request(journey, medication):
    return {
        "resourceType": "MedicationRequest",
        "status": "active",
        "intent": "order",
        "authoredOn": datetime.now(UTC).date().isoformat(),
        "subject": {"reference": f"Patient/{journey.id}"},
        "medicationCodeableConcept": {"text": medication},
        "dispenseRequest": {"quantity": {"value": 20, "unit": "capsules"}},
    }


async def prescription(journey):
    await journey.walk("prescription", {"Ada Example": journey.word("name on a slip")})
    file = saved("order.json", medication_request(journey, journey.word("medication")))
    issue = ("prescription", "issue", file, "--doctor", "lee.wallet", "--until", "28d")
    again = (*issue, "--not-duplicate", journey.word("reason for a second prescription"))
    code, unused = [(await journey.at(CLINIC, *one))["slips"][0]["code"] for one in (issue, again)]
    fill = ("prescription", "fill", "--amount", "5", "--slip")
    await journey.at(PHARMACY, *fill, code)
    # The nodes keep the prescription's private data, which the slip's view finds and decrypts.
    for one in map(slip.read, (code, unused)):
        journey.canaries.secret("slip", one.code.encode(), one.view.code.encode(), one.view.secret)
    yield
    await journey.refused(CLINIC, *again)
    await journey.refused(PHARMACY, *fill, unused)
    # These commands still work, and must not save the slip again.
    await journey.at(PHARMACY, "prescription", "release", "--slip", code)
    await journey.at(BANK, "prescription", "show", "--slip", code)
    await journey.at(CLINIC, "prescription", "cancel", "--slip", code)


async def questions(journey):
    append("patients-0", journey.id)
    await journey.walk("questions", {})
    # A secure table stores its rows. A patient can be in tables of only one mode per institution.
    columns = {"title": "Notes", "columns": {"note": {}}}
    append("secure.json", json.dumps(columns))
    append("secure.csv", f"patient,note\n{journey.id},{journey.word('secure table value')}")
    secure = (await journey.at(BANK, "questions", "publish", "secure.json"))["document"]
    await journey.at(
        BANK, "questions", "open-secure", "Notes", secure, "--data", "secure.csv", "--until", "1y"
    )
    yield
    study = journey.variables["questions"]["STUDY"]
    await journey.at(
        CLINIC, "questions", "open", "Later", study, "--charts", "patients-0", "--until", "1y", "--leave-out"
    )


async def trials(journey):
    replacements = {
        "Ada, 020 7946 0000": journey.word("volunteer contact"),
        "P01": journey.word("participant"),
        "point missing": journey.word("trial entry"),
    }
    trial = (await journey.walk("trials", replacements))["TRIAL"]
    volunteers = await journey.at(CLINIC, "trials", "volunteers", trial)
    assert journey.word("volunteer contact") in json.dumps(volunteers)
    yield
    value = ("visit 2/pain", "5", "--by", "Dr Lee")
    await journey.refused(CLINIC, "trials", "enter", trial, journey.word("participant"), *value)


async def vaccination(journey):
    await journey.at(
        BANK, "vaccination", "permit", CLINIC, "--called", "North Hospital", "--until", "1y", "--yes"
    )
    person = ("--name", journey.unstored_word("vaccinated name"), "--born", BORN)
    await journey.at(
        CLINIC, "vaccination", "certify", *person, "--code", "cvx|208", "--out", "ada.vaccination"
    )
    nurse = Wallet.create("Noor", "practitioner")
    await sdk.records.enrol(journey.sessions[CLINIC], "practitioner", nurse)
    dose = {
        "resourceType": "Immunization",
        "status": "completed",
        "vaccineCode": {"coding": [{"system": "http://hl7.org/fhir/sid/cvx", "code": "140"}]},
        "patient": {"reference": f"Patient/{journey.id}"},
        "occurrenceDateTime": "2024-10-01",
        "lotNumber": journey.word("vaccine lot"),
    }
    async with endpoint_of(journey.cluster, 0, nurse.identity) as endpoint:
        await send(endpoint, "POST", "Immunization/$certify", dose, 200)
        cards = await endpoint.get(f"Patient/{journey.id}/$health-cards-issue?credentialType=Immunization")
        # A card is compressed, so the search would not find the lot in it.
        journey.canaries.secret("health card", cards["parameter"][0]["valueString"].encode())
    yield
    async with endpoint_of(journey.cluster, 0, nurse.identity) as endpoint:
        await send(endpoint, "POST", "Immunization/$certify", dose, 403)


async def visit(journey):
    doctor = ("--role", "practitioner")
    lee = (await journey.type("keys", "create", *doctor, "--out", "lee.wallet"))["identity"]
    await journey.at(CLINIC, "keys", "enrol", *doctor, "--wallet", "lee.wallet")
    terms = ("--until", "1y", "--yes")
    await journey.at(BANK, "credentials", "issue", "--subject", lee, "--holder-wallet", "lee.wallet", *terms)
    await journey.at(BANK, "visit", "permit", lee, "DE", *terms)
    append("form.txt", "I agree to a video visit.")
    form = await journey.at(
        CLINIC, "documents", "publish", "form.txt", "--name", "visit.form", "--version", "1"
    )
    await journey.at(CLINIC, "visit", "form", form["digest"])
    await journey.at(CLINIC, "visit", "offer", "5m", "--practitioner", "lee.wallet")
    booking = ("--name", journey.word("booking name"), "--region", "DE-BY", "--yes")
    booking += ("--wallet", journey.wallet_file, "--file-in-chart")
    await journey.at(PAYER, "visit", "book", CLINIC, "next", *booking)
    assert journey.word("booking name") in json.dumps(await journey.at(CLINIC, "visit", "list", "--names"))
    yield


async def genomes(journey):
    text = genome_sample.vcf().replace("EXAMPLE", journey.unstored_word("genome sample name"))
    text = text.replace("rs4244285", journey.word("gene variant"))
    append("genome.vcf", text.replace("1000000\t.", f"1000000\t{journey.word('variant outside the panel')}"))
    importing = (
        "genomes",
        "import",
        "genome.vcf",
        "--patient",
        journey.id,
        "--panel",
        write_panel(Path("panel")),
    )
    assert not (await journey.at(CLINIC, *importing))["unsorted"]
    terms = ("--to", PAYER, "--until", "1d", "--wallet", journey.wallet_file, "--yes")
    await journey.at(CLINIC, "genomes", "permit", "CYP2C19", *terms)
    await journey.cluster.wait_level()
    released = await sdk.genomes.read_genomes(journey.sessions[PAYER], "TREAT", journey.patient.identity)
    assert journey.word("gene variant") in sdk.genomes.select_vcf(released)[1].decode()
    yield
    await journey.refused(CLINIC, *importing)


async def messages(journey):
    await journey.at(CLINIC, "messages", "team", "Family practice")
    named = f"{journey.word('attachment name')}.pdf"
    append(named, f"%PDF-1.4 {journey.word('message attachment')}")
    to = ("--team", "Family practice", "--subject", journey.word("message subject"))
    words = ("messages", "send", CLINIC, journey.word("message text"), *to, "--attach", named)
    words += ("--refill", journey.word("refill medication"), "--wallet", journey.wallet_file, "--yes")
    await journey.at(PAYER, *words)  # The payer's node only relays it.
    channel = await sdk.messages.connect(
        journey.cluster.session(1, journey.patient), journey.sessions[CLINIC].identity
    )
    await sdk.messages.choose_tips(channel, is_on=True)
    yield
    await journey.refused(PAYER, *words)
    with pytest.raises(Refused, match=r"erasure\.erased"):
        await sdk.messages.choose_tips(channel, is_on=True)


async def recovery(journey):
    guardian = ("--role", "patient", "--label", journey.unstored_word("guardian name"))
    bob = (await Walker.type(journey, "keys", "create", *guardian, "--out", "bob.wallet"))["identity"]
    await Walker.type(journey, "keys", "enrol", "--wallet", "bob.wallet", "--role", "patient")
    terms = ("--capacity", "guardian", "--until", f"{datetime.now(UTC).year + 1}-12-31", bob, "--yes")
    await journey.at(CLINIC, "representation", "appoint", "--wallet", journey.wallet_file, *terms)
    await Walker.type(journey, "keys", "create", "--role", "patient", "--out", "fresh.wallet")
    offer = ("--wallet", "fresh.wallet", "--patient", journey.id, "--out", "ada.offer")
    await journey.at(CLINIC, "recovery", "offer", *offer)
    # The portal leaves a part of the class map's backup with each custodian, and it never expires.
    patient, part = journey.cluster.session(0, journey.patient), journey.word("class map backup")
    backup = deposits.Deposit(patient.identity, "recovery", bytes(16), bytes(range(16)), part, 1 << 53)
    assert await deposits.store(patient, journey.sessions[CLINIC].identity, backup)
    await asyncio.to_thread(store_invitation, journey, journey.word("invited name"))
    yield


def store_invitation(journey, name):
    """Store an invitation directly, because reception invites only patients who have no key."""
    invitation = invitations.Invitation(
        journey.patient.identity, name, date.fromisoformat(BORN), 1 << 53, False, 0
    )
    with open_database(journey.cluster.nodes[0].config(), journey.cluster.institution(0)) as database:
        database.prepare(invitations.SCHEMA)
        with database.write() as transaction:
            invitations.put(transaction, "token", invitation)


async def rewards(journey):
    # The sale of a dataset has opened a second currency.
    await journey.walk("rewards", {"100": "100 USD", "ada.member": journey.unstored_word("member file")})
    journey.unstored_file("reward member secret", journey.word("member file"))
    terms = ("--for", "rewards.kept=5", "--year-max", "100 USD", "--seen-by", CLINIC, "--at", PHARMACY)
    await journey.at(CLINIC, "rewards", "open", "Monthly goals", *terms, "--until", "1y", "--yes")
    await journey.at(CLINIC, "rewards", "offer", "Monthly goals", "adherence")
    clinic_id = journey.sessions[CLINIC].identity.hex()
    choice = ("rewards", "goals", clinic_id, "--choose", "adherence", "--wallet", journey.wallet_file)
    await journey.at(CLINIC, *choice)
    secret = await asyncio.to_thread(secret_of_goal_codes, journey)
    journey.canaries.secret("secret of the goals' codes", secret)
    yield
    await journey.refused(CLINIC, *choice)


def secret_of_goal_codes(journey):
    with (
        open_database(journey.cluster.nodes[0].config(), journey.cluster.institution(0)) as database,
        database.read() as transaction,
    ):
        return reward_goals.get(transaction, journey.patient.identity).secret


async def supply(journey):
    await journey.walk("supply", {"ada.txt": journey.unstored_word("pack receipt file")})
    journey.unstored_file("pack receipt", journey.word("pack receipt file"))
    yield


async def federation(journey):
    """A foreign clinician's name reaches the patient as private data. The link's only address is a local node."""
    clinic, remote = journey.sessions[CLINIC], other_network.remote_for(journey.sessions[CLINIC])
    body = remote.recognising(msgspec.structs.replace(other_network.NETWORK, addresses=[clinic.rpc.urls[0]]))
    for member in journey.sessions.values():
        await sdk.federation.recognise(member, body)
    await journey.cluster.wait_level()
    wallet, patient = Wallet.create("reader", "guest"), journey.cluster.session(0, journey.patient)
    await clinic.act("federation.admit", remote.admitting(signing=wallet.signing))
    await sdk.federation.consent(
        patient, other_network.HOSPITAL, not_after_ms=clinic.clock_ms + 60 * 60 * 1000
    )
    await journey.cluster.wait_level()
    reader = Session(clinic.rpc, clinic.genesis, wallet, sender=other_network.READER)
    name = journey.unstored_word("foreign clinician")
    await sdk.federation.introduce(reader, patient.identity, name)
    assert await sdk.federation.reader_name(patient, reader.identity) == name
    yield


def demo_of(name):
    """Return the scenario of an application that has none: its demo, during which no canary may leak."""

    async def scenario(journey):
        plugin = plugins.installed()[name]
        if plugin.manifest.demo:
            stage = Stage([*journey.sessions.values()], Teller(Console(file=StringIO(), width=80)))
            await plugin.attribute(plugin.manifest.demo, "tell")(stage)
        yield

    return scenario


SCENARIOS = {
    "accounts": accounts,
    "claims": claims,
    "datasets": datasets_sale,
    "devices": devices,
    "federation": federation,
    "genomes": genomes,
    "messages": messages,
    "prescription": prescription,
    "questions": questions,
    "recovery": recovery,
    "rewards": rewards,
    "supply": supply,
    "trials": trials,
    "vaccination": vaccination,
    "visit": visit,
}
