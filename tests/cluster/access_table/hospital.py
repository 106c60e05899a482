"""A real network with every actor of the access table, and one patient in each of its states."""

import asyncio
import base64
import json
import secrets
import time
import uuid
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlsplit

import aiohttp
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium import sdk
from consilium.applications.prescription import client as prescription
from consilium.client.rpc.local_client import LocalClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.access.consent import Provision
from consilium.contracts.access.death import VETO_MS
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.classes import HIV
from consilium.formats.fhir.letters import ADDRESSEE
from consilium.gateway.protocols.patient_apps.guests import PASSCODE, approval_digest
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.studies import STOW_TYPE, generate_study, stow_body
from tests.cluster.access_table.page import REPRESENTATIVES, STAFF, STATES
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, Caller, gateway_of
from tests.cluster.founded_network import command
from tests.unit.formats.decision_support.examples import allergy, concept

ROLES = {
    "clinician": ("messages.care-team", "console.reviewer", "prescription.prescriber", "questions.clinician"),
    "pharmacist": ("prescription.pharmacist", "supply.stock-keeper"),
    "receptionist": ("recovery.receptionist", "visit.reception"),
    "billing clerk": ("claims.billing-clerk", "agreements.contract-clerk"),
    "operator": ("console.operator",),
    "auditor": ("audit.auditor",),
    "unassigned": (),
}
LARGE_FILE_BYTES = 3 * 2**20
ASTHMA, HIV_INFECTION = "snomed|195967001|Asthma", "snomed|86406008|HIV infection"
QUESTION = "May I swim?"
REDIRECT = "http://127.0.0.1/app"
SETUP_MS = 30 * 60_000
"""The time that the dying patient has to connect her app. The app's token lasts an hour."""


def condition(code, **elements):
    return {"resourceType": "Condition", "code": concept(code), **elements}


async def store_study(caller, patient, seed, description="CT chest"):
    files = generate_study({"id": patient.id}, size=16, seed=seed, StudyDescription=description)
    return await caller.post("/dicomweb/studies", b"".join(stow_body(files)), content_type=STOW_TYPE)


@dataclass
class Patient:
    """A patient in one state. `records` maps labels to record ids, and `threads` maps actors to conversations."""

    session: Session
    records: dict[str, bytes]
    compartments: dict[str, bytes]
    threads: dict[str, str] = field(default_factory=dict)
    app: Caller | None = None
    letter_page: str = ""

    @property
    def identity(self):
        return self.session.identity

    @property
    def id(self):
        return self.identity.hex()

    def study_seed(self, study_number):
        """Return the seed of one of her studies. A UID that another patient's study has would wait for review."""
        return int(self.id[:12], 16) + study_number


@dataclass(frozen=True)
class Actor:
    """An actor's two ways in. Without a login `http` has no token, and without an account the key is unknown."""

    name: str
    http: Caller
    session: Session


class Hospital:
    """The first institution of a network of two, with its staff and patients."""

    def __init__(self, cluster, clients):
        self.cluster, self.clients = cluster, clients
        self.institution, self.other_institution = cluster.session(0), cluster.session(1)
        self.wallets = {name: Wallet.create(name, "practitioner") for name in (*STAFF, "colleague")}
        self.wallets |= {
            name: Wallet.create(name, "patient") for name in (*REPRESENTATIVES, "stranger", "service", "app")
        }
        self.patients, self.callers, self.licences, self.results = {}, {}, {}, {}

    def session(self, wallet, node=0, sender=None):
        """Return a session that does not have the node's token."""
        return Session(
            self.clients[node],
            self.cluster.genesis,
            wallet,
            clock_ms=lambda: self.institution.clock_ms,
            sender=sender,
        )

    def actor(self, name, patient):
        http = patient.app if name == "app" else self.callers.get(name, self.gateway.anonymous)
        return Actor(name, http, patient.session if name == "patient" else self.session(self.wallets[name]))

    async def admit_everybody(self):
        await asyncio.gather(
            *(
                sdk.records.enrol(self.institution, wallet.role, wallet)
                for name, wallet in self.wallets.items()
                if name not in ("service", "app")
            )
        )
        await self.cluster.wait_level()
        until_ms = self.institution.clock_ms + 30 * DAY_MS
        for name in ("clinician", "pharmacist", "colleague"):
            wallet = self.wallets[name]
            self.licences[name], _ = await sdk.credentials.issue(
                self.other_institution, wallet.identity, "licence", until_ms, holder=wallet
            )
        for subject in (self.institution, self.wallets["pharmacist"]):
            await prescription.accredit(self.other_institution, subject.identity, "dispense", until_ms)
        (team,) = await command("messages", "team", "Ward", "--node", self.cluster.nodes[0].path)
        self.team = team["id"]
        self.patients = dict(zip(STATES, await asyncio.gather(*map(self._new_patient, STATES)), strict=True))
        await asyncio.gather(*(self._make_ordinary(state) for state in STATES))

    async def _new_patient(self, state):
        year = datetime.now(UTC).year - (15 if state == "minor" else 40)
        number = {
            "type": {"coding": [{"code": "MR"}]},
            "system": RECORD_NUMBERS,
            "value": secrets.token_hex(4),
        }
        resources = {"allergy": allergy(), "asthma": condition(ASTHMA), "hiv": condition(HIV_INFECTION)}
        resources["to erase"] = condition("snomed|38341003|Hypertension")
        for label, text in (("ordinary letter", b"Stop ramipril."), ("hiv letter", b"She takes Biktarvy.")):
            attachment = {"contentType": "text/plain", "data": base64.b64encode(text).decode()}
            resources[label] = {
                "resourceType": "DocumentReference",
                "status": "current",
                "content": [{"attachment": attachment}],
            }
        video = {"contentType": "video/mp4", "data": base64.b64encode(bytes(LARGE_FILE_BYTES)).decode()}
        normal = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}
        resources["large file"] = resources["ordinary letter"] | {
            "meta": {"security": [normal]},
            "content": [{"attachment": video}],
        }
        url = uuid.uuid4().urn
        person = {"identifier": [number], "name": [{"family": "Table"}], "birthDate": f"{year}-01-01"}
        entries = [{"fullUrl": url, "resource": {"resourceType": "Patient", **person}}]
        for label, resource in resources.items():
            subject = {"patient" if label == "allergy" else "subject": {"reference": url}}
            entries.append({"fullUrl": uuid.uuid4().urn, "resource": resource | subject})
        bundle = json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
        wallets = [Wallet.create(state, "patient")]
        imported = await sdk.fhir.import_bundle(
            self.institution,
            wallets[0],
            bundle,
            self.cluster.clients,
            save=wallets.append,
            screen_letters=True,
        )
        session = self.session(wallets[-1])
        await self.cluster.wait_level()
        class_map = await sdk.records.class_map_from(session, session.wallet)
        compartments = {"general": class_map.compartment(0), "hiv": class_map.compartment(HIV)}
        return Patient(session, dict(zip(resources, imported.records[1:], strict=True)), compartments)

    async def _make_ordinary(self, state):
        patient = self.patients[state]
        end_ms = int(datetime(datetime.now(UTC).year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1000
        for name in REPRESENTATIVES:
            is_by_hospitals = (state, name) == ("minor", "guardian")
            appointer = self.institution if is_by_hospitals else patient.session
            appointment = await sdk.representation.appointment(
                appointer, self.wallets[name].identity, name, end_ms, patient=patient.identity
            )
            countersigner = self.other_institution.wallet if is_by_hospitals else None
            await sdk.representation.appoint(appointer, appointment, countersigner)
            await self.cluster.wait_level()
        await sdk.consent.grant(
            patient.session,
            self.institution.identity,
            ["TREAT"],
            not_after_ms=sdk.consent.FOREVER,
            compartments="everything",
        )
        for name in ("patient", *REPRESENTATIVES):
            session = patient.session if name == "patient" else self.session(self.wallets[name])
            mailbox = await sdk.messages.connect(session, self.institution.identity, patient.identity)
            patient.threads[name] = await sdk.messages.send(
                mailbox, sdk.messages.Opening(self.team, "Asthma"), QUESTION
            )

    async def connect_app(self, patient):
        """Approve the app as the portal does, and keep its token."""
        url, verifier, scope = self.gateway.url, secrets.token_urlsafe(48), "patient/*.rs"
        client = {"client_id": "diary", "redirect_uri": REDIRECT}
        parameters = client | {"response_type": "code", "scope": scope, "state": "s", "aud": f"{url}/fhir"}
        parameters |= {
            "code_challenge": create_s256_code_challenge(verifier),
            "code_challenge_method": "S256",
        }
        session, key = patient.session, patient.session.wallet.signing
        link = await sdk.guests.invite(
            session, "Diary", not_after_ms=session.clock_ms + DAY_MS, passcode=PASSCODE
        )
        await self.cluster.wait_level()
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:

            async def redirect_of(address, **options):
                async with browser.get(address, allow_redirects=False, **options) as response:
                    return response.headers["Location"]

            request = (await redirect_of(f"{url}/smart/authorize", params=parameters)).partition("#/apps/")[2]
            approval = {"endpoint": f"{url}/fhir", "link": link.token, "scope": scope}
            signature = key.sign(approval_digest(chain_id=session.chain_id, request=request, **approval))
            approval |= {"key": key.public.hex(), "signature": signature.hex()}
            decision = await self.gateway.anonymous.post(f"/smart/apps/requests/{request}", approval)
            assert decision.status == 200, decision.text
            code = dict(parse_qsl(urlsplit(await redirect_of(decision.json["next"])).query))["code"]
            form = client | {"grant_type": "authorization_code", "code": code, "code_verifier": verifier}
            async with browser.post(f"{url}/smart/token", data=form) as response:
                patient.app = Caller(self.gateway.endpoint.http, url, (await response.json())["access_token"])

    async def change_states(self):
        patients = self.patients
        await asyncio.gather(
            self._deny(patients["blocked"].session),
            self._deny(
                patients["denied category"].session, [patients["denied category"].compartments["hiv"]]
            ),
            self._recover(patients["recovered"]),
            self._block_in_linked_account(patients["linked"].session),
            sdk.erasure.request(patients["erased"].session, "objected"),
        )

    async def _deny(self, session, compartments=None):
        for names in (REPRESENTATIVES, STAFF):
            people = [self.wallets[name].identity for name in names]
            denial = Provision(0, "deny", people, None, compartments, 0, sdk.consent.FOREVER, False)
            await sdk.consent.grant_provisions(session, [denial])

    async def _recover(self, patient):
        guardian = self.session(self.wallets["guardian"])
        wallet = Wallet.create("new phone", "patient").speaking_for(patient.identity)
        offer = await sdk.recovery.offer(guardian, patient.identity, wallet)
        await sdk.recovery.propose(guardian, offer)
        await self.cluster.wait_level()
        # The gateway would complete a recovery that its own institution had approved, at an unpredictable moment.
        await sdk.recovery.approve(self.other_institution, patient.identity, offer.key)
        await self.cluster.wait_level()
        await self.cluster.commit(0)
        await sdk.recovery.complete(self.institution, patient.identity, offer.key)
        await self.cluster.wait_level()
        assert (await self.institution.identity_of(patient.identity)).keys == [offer.key]
        patient.session = self.session(wallet)

    async def _block_in_linked_account(self, session):
        other_account = (await self._new_patient("other account")).session
        await sdk.linking.link(
            self.institution, session.wallet, other_account.wallet, vaults=self.cluster.clients
        )
        await self._deny(other_account)
        await self.cluster.wait_level()
        await sdk.linked_denials.keep_up(session, other_account.identity, other_account.wallet)

    async def log_in(self):
        for name, roles in ROLES.items():
            self.callers[name] = await self.gateway.person(self.wallets[name], *roles)
        self.callers["service"] = service = await self.gateway.service(scope="system/*.cruds")
        members = [{"entity": {"reference": f"Patient/{patient.id}"}} for patient in self.patients.values()]
        ward = {"resourceType": "Group", "type": "person", "actual": True, "member": members}
        reply = await service.put("/fhir/Group/ward", ward)
        assert reply.status == 201, reply.text

    async def index_patients(self):
        """Update each Patient at the gateway, which adds it to the index that searches by name use."""
        colleague = await self.gateway.person(self.wallets["colleague"])

        async def update(patient):
            path = f"/fhir/Patient/{patient.id}"
            reply = await colleague.put(path, (await colleague.get(path)).json | {"gender": "female"})
            assert reply.status == 200, reply.text
            await self.gateway.anchored(colleague, f"Patient/{patient.id}")

        await asyncio.gather(*map(update, self.patients.values()))

    async def store_studies(self):
        """Store an ordinary study with the number 0 for each patient, and one about HIV with the number 1."""
        colleague = await self.gateway.person(self.wallets["colleague"])
        for number, description in enumerate(("CT chest", "CT chest in HIV infection")):
            uploads = (
                store_study(colleague, patient, patient.study_seed(number), description)
                for patient in self.patients.values()
            )
            for reply in await asyncio.gather(*uploads):
                assert reply.status == 200, reply.text

    async def refer_patients(self):
        """Refer each patient to the hospital's own clinics, once for ordinary care and once for HIV."""
        colleague = await self.gateway.person(self.wallets["colleague"])

        async def refer(patient, label, code):
            referral = {"resourceType": "ServiceRequest", "status": "active", "intent": "order"}
            referral |= {"code": concept(code), "subject": {"reference": f"Patient/{patient.id}"}}
            referral["performer"] = [{"reference": f"Organization/{self.institution.identity.hex()}"}]
            reply = await colleague.post("/fhir/ServiceRequest", referral)
            assert reply.status == 201, reply.text
            patient.records[label] = bytes.fromhex(reply.json["id"])
            path = "/staff/referrals?role=sender"
            await LOCAL_POLL.poll(lambda: colleague.get(path), lambda page: reply.json["id"] in page.text)

        for label, code in (("referral", ASTHMA), ("hiv referral", HIV_INFECTION)):
            await asyncio.gather(*(refer(patient, label, code) for patient in self.patients.values()))

    async def address_letters(self):
        """Write a letter about HIV for each patient to the other hospital, and note the id of its page."""
        colleague = await self.gateway.person(self.wallets["colleague"])
        addressee = {"reference": f"Organization/{self.other_institution.identity.hex()}"}
        text = base64.b64encode(b"Her HIV infection is well controlled.").decode()

        async def write(patient):
            letter = {"resourceType": "DocumentReference", "status": "current"}
            letter |= {"extension": [{"url": ADDRESSEE, "valueReference": addressee}]}
            letter |= {"subject": {"reference": f"Patient/{patient.id}"}}
            letter["content"] = [{"attachment": {"contentType": "text/plain", "data": text}}]
            reply = await colleague.post("/fhir/DocumentReference", letter)
            assert reply.status == 201, reply.text
            path = f"/staff/sharing/{patient.id}/letters"
            listing = await LOCAL_POLL.poll(lambda: colleague.get(path), lambda page: page.json["letters"])
            patient.letter_page = listing.json["letters"][0]["id"]

        await asyncio.gather(*map(write, self.patients.values()))


@asynccontextmanager
async def running_hospital():
    """Start the network in the past, so that the death takes effect at the present time."""
    begins_ms = int(time.time() * 1000) - VETO_MS - 60_000
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        portal_port = stack.enter_context(reserve_port("127.0.0.1", 0))

        def enable_listener(cluster):
            change_config(cluster.nodes[1].path / CONFIG_FILE, {"rpc.portal_port": str(portal_port)}, {})

        cluster = await enter(
            LocalCluster(2, decided={"recovery_wait_ms": 1}, prepare=enable_listener, begins_ms=begins_ms)
        )
        hospital = Hospital(cluster, [await enter(LocalClient(node.url())) for node in cluster.nodes])
        hospital.other_portal_url = f"http://localhost:{portal_port}"
        await hospital.admit_everybody()
        for institution in (hospital.institution, hospital.other_institution):
            await cluster.wait_level()
            await sdk.death.attest(institution, hospital.patients["dead"].identity)
        await cluster.pass_time(seconds=(VETO_MS - SETUP_MS) // 1000)
        hospital.gateway = gateway = await enter(gateway_of(cluster, 0, filing_delay_s="900"))
        await gateway.command(
            "clients", "add", "diary", "--name", "Diary", "--redirect", REDIRECT, "--for-patients"
        )
        await hospital.index_patients()
        await hospital.refer_patients()
        await hospital.address_letters()
        await hospital.store_studies()
        await asyncio.gather(*map(hospital.connect_app, hospital.patients.values()))
        await cluster.pass_time(seconds=SETUP_MS // 1000 + 60)
        await hospital.change_states()
        await cluster.commit(0)
        await cluster.wait_level()
        await hospital.log_in()
        yield hospital
