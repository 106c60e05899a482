"""Search for a patient's markers by every way out of a simulated hospital."""

from contextlib import suppress

from consilium import sdk
from consilium.client.operations.charts import own_records
from consilium.client.operations.network.history import records_of
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.markers import markers_in
from consilium.testkit.synthetic import studies
from tests.simulation.medication_states import list_service

DICOM = {"Accept": 'multipart/related; type="application/dicom"; transfer-syntax=*'}
SUBSCRIBED_TYPES = ("Observation", "DiagnosticReport", "DocumentReference", "ImagingStudy")


class Reader:
    """A hospital's doctor. She keeps her login, her open chart and every address that she has seen."""

    def __init__(self, world, hospital, patient):
        self.world, self.hospital, self.name = world, hospital, f"{hospital}-reader"
        self.http, self.account = world.http(self.name), world.identity(patient)
        self.patient_id = self.account.hex()
        self._paths, self._event_paths, self._file_urls = set(), [], []

    async def subscribe(self):
        """Put the patient on a ward's list, follow her, and subscribe to her records."""
        group = {"resourceType": "Group", "id": "ward", "type": "person", "actual": True}
        group["member"] = [{"entity": {"reference": f"Patient/{self.patient_id}"}}]
        service = await list_service(self.world, self.hospital, self.name)
        (await service.put("/fhir/Group/ward", group)).accepted()
        (await self.http.put(f"/staff/following/{self.patient_id}", {})).accepted()
        for resource_type in SUBSCRIBED_TYPES:
            subscription = {"resourceType": "Subscription", "status": "requested", "reason": "Results"}
            subscription |= {
                "criteria": f"{resource_type}?patient={self.patient_id}",
                "channel": {"type": "websocket"},
            }
            reply = (await self.http.post("/fhir/Subscription", subscription)).accepted()
            self._event_paths.append(f"/fhir/Subscription/{reply.json['id']}/$events?content=full-resource")

    async def search(self):
        """Return the markers that each way out gives. The first ways find the chart as the last search left it."""
        ways_out = (
            *(self.earlier_export, self.inbox, self.subscriptions, self.alerts, self.fhir, self.summary),
            *(self.dicomweb, self.export, self.sdk_by_id),
        )
        return {way.__name__: markers_in(b" ".join(await way())) for way in ways_out}

    async def resources(self):
        reply = (await self.http.get(f"/fhir/Patient/{self.patient_id}/$everything?_count=500")).accepted()
        return [entry["resource"] for entry in reply.json["entry"] if "id" in entry["resource"]]

    async def _bodies(self, paths, headers=None):
        return [(await self.http.get(path, headers)).body for path in paths]

    async def fhir(self):
        resources = await self.resources()
        for resource in resources:
            if markers_in(resource):
                path = f"/fhir/{resource['resourceType']}/{resource['id']}"
                self._paths |= {path, f"{path}/_history", f"{path}/_history/1"}
            urls = (content["attachment"].get("url", "") for content in resource.get("content", ()))
            self._paths |= {f"/fhir/{url}" for url in urls if url.startswith("Binary/")}
        return [repr(resources).encode(), *await self._bodies(sorted(self._paths))]

    async def summary(self):
        return [(await self.http.get(f"/fhir/Patient/{self.patient_id}/$summary")).accepted().body]

    async def inbox(self):
        reply = (await self.http.get("/staff/inbox?limit=100")).accepted()
        return [reply.body, *await self._bodies(f"/staff/inbox/{item['id']}" for item in reply.json["items"])]

    async def subscriptions(self):
        return [(await self.http.get(path)).accepted().body for path in self._event_paths]

    async def alerts(self):
        draft = {"resourceType": "MedicationRequest", "id": "1", "status": "draft", "intent": "order"}
        draft |= {"medicationCodeableConcept": {"text": "Amoxicillin 500 mg"}}
        draft |= {"subject": {"reference": f"Patient/{self.patient_id}"}}
        orders = {"resourceType": "Bundle", "entry": [{"resource": draft}]}
        call = {"hook": "order-sign", "hookInstance": "1"}
        call["context"] = {"patientId": self.patient_id, "draftOrders": orders}
        return [(await self.http.post("/cds-services/order-sign", call)).accepted().body]

    async def dicomweb(self):
        query, study = f"?PatientID={self.patient_id}", f"/dicomweb/studies/{studies.study_uid(1)}"
        descriptions = await self._bodies(
            (f"/dicomweb/studies{query}&includefield=all", f"{study}/metadata{query}")
        )
        return descriptions + await self._bodies((study + query, study), DICOM)

    async def earlier_export(self):
        return await self._bodies(self._file_urls)

    async def export(self):
        started = (await self.http.get("/fhir/Group/ward/$export", {"Prefer": "respond-async"})).accepted()
        for _ in range(10):
            await self.world.network.pause(1)
            if (reply := (await self.http.get(started.headers["Content-Location"])).accepted()).status == 200:
                break
        self._file_urls = [file["url"] for file in reply.json["output"]]
        return await self.earlier_export()

    async def sdk_by_id(self):
        """Request every record from the custodians, and the hospital's own records from its node."""
        session, employer = self.world.session(self.name), self.world.institution(self.hospital)
        lines = await records_of(session.rpc, self.account, with_parts=True)
        records = []
        with suppress(Refused):
            async for page in sdk.charts.read_records(session, (), "TREAT", [line.record for line in lines]):
                records += page.opened
        if own_ids := [line.record for line in lines if line.author == employer.identity]:
            staff = sdk.Session(
                employer.session.rpc, session.genesis, session.wallet, sender=session.identity
            )
            records += await own_records.read_own(staff, "TREAT", self.account, own_ids, partial=True)
        return [bytes(record.payload) for record in records]
