"""Two hospitals in strict mode, each with a gateway and an archive's credential."""

import asyncio
import base64
import io
import secrets
from contextlib import asynccontextmanager
from dataclasses import dataclass

import aiohttp
import pydicom

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.client.session import Session
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.studies import STOW_TYPE, stow_body, study_uid
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, Caller, Gateway, Reply
from tests.cluster.ordinary_care_fixtures import strict_gateway

SCANNED_PAGE = {
    "SeriesNumber": 9,
    "SOPClassUID": pydicom.uid.SecondaryCaptureImageStorage,
    "ConversionType": "SD",
}
REASON = {"Access-Reason": "Second%20opinion"}
VIEWER_URL = "https://viewer.example/?study={study}"


@dataclass
class Archive:
    """A client that has an archive's password."""

    gateway: Gateway
    name: str
    password: str
    clinician: bytes

    @classmethod
    async def register(cls, gateway, *options):
        name, password = f"pacs-{secrets.token_hex(4)}", secrets.token_hex(24)
        clinician = (await gateway.person(f"Dr {name}", "clinician", licensed=True)).wallet.identity
        secret_file = gateway.cluster.folder / f"{name}.secret"
        secret_file.touch(0o600)
        secret_file.write_text(password + "\n")
        options += ("--name", name, "--answers", clinician.hex(), "--secret-file", str(secret_file))
        await gateway.command("clients", "add", name, "--archive", *options)
        return cls(gateway, name, password, clinician)

    @property
    def url(self):
        return f"{self.gateway.url}/dicomweb"

    @property
    def headers(self):
        return {
            "Authorization": "Basic " + base64.b64encode(f"{self.name}:{self.password}".encode()).decode()
        }

    async def get(self, path, accept="*/*"):
        return await self.gateway.anonymous.get(
            f"{self.url}/{path}", headers=self.headers | {"Accept": accept}
        )

    async def store(self, files, path="studies", status=200):
        body, headers = io.BytesIO(b"".join(stow_body(files))), self.headers | {"Content-Type": STOW_TYPE}
        async with self.gateway.endpoint.http.post(
            f"{self.url}/{path}", data=body, headers=headers
        ) as response:
            reply = Reply(response.status, response.headers, await response.read())
        assert reply.status == status, reply.text
        return reply

    async def retrieve(self, path, accept="*/*"):
        """Return the parts of a response, as aiohttp's own parser reads them."""
        headers = self.headers | {"Accept": accept}
        async with self.gateway.endpoint.http.get(f"{self.url}/{path}", headers=headers) as response:
            assert response.status == 200, await response.text()
            return [
                bytes(await part.read()) async for part in aiohttp.MultipartReader.from_response(response)
            ]

    async def study_sizes(self, patient_id):
        """Return the number of instances in each study that a search finds."""
        reply = await self.get(f"studies?PatientID={patient_id}")
        assert reply.status == 200, reply.text
        return {study["0020000D"]["Value"][0]: study["00201208"]["Value"][0] for study in reply.json}


@dataclass
class Patient:
    resource: dict
    session: Session
    consent: bytes

    @property
    def id(self):
        return self.session.identity.hex()


@dataclass
class Region:
    cluster: LocalCluster
    hospital: Archive
    clinic: Archive
    ehr: Caller

    async def patient(self, **elements):
        """Register a patient at the hospital, who gives the clinic the default consent."""
        number = {
            "type": {"coding": [{"code": "MR"}]},
            "system": RECORD_NUMBERS,
            "value": secrets.token_hex(4),
        }
        resource = {"identifier": [number], "name": [{"family": "Quillon", "given": ["Ada"]}]}
        resource |= {"birthDate": "1991-04-12", "gender": "female", **elements}
        self.ehr.token = await self.ehr.new_token()
        reply = await self.ehr.post("/fhir/Patient", {"resourceType": "Patient", **resource})
        assert reply.status == 201, reply.text
        await self.hospital.gateway.anchored(self.ehr, f"Patient/{reply.json['id']}")
        wallet = await asyncio.to_thread(
            open_wallet, self.cluster.nodes[0].path / "patients" / reply.json["id"], None
        )
        session, clinic = self.cluster.session(0, wallet), self.cluster.session(1).identity
        consent, _ = await sdk.consent.grant(
            session, clinic, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS
        )
        await self.cluster.wait_level()
        return Patient(resource, session, consent)

    async def records(self, patient):
        """Return the ids of a patient's records that are not erased."""
        await self.cluster.wait_level()
        lines = await sdk.history.records_of(
            self.cluster.clients[0], patient.session.identity, with_parts=True
        )
        return {line.record for line in lines if not line.erased}


@asynccontextmanager
async def running_region(**settings):
    async with (
        LocalCluster(2) as cluster,
        strict_gateway(cluster, 0, **settings) as hospital,
        strict_gateway(cluster, 1, viewer_url=VIEWER_URL) as clinic,
    ):
        archives = [await Archive.register(gateway, "--retrieves") for gateway in (hospital, clinic)]
        yield Region(cluster, *archives, await hospital.service(scope="system/*.cruds"))


async def expect_studies(archive, patient, sizes_by_seed):
    expected = {study_uid(seed): size for seed, size in sizes_by_seed.items()}
    assert await LOCAL_POLL.poll(lambda: archive.study_sizes(patient.id), expected.__eq__) == expected


async def imaging_studies(reader, patient):
    reply = await reader.get(f"/fhir/ImagingStudy?patient={patient.id}", headers=REASON)
    assert reply.status == 200, reply.text
    return [entry["resource"] for entry in reply.json["entry"] if entry["search"]["mode"] == "match"]


def first_image(seed):
    uid = study_uid(seed)
    return f"studies/{uid}/series/{uid}.1/instances/{uid}.1.1"
