"""Send the same clinical facts to a simulated hospital by each way in."""

import itertools
import json
from dataclasses import dataclass, replace
from datetime import timedelta

from aiohttp import web

from consilium import sdk
from consilium.config.institution_wallet import InstitutionWallet
from consilium.gateway.app import connector_process
from consilium.gateway.app.sidecar import SidecarConfig
from consilium.gateway.protocols.connector.source import Source
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.loop import simulated_loop
from consilium.testkit.synthetic import studies
from tests.support.servers.hospital_server import Hospital

SODIUM, POTASSIUM = "2951-2", "2823-3"
EXPECTED_ERRORS = ("bundle.person_differs", "bundle.another_patient", "writing.stopped", "review.items_open")
SERVER_PORT = 50_000
"""The first port of the connector's servers, which exist only in the simulated network."""
_numbers = itertools.count(1)


@dataclass(frozen=True)
class Sent:
    """What a sender says about one patient. `number` is the order's number, and `results` has values by LOINC code."""

    patient: str
    number: int
    results: dict | None = None
    is_correction: bool = False
    order_status: str = ""
    is_admission: bool = False
    family: str = "Simulated"
    born: str = "1980-05-17"


class Way:
    """One way into one hospital. `send` returns once the hospital has accepted, held or refused the facts."""

    def __init__(self, world, hospital):
        self.world, self.hospital = world, hospital
        self.member, self.staff = world.institution(hospital), world.http(f"{hospital}-writer")
        self.collected = inputs.senders_time(world) - timedelta(hours=1)

    async def send(self, sent):
        inputs.next_second(self.world)
        try:
            await self._send(sent)
        except Refused as refusal:
            if refusal.code not in EXPECTED_ERRORS:
                raise
        await self.world.settle()
        await self.world.network.pause(2)
        await self.world.settle()

    def person(self, sent):
        person = people.patient_resource(self.world, sent.patient, self.hospital, sent.born)
        person["identifier"][0]["system"] = f"urn:oid:{inputs.ASSIGNING_AUTHORITY}"
        name = [{"family": sent.family, "given": [sent.patient]}]
        return person | {"id": inputs.stable_id(sent.patient), "name": name}

    def resources(self, sent):
        """Return the facts as FHIR resources, with the Patient first."""
        now = inputs.senders_time(self.world).isoformat()
        records = [
            {
                "resourceType": "Observation",
                "id": f"{sent.number}-{code}",
                "status": "corrected" if sent.is_correction else "final",
                "code": {"coding": [{"system": "http://loinc.org", "code": code}]},
                "effectiveDateTime": self.collected.isoformat(timespec="seconds"),
                "valueQuantity": {"value": value, "unit": "mmol/L"},
            }
            for code, value in (sent.results or {}).items()
        ]
        if sent.order_status:
            order = {"status": sent.order_status, "intent": "order", "code": {"text": "Sodium"}}
            records.append({"resourceType": "ServiceRequest", "id": str(sent.number), **order})
        if sent.is_admission:
            stay = {"status": "in-progress", "class": {"code": "IMP"}, "period": {"start": now}}
            records.append({"resourceType": "Encounter", "id": str(sent.number), **stay})
        person = self.person(sent)
        shared = {"subject": {"reference": f"Patient/{person['id']}"}, "meta": {"lastUpdated": now}}
        return [person, *(record | shared for record in records)]

    def bundle(self, sent):
        entries = [
            {
                "fullUrl": f"{inputs.SOURCE_SERVER}/{resource['resourceType']}/{resource['id']}",
                "resource": resource,
            }
            for resource in self.resources(sent)
        ]
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()

    def message(self, sent):
        now, status = (
            f"{inputs.senders_time(self.world):{inputs.HL7_TIME}}",
            "C" if sent.is_correction else "F",
        )
        if sent.is_admission:
            kind, segments = "ADT^A01", [f"PV1|1|I{'|' * 17}V{sent.number}{'|' * 25}{now}"]
        elif sent.order_status == "active":
            kind, segments = (
                "ORM^O01",
                [f"ORC|NW|P{sent.number}", f"OBR|1|P{sent.number}||{SODIUM}^Sodium^LN"],
            )
        elif sent.order_status:
            kind, segments = "ORM^O01", [f"ORC|CA|P{sent.number}"]
        else:
            request = f"OBR|1||F{sent.number}|24326-1^Electrolytes^LN|||{self.collected:{inputs.HL7_TIME}}"
            kind, segments = "ORU^R01", [f"{request}{'|' * 18}{status}"]
            segments += [
                f"OBX|{position}|NM|{code}^^LN||{value}|mmol/L|||||{status}"
                for position, (code, value) in enumerate(sent.results.items(), 1)
            ]
        person = replace(self.world.person(sent.patient), institution=self.hospital)
        demographics = f"{sent.family}^{sent.patient}||{sent.born.replace('-', '')}"
        return inputs.hl7_message(
            self.world, person, kind, str(next(_numbers)), segments, demographics=demographics
        )

    async def import_file(self, sent, content):
        await inputs.import_file(self.world, self.member, sent.patient, content)

    async def import_bundle(self, sent, content, **options):
        await sdk.fhir.import_bundle(
            self.member.session, self.world.wallets[sent.patient], content, **options
        )

    async def open_items(self):
        return [str(review_item["id"]) for review_item in await self.member.command("review", "list")]

    async def assign(self, patient, item_numbers):
        """Assign review items to a patient, and replay them."""
        for number in item_numbers:
            account = self.world.identity(patient).hex()
            await self.member.command(
                "review", "correct", number, "--patient", account, "--reason", "Checked"
            )
            await self.member.command("review", "replay", number)
        await self.world.settle()


class Fhir(Way):
    async def _send(self, sent):
        await self.post(self.entries(sent))

    def entries(self, sent):
        return [
            {
                "resource": resource,
                "request": {"method": "PUT", "url": f"{resource['resourceType']}/{resource['id']}"},
            }
            for resource in self.resources(sent)
        ]

    async def post(self, entries):
        reply = await self.staff.post(
            "/fhir", {"resourceType": "Bundle", "type": "transaction", "entry": entries}
        )
        if reply.status != 422 or not any(code.encode() in reply.body for code in EXPECTED_ERRORS):
            reply.accepted()


class FhirCreate(Fhir):
    """A transaction with a conditional create of the Patient, and plain creates of her records."""

    async def _send(self, sent):
        person, *records = self.resources(sent)
        urn, number = "urn:uuid:6f0c2a52-1f0e-4a43-9d55-0d5c3a1f7b01", person["identifier"][0]
        condition = {"ifNoneExist": f"identifier={number['system']}|{number['value']}"}
        entries = [
            {"fullUrl": urn, "resource": person, "request": {"method": "POST", "url": "Patient", **condition}}
        ]
        for record in records:
            resource = {name: value for name, value in record.items() if name not in ("id", "meta")}
            request = {"method": "POST", "url": record["resourceType"]}
            entries.append({"resource": resource | {"subject": {"reference": urn}}, "request": request})
        await self.post(entries)


class Hl7(Way):
    async def _send(self, sent):
        await inputs.send_message(self.member, self.message(sent))


class Cda(Way):
    def value(self, number):
        return f'<value xsi:type="PQ" value="{number}" unit="mmol/L"/>'

    async def _send(self, sent):
        time, template = (
            f"{self.collected:{inputs.HL7_TIME}}",
            '<templateId root="2.16.840.1.113883.10.20.22.{}"/>',
        )
        loinc = 'codeSystem="2.16.840.1.113883.6.1"'
        results = "".join(
            f'<component><observation classCode="OBS" moodCode="EVN">{template.format("4.2")}'
            f'<id root="2.999.9" extension="{sent.number}-{code}"/><code code="{code}" {loinc}/>'
            f'<statusCode code="completed"/><effectiveTime value="{time}"/>'
            f"{self.value(value)}</observation></component>"
            for code, value in sent.results.items()
        )
        parent = '<relatedDocument typeCode="RPLC"><parentDocument/></relatedDocument>'
        document = f"""<ClinicalDocument xmlns="urn:hl7-org:v3" xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance">
{template.format("1.1")}<id root="2.999.8" extension="{next(_numbers)}"/><code code="34133-9" {loinc}/>
<effectiveTime value="{inputs.senders_time(self.world):{inputs.HL7_TIME}}"/>
<recordTarget><patientRole><id root="{inputs.ASSIGNING_AUTHORITY}" extension="{sent.patient}"/><patient>
<name><given>{sent.patient}</given><family>{sent.family}</family></name>
<birthTime value="{sent.born.replace("-", "")}"/></patient></patientRole></recordTarget>
{parent if sent.is_correction else ""}<component><structuredBody><component><section>{template.format("2.3.1")}
<code code="30954-2" {loinc}/><entry><organizer classCode="BATTERY" moodCode="EVN">{template.format("4.1")}
<id root="2.999.9" extension="{sent.number}"/><code code="24326-1" {loinc}/><statusCode code="completed"/>{results}
</organizer></entry></section></component></structuredBody></component></ClinicalDocument>"""
        await self.import_file(sent, document.encode())


class Dicom(Way):
    """A study stands for a result, and has its value as the description. Each of its two files has its own request."""

    async def _send(self, sent):
        description = f"CT chest {sent.results[SODIUM]}"
        for file in studies.generate_study(
            self.person(sent), 2, 16, sent.number, StudyDescription=description
        ):
            body, headers = b"".join(studies.stow_body([file])), {"Content-Type": studies.STOW_TYPE}
            if (reply := await self.staff.post("/dicomweb/studies", body, headers)).status != 409:
                reply.accepted()


class Connector(Way):
    """Each instance follows a server of its own."""

    def __init__(self, world, hospital):
        super().__init__(world, hospital)
        self.server, self._port = Hospital(), SERVER_PORT + next(_numbers)
        self.server.base = f"http://127.0.0.1:{self._port}/fhir"
        self.server.further_types = ("Encounter", "ServiceRequest")
        self.server.time = lambda: inputs.senders_time(world).isoformat(timespec="milliseconds")

    async def _send(self, sent):
        for resource in self.resources(sent):
            self.server.put(resource)
        await self.follow()

    async def follow(self):
        config, network = self.member.config(), self.world.network
        sidecar = SidecarConfig(
            config, network.genesis, InstitutionWallet.of(config), self.member._address, ()
        )
        await (runner := web.AppRunner(self.server.app(), access_log=None)).setup()
        loop, types = (
            simulated_loop(),
            ("Patient", "Observation", "ServiceRequest", "Encounter", "DocumentReference"),
        )
        loop.ports[self._port] = lambda transport, host: transport.attach(runner.server())
        try:
            source = Source(url=self.server.base, types=types)
            await connector_process._follow(sidecar, source, None, is_once=True, is_confirmed=False)
        finally:
            del loop.ports[self._port]
            await runner.cleanup()


class Command(Way):
    async def _send(self, sent):
        await self.import_file(sent, self.bundle(sent))


class Sdk(Way):
    async def _send(self, sent):
        await self.import_bundle(sent, self.bundle(sent), node=self.member.folder)


class SdkAlone(Way):
    """The SDK sends HL7 v2 without the node's folder."""

    async def _send(self, sent):
        await self.import_bundle(sent, self.message(sent))


class Replay(Fhir):
    """Every FHIR write has a mistyped name and birth date, so it reaches the chart through a reviewer."""

    async def _send(self, sent):
        earlier_items = await self.open_items()
        await super()._send(
            replace(sent, family=f"Typo{next(_numbers)}", born=f"{1920 + next(_numbers) % 50}-01-02")
        )
        (item_number,) = set(await self.open_items()) - set(earlier_items)
        await self.assign(sent.patient, [item_number])


WAYS = {
    way.__name__: way
    for way in (Fhir, FhirCreate, Hl7, Cda, Dicom, Connector, Command, Sdk, SdkAlone, Replay)
}
