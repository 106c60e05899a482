"""A successful call of each reading route and RPC method. The calls concern the demo's first patients."""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from random import Random
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch
from urllib.parse import quote

from consilium.appkit import plugins
from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import family
from consilium.client import drafts, patient_requests
from consilium.client.operations.charts import erasure, own_records, patient_data
from consilium.client.operations.identity import staff
from consilium.client.operations.network import credentials, governance, history
from consilium.client.operations.records import writing
from consilium.client.patient_calls import PatientChannel
from consilium.client.patient_secrets import find_patient_secrets
from consilium.client.rpc import readings
from consilium.client.rpc.patient_requests import LIST_CORRECTIONS, CorrectionRequests
from consilium.client.wallet import pseudonyms
from consilium.contracts.api import representation
from consilium.contracts.people.identity import IDENTITIES
from consilium.contracts.records.records import RECORDS
from consilium.formats.fhir.letters import ADDRESSEE
from consilium.gateway.protocols.smart.scopes import PERMISSION
from consilium.gateway.workflows.oversight.routes import with_built_in
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.callers import Caller, Reply
from tests.fuzzing import samples as fuzzing_samples
from tests.fuzzing.client import FORM, Client, Report, form_of
from tests.fuzzing.hospital import SERVICE
from tests.fuzzing.network import register_service
from tests.scale.region import REASON, YEAR_MS, Region

Sample = Callable[[], Awaitable[object]]

EXPORT_S: Final = 1
INBOX_S: Final = 10
INTERPRETATIONS: Final = "http://terminology.hl7.org/CodeSystem/v3-ObservationInterpretation"
IDS: Final = {
    "agreement": "doctor /apps/agreements/agreements 0 id",
    "claim": "doctor /apps/claims/payments 0 parts 0 claim",
    "denied_claim": "doctor /apps/claims/claims?all=true claims state=denied claim",
    "payer_claim": "claims-reviewer /apps/claims/desk/claims?view=undecided rows 0 id",
    "payment": "doctor /apps/claims/payments 0 payment",
    "draft": "doctor /apps/claims/drafts drafts 0 id",
    "member": "doctor /apps/claims/desk/members rows 0 id",
    "item": "doctor /staff/inbox?limit=100 items application= id",
    "letter": "doctor /staff/sharing/{patient}/letters letters 0 id",
    "referral": "doctor /staff/referrals?role=sender referrals 0 id",
    "thread": "doctor /apps/messages/threads rows 0 thread id",
    "inquiry": "doctor /apps/questions/inquiries 0 id",
    "aggregation": "doctor /apps/questions/aggregations 0 id",
    "lot": "pharmacist /apps/supply/lots 0 lot_id",
    "participant": "doctor /apps/trials/participants participants 0 id",
    "dose": "doctor /apps/vaccination/patients/{patient}/doses doses 0 id",
    "card": "doctor /apps/vaccination/patients/{patient}/cards 0 jws",
    "kid": "doctor /apps/vaccination/.well-known/jwks.json keys 0 kid",
    "appointment": "doctor /apps/visit/appointments appointments 0 id",
    "transaction": "doctor /apps/console/transactions rows 0 id",
    "block": "doctor /apps/console/blocks blocks 0 id",
    "access": "doctor /apps/audit/accesses?patient={patient} accesses 0 id",
    "organization": "doctor /apps/directory/fhir/Organization entry 0 resource id",
    "observation": "doctor /fhir/Observation?patient={patient} entry 0 resource id",
    "document": "doctor /fhir/DocumentReference?patient={patient} entry 0 resource id",
    "order": "doctor /fhir/MedicationRequest?patient={patient} entry 0 resource id",
    "epc": "supplier /apps/supply/epcis/epcs member 0",
    "read_point": "supplier /apps/supply/epcis/readPoints member 0",
    "provenance": "doctor /fhir/Provenance?patient={patient} entry 0 resource id",
    "consent": "researcher /fhir/Consent?patient={patient} entry 0 resource id",
    "disclosure": "auditor /fhir/AuditEvent?patient={patient} entry 0 resource id",
    "capture": "supplier /apps/supply/epcis/capture 0 captureID",
    "location": "supplier /apps/supply/epcis/bizLocations member 0",
    "event": "supplier /apps/supply/epcis/events epcisBody queryResults resultsBody eventList 0 eventID",
}
"""Where to find the value of each name in braces: a caller, a path, and the keys that lead into its response."""

GETS: Final = {
    "doctor": """
        /apps/agreements/agreements/{agreement}
        /apps/claims/claims?limit=2 /apps/claims/claims?all=true&limit=2 /apps/claims/payments?limit=1
        /apps/claims/claims/{claim} /apps/claims/claims/{denied_claim}/835
        /apps/claims/drafts/{draft} /apps/claims/payments/{payment}/835 /apps/claims/desk/claims/{claim}
        /apps/claims/desk/members/{member} /apps/claims/desk/payments/{payment}
        /fhir/Claim/{claim}/$status /fhir/Claim/{claim}/$explanation-of-benefit
        /fhir/Patient/{patient}/$explanation-of-benefit /fhir/Patient/{patient}/$balance
        /apps/devices/serial-number?code=BP-20417 /apps/devices/patients/{patient}/trends
        /apps/messages/threads/{thread} /apps/prescription/adherence?patient={patient}
        /apps/prescription/drugs?text=amox /apps/questions/inquiries/{inquiry}
        /apps/questions/aggregations/{aggregation} /apps/trials/participants/{participant}
        /fhir/Patient/{patient}/$health-cards-issue?credentialType=Immunization
        /apps/vaccination/patients/{patient}/cards /apps/vaccination/patients/{patient}/cards/file
        /apps/vaccination/patients/{patient}/doses /apps/vaccination/doses/{dose}/certificate
        /apps/vaccination/products/09521001000123 /apps/vaccination/.well-known/crl/{kid}.json
        /apps/visit/appointments/{appointment} /apps/visit/visits/{appointment}
        /apps/visit/encounters/open?patient={patient}
        /apps/console/search?q={transaction} /apps/console/blocks/20 /apps/console/identities/{steward}
        /apps/console/transactions/{transaction} /apps/console/transactions/{transaction}/receipt
        /apps/audit/accesses?patient={patient}
        /apps/directory/fhir/Organization /apps/directory/fhir/Organization/{organization}
        /apps/directory/bulk/Organization.ndjson
        /staff/merges/{patient}/{other} /staff/inbox?limit=1 /staff/inbox/{item} /staff/following/{patient}
        /staff/matches /staff/sharing/{patient} /staff/sharing/{patient}/letters /staff/copies/{patient}
        /staff/letters/{letter} /staff/referrals /staff/referrals/{referral} /fhir/ServiceRequest/$referrals
        /cds-services/care-plans/Patient/{patient} /staff/charts/{patient} /staff/unfinished/{patient}
        /fhir/Patient/{patient}/$everything /fhir/Patient/{patient}/$summary /fhir/Patient/{patient}/Condition
        /fhir/Patient/$ihe-pix?sourceIdentifier={system}|{number} /fhir/Patient?identifier={system}|{number}
        /fhir/Patient?family=Alvarez&birthdate=1968-04-12 /fhir/Observation?patient={patient}
        /fhir/Observation/{observation} /fhir/Observation/{observation}/$anchor
        /fhir/Observation/{observation}/_history /fhir/Observation/{observation}/_history/1
        /fhir/DocumentReference/{document} /fhir/DocumentReference/summary-{patient}
        /fhir/DocumentReference/$docref?patient={patient}
        /staff/moves/{patient}/{observation}
        /fhir/Provenance/{provenance}/$receipt /fhir/Practitioner/{doctor} /fhir/Binary/{order}
        /fhir/PlanDefinition/hypertension/$apply?subject={patient} /cds-services/overdue/Group/fuzzed
        /fhir/Group/fuzzed /fhir/Group/fuzzed/$members /fhir/Group/fuzzed/$everything
        /fhir/List/fuzzed /fhir/List/fuzzed/$members /fhir/List/fuzzed/$everything
        /fhir/Subscription/{subscription} /fhir/Subscription/{subscription}/$status
        /fhir/Subscription/{subscription}/$events /fhir/Subscription/{subscription}/$get-ws-binding-token
        /fhir/Subscription/$get-ws-binding-token?id={subscription}
    """,
    "researcher": """
        /fhir/Patient/{patient}/$everything /fhir/Consent?patient={patient} /fhir/Consent/{consent}
        /apps/datasets/offers /apps/datasets/orders /apps/questions/tables
    """,
    "auditor": """
        /fhir/AuditEvent?patient={patient} /fhir/AuditEvent/$proof?patient={patient}
        /fhir/AuditEvent/{disclosure} /fhir/AuditEvent/{disclosure}/$receipt
    """,
    "claims-reviewer": """
        /apps/claims/claims?all=true&limit=2 /apps/claims/desk/claims?view=undecided /apps/claims/desk/members
        /apps/claims/desk/payments /apps/claims/desk/payments?side=payer
        /apps/claims/desk/claims/{payer_claim}?side=payer /apps/claims/desk/members/{member}?side=payer
    """,
    "pharmacist": """
        /apps/supply/deliveries /apps/supply/lots /apps/supply/lots/{lot}
    """,
    "supplier": """
        /apps/supply/epcis/events/{event} /apps/supply/epcis/queries/receipts /apps/supply/epcis/queries/receipts/events
        /apps/supply/epcis/capture/{capture}
        /apps/supply/epcis/bizLocations/{location} /apps/supply/epcis/bizLocations/{location}/events
        /apps/supply/epcis/eventTypes/ObjectEvent /apps/supply/epcis/eventTypes/ObjectEvent/events
        /apps/supply/epcis/bizSteps/receiving /apps/supply/epcis/bizSteps/receiving/events
        /apps/supply/epcis/dispositions/active /apps/supply/epcis/dispositions/active/events
        /apps/supply/epcis/epcs/{epc} /apps/supply/epcis/epcs/{epc}/events
        /apps/supply/epcis/readPoints/{read_point} /apps/supply/epcis/readPoints/{read_point}/events
    """,
}
"""The samples of GET routes, by caller. A route without parameters needs none, because it is called as it is."""

POSTS: Final = (
    ("doctor", "/apps/messages/threads/search", {"patient": "{system}|{number}"}),
    ("doctor", "/apps/recovery/matches", {"given": "Maria", "family": "Alvarez", "born": "1968-04-12"}),
    ("doctor", "/apps/recovery/details", {"patient": "{patient}"}),
    ("doctor", "/apps/recovery/search", {"number": "{number}", "born": "1968-04-12"}),
    ("doctor", "/apps/prescription/refills", {"patient": "{patient}", "order": "MedicationRequest/{order}"}),
    ("doctor", "/apps/audit/patient-names", {"patients": ["{patient}"]}),
    (
        "doctor",
        "/apps/audit/export",
        {"first_day": "2030-01-07", "last_day": "2030-01-07", "entries": ["{access}"]},
    ),
    (
        "doctor",
        "/fhir/CoverageEligibilityRequest/$submit",
        {
            "resourceType": "CoverageEligibilityRequest",
            "id": "question",
            "status": "active",
            "purpose": ["benefits"],
            "patient": {"reference": "Patient/{patient}"},
            "created": "2030-01-07",
            "insurance": [
                {
                    "focal": True,
                    "coverage": {
                        "identifier": {"system": "https://oak-hill.example/members", "value": "OH730114200"}
                    },
                }
            ],
        },
    ),
    ("doctor", "/apps/vaccination/verifications", {"verifiableCredential": ["{card}"]}),
    ("doctor", "/staff/patients/_search", {"text": family.CHILD.given}),
    ("doctor", "/staff/patients/_search", {"text": "{number}"}),
    ("doctor", "/staff/charts/{patient}", {"automated": False}),
    ("doctor", "/staff/codes/_search", {"kind": "problem", "text": "asthma"}),
    ("doctor", "/staff/note-categories", {"text": "She has a cough."}),
    ("doctor", "/staff/desk/visit/appointments", {"patient": ["{patient}"]}),
    ("doctor", "/fhir/Observation/_search", "patient={patient}"),
    ("doctor", "/fhir/Subscription/_search", "status=active"),
    (
        "pharmacist",
        "/fhir/Task/$fetch",
        {"resourceType": "Parameters", "parameter": [{"name": "token", "valueString": "{slip}"}]},
    ),
    ("pharmacist", "/apps/prescription/details", {"token": "{slip}"}),
    ("pharmacist", "/apps/supply/verifications", {"code": "{pack}"}),
    ("pharmacist", "/staff/desk/prescription/look", {"slip": "{slip}"}),
    ("pharmacist", "/staff/desk/prescription/pack", {"code": "{pack}"}),
    ("pharmacist", "/staff/desk/prescription/held", {}),
    ("pharmacist", "/apps/prescription/worklist", {}),
)
"""The samples of routes that read although their method is POST. A text is sent as a form."""

WRITES: Final = (
    (
        "doctor",
        "/fhir/Observation",
        {
            "resourceType": "Observation",
            "status": "final",
            "code": {"coding": [{"system": "http://loinc.org", "code": "2823-3"}]},
            "subject": {"reference": "Patient/{patient}"},
            "interpretation": [{"coding": [{"system": INTERPRETATIONS, "code": "HH"}]}],
        },
    ),
    (
        "doctor",
        "/fhir/ServiceRequest",
        {
            "resourceType": "ServiceRequest",
            "status": "active",
            "intent": "order",
            "code": {"text": "Kidney clinic"},
            "subject": {"reference": "Patient/{patient}"},
            "performer": [{"reference": "Organization/{hospital}"}],
        },
    ),
    (
        "doctor",
        "/fhir/DocumentReference",
        {
            "resourceType": "DocumentReference",
            "extension": [{"url": ADDRESSEE, "valueReference": {"reference": "Organization/{insurer}"}}],
            "status": "current",
            "subject": {"reference": "Patient/{patient}"},
            "content": [
                {"attachment": {"contentType": "text/plain", "data": b64encode(b"Sertraline 50 mg").decode()}}
            ],
        },
    ),
    ("doctor", "/staff/unfinished/{patient}", {"text": "She has a cough.", "after": 0}),
    ("supplier", "/apps/supply/epcis/queries", {"name": "receipts", "query": {"EQ_bizStep": ["receiving"]}}),
    (
        "supplier",
        "/apps/supply/epcis/capture",
        {
            "@context": ["https://ref.gs1.org/standards/epcis/epcis-context.jsonld"],
            "type": "EPCISDocument",
            "schemaVersion": "2.0",
            "creationDate": fuzzing_samples.TIME,
            "epcisBody": {
                "eventList": [
                    {
                        "type": "ObjectEvent",
                        "eventTime": fuzzing_samples.TIME,
                        "eventTimeZoneOffset": "+00:00",
                        "action": "OBSERVE",
                        "bizStep": "storing",
                        "epcList": ["urn:epc:id:sgtin:9521001.012345.77"],
                        "bizLocation": {"id": "urn:epc:id:sgln:9521005.00000.0"},
                    }
                ]
            },
        },
    ),
)
"""The POST requests that create what the demo lacks, once before the measurement."""

PATIENT_CALLS: Final = (
    "claims.payments",
    "claims.status",
    "messages.overview",
    "prescription.inbox",
    "recovery.linked_accounts",
    "referrals.letters",
    "referrals.list",
    "rewards.goals",
    "visit.appointments",
)
"""The calls with which the patient's portal opens each application."""

FUZZER_READS: Final = ("/cds-services/patient-view", "/cds-services/order-sign", "/fhir/Patient/$match")
FUZZER_WRITES: Final = ("/fhir/Group/fuzzed", "/fhir/List/fuzzed", "/fhir/Subscription")
"""The paths of the fuzzer's samples that are measured, and of those that create something to read."""


def _child(value: Any, key: str) -> Any:
    """Return a member of an object, or the item of a list that has an index or satisfies `field=text`."""
    field, is_condition, text = key.partition("=")
    if is_condition:
        return next(item for item in value if item[field] == text)
    return value[int(key) if key.isdigit() else key]


class Samples:
    """The callers and ids of the samples."""

    def __init__(self, region: Region) -> None:
        self._region, demo = region, region.demo
        self._callers = {role: region.caller(role) for role in demo.staff_by_role}
        self._services: dict[str, Client] = {}
        self._fuzzer_requests = []
        patient = demo.patients[0]
        codes = [entry.code for entry in demo.state.roles["pharmacist"].codes]
        self._ids = {
            "patient": patient.account.hex(),
            "hospital": demo.session(DemoSite.HOSPITAL).identity.hex(),
            "insurer": demo.session(DemoSite.INSURER).identity.hex(),
            "other": demo.patients[1].account.hex(),
            "system": patient.identifier["system"],
            "number": patient.identifier["value"],
            "doctor": demo.staff("doctor").wallet.identity.hex(),
            "steward": demo.staff("data-steward").wallet.identity.hex(),
            "slip": next(code for code in codes if not code.startswith("(")),
            "pack": next(code for code in codes if code.startswith("(")),
        }

    async def prepare(self) -> None:
        """Create what the demo lacks, and find the ids."""
        await self._region.share_and_read(self._region.demo.patients[0])
        authority, auditor = (
            self._region.demo.session(DemoSite.INSURER),
            self._region.demo.staff("auditor").wallet,
        )
        await credentials.issue(
            authority, auditor.identity, "auditor", authority.clock_ms + YEAR_MS, holder=auditor
        )
        await self._region.network.settle()
        self._add_service(SERVICE, "doctor")
        self._add_service("supplier", "pharmacist")
        await self.log_in()
        client = self._services[SERVICE]
        chart = await self._send("doctor", "GET", "/fhir/Patient/{patient}/$everything")
        client.learn(chart.json, "")
        self._fuzzer_requests = fuzzing_samples.requests(client)
        for request in self._fuzzer_requests:
            if request.path in FUZZER_WRITES:
                reply = await self._callers[request.user].request(request.method, request.path, request.body)
                self._ids[request.body["resourceType"].lower()] = reply.accepted().json["id"]
        for role, path, body in WRITES:
            await self._send(role, "POST", path, body)
        await asyncio.sleep(INBOX_S)  # The time is simulated. The critical result becomes an item meanwhile.
        self._ids["receipt"] = b64encode(
            await authority.rpc.state_receipt(IDENTITIES.key(authority.identity))
        ).decode()
        for name, source in IDS.items():
            role, path, *keys = source.split()
            value = (await self._send(role, "GET", path)).json
            for key in keys:
                value = _child(value, key)
            self._ids[name] = value
        record = await authority.state(
            RECORDS, bytes.fromhex(self._ids["provenance"].removeprefix("ledger-"))
        )
        self._ids["envelope"] = record.envelope.hex()

    async def log_in(self) -> None:
        """Renew every token, so that no sample pays for a login."""
        for role in ("doctor", "researcher", "auditor", "claims-reviewer", "pharmacist"):
            await self._callers[role].log_in()
        for name, client in self._services.items():
            form = {"grant_type": "client_credentials", "scope": client.hospital.service_scope}
            form |= client.assertion(client.claims("/smart/token"))
            caller = self._callers[name]
            caller.token = ""
            reply = await caller.post("/smart/token", form_of([*form.items()]), {"Content-Type": FORM})
            caller.token = reply.accepted().json["access_token"]

    def all(self, plain_paths: list[str]) -> dict[str, Sample]:
        """Return the samples by name. `plain_paths` are the GET routes without parameters."""
        samples: dict[str, Sample] = {}
        requests = [(role, "GET", path, None) for role, paths in GETS.items() for path in paths.split()]
        requests += [
            ("doctor", "GET", path + "?PatientID={patient}", None) for path in fuzzing_samples.image_paths(0)
        ]
        requests += [(role, "POST", path, body) for role, path, body in POSTS]
        needs_query = {
            path.partition("?")[0] for _, method, path, _ in requests if "?" in path or method == "POST"
        }
        needs_query |= {"/smart/authorize", "/smart/callback"}  # The sample "login" calls these.
        for path in plain_paths:
            if path not in needs_query - {
                "/apps/audit/accesses",
                "/apps/claims/desk/claims",
                "/apps/claims/desk/payments",
            }:
                requests.append(("supplier" if "/epcis" in path else "doctor", "GET", path, None))
        for role, method, path, body in requests:
            name = (
                f"{method} {path}"
                + (f" {body}" if path == "/staff/patients/_search" else "")
                + ("" if role == "doctor" else f" as {role}")
            )
            samples[name] = partial(self._send, role, method, path, body)
        for request in self._fuzzer_requests:
            if request.path in FUZZER_READS:
                samples[f"POST {request.path}"] = partial(self._post, request.path, request.body)
        samples["POST /apps/recovery/guardian-reviews"] = self._review_guardian_request
        samples["RPC readings.open"] = self._read_without_pages
        samples |= {"login": self.log_in, "export of a group": self._export}
        samples |= {f"patient's call {name}": partial(self._call_as_patient, name) for name in PATIENT_CALLS}
        return samples | dict(self._rpc_samples()) | dict(self._sdk_samples())

    def _rpc_samples(self) -> Iterator[tuple[str, Sample]]:
        """Yield the methods that take plain parameters. The others are reached through a route or the SDK."""
        hospital, ids = self._region.demo.session(DemoSite.HOSPITAL), self._ids
        institution, record = hospital.identity.hex(), ids["provenance"].removeprefix("ledger-")
        state_key = IDENTITIES.key(bytes.fromhex(ids["patient"])).hex()
        without_parameters = """
            node.tip
            rpc.discover node.status node.history node.genesis institutions.list staff.unassigned emergency.alarms
            patients.key gateway.clients gateway.staff staff.programmes chain.peers chain.mempool erasures.backlog
        """
        calls = {method: {} for method in without_parameters.split()} | {
            "node.newest": {"nonce": "00" * 16},
            "transaction.wait": {"id": ids["transaction"]},
            "transaction.get": {"id": ids["transaction"]},
            "block.get": {"height": 20},
            "chain.blocks": {"from_height": 10, "limit": 5},
            "chain.block": {"height": 20},
            "chain.transaction": {"id": ids["transaction"]},
            "chain.events": {"limit": 10},
            "chain.validators": {"height": 20},
            "block.find": {"hash": ids["block"]},
            "identity.resolve": {"did": f"did:consilium:{hospital.chain_id.hex()}:{institution}"},
            "documents.list": {"publisher": institution},
            "records.reasons": {"records": [record]},
            "records.durability": {"records": [record]},
            "custody.dependencies": {"institution": institution},
            "state.get": {"key": state_key},
            "state.packed": {"keys": [state_key]},
            "receipt.get": {"kind": "state", "key": state_key},
            "receipt.extend": {"receipt": ids["receipt"]},
            "events.list": {"kinds": ["identity.suspended"], "subject": institution},
            "events.packed": {"kinds": ["identity.suspended"], "subject": institution},
            "keys.exposed": {"institution": institution, "until_ms": hospital.clock_ms},
            "vault.get": {"digest": ids["envelope"]},
            "readings.list": {"since_ms": 2**50},
        }
        for method, params in calls.items():
            yield f"RPC {method}", partial(hospital.rpc.ask, method, params, Any, privileged=True)

    def _sdk_samples(self) -> Iterator[tuple[str, Sample]]:
        """Yield the SDK's functions that sign a reading RPC call, or that search the ledger's events."""
        hospital, patient = self._region.demo.session(DemoSite.HOSPITAL), self._region.demo.patients[0]
        calls = (
            partial(patient_data.disclosures_of, patient.session),
            partial(patient_data.staff_reads_of, patient.session),
            partial(patient_data.data_of, patient.session),
            partial(own_records.readings_of, patient.session),
            partial(history.records_of, hospital.rpc, patient.account),
            partial(history.consents_of, hospital.rpc, patient.account),
            partial(history.accesses_of, hospital.rpc, patient.account),
            partial(staff.names_of, patient.session, [bytes.fromhex(self._ids["doctor"])]),
            partial(find_patient_secrets, hospital, "vaccination", [b"label"]),
            partial(erasure.pending, hospital),
            partial(writing.unfounded, hospital.rpc),
            partial(governance.proposals, hospital.rpc),
            partial(pseudonyms.institutions_of, hospital.rpc),
        )
        corrections = (hospital.identity, LIST_CORRECTIONS, patient.account, b"", CorrectionRequests)
        yield f"RPC {LIST_CORRECTIONS}", partial(patient_requests.send, patient.session, *corrections)
        for call in calls:
            yield f"SDK {call.func.__module__.rpartition('.')[2]}.{call.func.__name__}", call

    async def _call_as_patient(self, name: str) -> None:
        demo, (application, call) = self._region.demo, name.split(".")
        hospital = demo.session(DemoSite.HOSPITAL).identity
        await (await PatientChannel.open(demo.patients[0].session, application, hospital)).call(call)

    async def _review_guardian_request(self) -> None:
        demo = self._region.demo
        hospital, (patient, guardian) = demo.session(DemoSite.HOSPITAL), demo.patients[:2]
        appointment = representation.Appoint(
            patient.account, guardian.account, representation.GUARDIAN, 0, 0, None
        )
        draft = drafts.drafted(hospital, "representation.appoint", appointment)
        await self._post("/apps/recovery/guardian-reviews", json.loads(drafts.draft_to_json(draft)))

    async def _read_without_pages(self) -> None:
        """Read one record as a client does whose node lacks `readings.page`."""
        demo, record = self._region.demo, bytes.fromhex(self._ids["provenance"].removeprefix("ledger-"))
        session = demo.staff("doctor").session
        with patch.object(readings, "read_page", side_effect=Refused("rpc.unknown_method")):
            await own_records.read_own(session, "TREAT", demo.patients[0].account, [record])

    def _add_service(self, name: str, role: str) -> None:
        """Register the fuzzer's backend service at the hospital where a role works."""
        person = self._region.demo.staff(role)
        member = self._region.network.members[person.site]
        scope = "system/*.cruds " + " ".join(
            f"{PERMISSION}{application}.{permission}"
            for application, routes in with_built_in(plugins.routes()).items()
            for permission in routes.permissions
        )
        key = register_service(self._region.demo.institutions[person.site], person.wallet.identity, scope)
        hospital = SimpleNamespace(
            gateway_port=member.gateway_port,
            rpc_port=member.rpc_port,
            service_key=key.as_dict(private=True),
            service_scope=scope,
            patients=[self._ids["patient"]],
            staff=[role],
        )
        self._services[name] = Client(hospital, Random(0), Report())
        self._services[name].origin = member.gateway_url
        self._callers[name] = Caller(self._region.http, member, lambda reply: None)

    async def _export(self) -> None:
        """Export the group with the first patient, and download one file."""
        service = self._callers[SERVICE]
        kickoff = await service.get(
            "/fhir/Group/fuzzed/$export?_type=Observation", {"Prefer": "respond-async"}
        )
        await self._region.network.pause(EXPORT_S)
        manifest = (await service.get(kickoff.accepted().headers["Content-Location"])).accepted().json
        (await service.get(manifest["output"][0]["url"])).accepted()

    async def _post(self, path: str, body: Any) -> Reply:
        return (await self._callers["doctor"].post(path, body, REASON)).accepted()

    async def _send(self, role: str, method: str, path: str, body: Any = None) -> Reply:
        target = path.format(**{name: quote(value, safe="") for name, value in self._ids.items()})
        headers = REASON | ({"Content-Type": FORM} if isinstance(body, str) else {})
        return (await self._callers[role].request(method, target, self._filled(body), headers)).accepted()

    def _filled(self, body: Any) -> Any:
        if isinstance(body, dict):
            return {key: self._filled(value) for key, value in body.items()}
        if isinstance(body, list):
            return [self._filled(value) for value in body]
        return body.format(**self._ids) if isinstance(body, str) else body
