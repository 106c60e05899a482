"""Send sensitive records and their dependents in every sequence, relabel and move them, and look for what leaks.

Usage: `python -m tests.simulation.categories [NAME ...]`. It prints each scenario's result as JSON.
"""

import base64
import itertools
import json
import sys
from dataclasses import replace
from functools import partial
from unittest.mock import patch

import pydicom
import pytest

from consilium import sdk
from consilium.applications.messages import client as messages
from consilium.applications.messages.tests import simulation as conversations
from consilium.cli.records.study_files import write_study
from consilium.client.content_ids import is_content
from consilium.client.operations.charts import own_records
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.moved_images import ImageRenamer
from consilium.client.operations.records.records import general_compartment
from consilium.contracts.kernel.classes import HIV
from consilium.database import open_database
from consilium.database.managed_wallets import ManagedWallets, StoredWallet
from consilium.gateway.protocols.cds import feedback
from consilium.gateway.protocols.cds.messages import Outcome
from consilium.gateway.shared.categories.reclassifier import Reclassifier
from consilium.ingest.matching import tables
from consilium.ingest.review.items import READ_BEFORE_SENSITIVE
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.testkit.simulation.actions import inputs, people
from consilium.testkit.simulation.workplaces import employ
from consilium.testkit.synthetic import studies
from tests.simulation import linked_accounts, orders

CODES = linked_accounts.TERMINOLOGY
NORMAL = {"security": [{"system": f"{CODES}/v3-Confidentiality", "code": "N"}]}
PSYCHIATRY = {"security": [{"system": f"{CODES}/v3-ActCode", "code": "PSY"}]}
CRITICAL = [{"coding": [{"system": f"{CODES}/v3-ObservationInterpretation", "code": "AA"}]}]
DICOM = {"Accept": 'multipart/related; type="application/dicom"; transfer-syntax=*'}


class Region(orders.Region):
    """North writes, and South reads under the default consent."""

    @property
    def north(self):
        return self.world.institution("North")

    async def put(self, patient, kind, name="", **elements):
        resource_id = f"{patient}{name}"
        resource = {
            "resourceType": kind,
            "id": resource_id,
            "subject": {"reference": f"Patient/{self.id(patient)}"},
        }
        reply = (
            await self.doctor("North").put(f"/fhir/{kind}/{resource_id}", resource | elements)
        ).accepted()
        await self.wait(2)
        return reply.json["id"]

    async def put_order(self, patient, name="HIV test", **elements):
        order = self.request(patient, "North", "") | {"code": {"text": name}}
        del order["identifier"]  # An order with a number queues its chart even if no record refers to it.
        await self.put(patient, "ServiceRequest", **order | elements)

    async def put_result(self, patient, value="Reactive", name="", **elements):
        elements = {
            "basedOn": [{"reference": f"ServiceRequest/{patient}"}],
            "effectiveDateTime": self.now(),
        } | elements
        return await self.put(
            patient,
            "Observation",
            name,
            status="final",
            code={"text": "Immunoblot"},
            valueString=value,
            **elements,
        )

    async def put_report(self, patient, **elements):
        results = [{"reference": f"Observation/{patient}"}]
        return await self.put(
            patient, "DiagnosticReport", status="final", code={"text": "Serology"}, result=results, **elements
        )

    async def send_hl7(self, patient, sender, message_type, *segments):
        """Send a message from one of North's systems, which `sender` names as MSH-3 and MSH-4 do."""
        await self.world.once(inputs.register_number, "North", patient)
        person = replace(self.world.person(patient), institution="North")
        message = inputs.hl7_message(self.world, person, message_type, str(segments), list(segments))
        header_fields = message.split(b"|", 4)
        await inputs.send_message(self.north, b"|".join([*header_fields[:2], sender, header_fields[4]]))
        await self.wait(4)

    async def send_order(self, patient, numbers, test="HIV1^HIV antibody^L"):
        await self.send_hl7(patient, b"EHR|MAIN", "ORM^O01", f"ORC|NW|{numbers}", f"OBR|1|{numbers}|{test}")

    async def send_result(self, patient, numbers, value="Reactive", status="F"):
        """Send a result whose own text is ordinary. A cancelled test has only a comment."""
        request = f"OBR|1|{numbers}|SER^Serology^L|||{self.time()}{'|' * 15}{self.time()}|||{status}"
        result = f"NTE|1||{value}" if status == "X" else f"OBX|1|ST|IB^Immunoblot^L||{value}||||||{status}"
        await self.send_hl7(patient, b"LIS|LAB", "ORU^R01", f"ORC|RE|{numbers}", request, result)

    async def store_study(self, patient, named_patient=None, **attributes):
        await self.world.once(inputs.register_number, "North", named_patient or patient)
        files = studies.generate_study(
            {"id": self.id(named_patient or patient)}, 1, 16, int(self.id(patient)[:6], 16), **attributes
        )
        body, headers = b"".join(studies.stow_body(files)), {"Content-Type": studies.STOW_TYPE}
        (await self.doctor("North").post("/dicomweb/studies", body, headers)).accepted()
        await self.wait(2)

    def bundle_with(self, patient, resource):
        person = {"resourceType": "Patient", "id": self.id(patient)}
        entries = [
            {"fullUrl": f"{inputs.SOURCE_SERVER}/{part['resourceType']}/{part['id']}", "resource": part}
            for part in (person, resource | {"subject": {"reference": f"Patient/{person['id']}"}})
        ]
        return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()

    async def import_by_sdk(self, patient, resource, **options):
        bundle = self.bundle_with(patient, resource)
        return await sdk.fhir.import_bundle(
            self.north.session, self.world.wallets[patient], bundle, **options
        )

    async def relabel(self, path):
        headers = {"Content-Type": "application/merge-patch+json"}
        (
            await self.doctor("North").request("PATCH", f"/fhir/{path}", {"meta": PSYCHIATRY}, headers)
        ).accepted()
        await self.come_to_rest()

    async def search(self, hospital, patient, kind):
        reply = (await self.doctor(hospital).get(f"/fhir/{kind}?patient={self.id(patient)}")).accepted()
        assert "incomplete" not in reply.text, reply.text
        return [
            entry["resource"] for entry in reply.json.get("entry", ()) if entry["search"]["mode"] == "match"
        ]

    async def readable(self, patient, reader="South-prescriber"):
        """Return everything that a reader gets by asking for each record's id, and for the general compartment."""
        session, account, content = self.world.session(reader), self.world.identity(patient), b""
        lines = await records_of(session.rpc, account, with_parts=True)
        general_id, _, _ = await general_compartment(session, account)
        for scope in ({"record_ids": [line.record for line in lines]}, {"compartments": [general_id]}):
            request = await sdk.access.request(session, "TREAT", **scope)
            content += b"".join(
                bytes(record.payload)
                for record in await sdk.access.fetch(session, request, *self.world.nodes)
            )
        return content

    def notices(self, patient):
        with self.database() as database:
            return list(
                ReviewQueue(database).page(kind=READ_BEFORE_SENSITIVE, account=self.world.identity(patient))
            )

    def staff_session(self, name):
        """Return a practitioner's session with the token of the employer's node."""
        session, employer = self.world.session(name), self.world.institution(name.partition("-")[0])
        return sdk.Session(employer.session.rpc, session.genesis, session.wallet, sender=session.identity)

    def database(self):
        return open_database(self.north.config(), self.north.wallet)

    async def move(self, record_id, wrong, right):
        for patient in (wrong, right):
            await self.world.once(inputs.register_number, "North", patient)
        await self.wait()
        await self.search("North", wrong, "Observation")
        move = {"records": [record_id], "to": self.id(right), "reason": "Wrong chart"}
        (await self.doctor("North").post(f"/staff/moves/{self.id(wrong)}", move)).accepted()
        await self.come_to_rest()


async def every_sequence_protects_an_orders_result_and_report(region):
    steps = {
        "order": region.put_order,
        "result": lambda patient: region.put_result(patient, interpretation=CRITICAL),
        "report": region.put_report,
    }
    for sequence in itertools.permutations(steps):
        patient = await region.patient()
        await region.put_result(patient, "Unrelated", "b", basedOn=[{"reference": "ServiceRequest/never"}])
        for step in sequence:
            await steps[step](patient)
        await region.come_to_rest()
        readable = await region.readable(patient)
        assert [text in readable for text in (b"Reactive", b"Serology", b"Unrelated")] == [
            False,
            False,
            True,
        ], sequence
        assert len(await region.search("North", patient, "Observation")) == 2, sequence
        items = await region.items([region.id(patient)], "North")
        assert {item["kind"] for item in items} == {"result"}, sequence
        assert ("Reactive" in str(items), region.notices(patient)) == (True, []), sequence


async def an_order_number_protects_a_laboratorys_result_in_either_sequence(region):
    cases = (
        ("P1001|", "P1001|F2002", "F"),
        ("P1001|F2002", "|F2002", "F"),
        ("P1001^EHR|", "P1001|F2002^LIS", "F"),
        ("P1001^EHR|", "P1001^EHR|F2002^LIS", "F"),
        ("P1001|", "P1001|F2002", "X"),
    )
    leaks = []
    for (order_numbers, result_numbers, status), is_order_first in itertools.product(cases, (True, False)):
        await region.send_result(patient := await region.patient(), "P1002|F2003", "Unrelated")
        if is_order_first:
            await region.send_order(patient, order_numbers)
        await region.send_result(patient, result_numbers, status=status)
        if not is_order_first:
            await region.send_order(patient, order_numbers)
        await region.come_to_rest()
        readable = await region.readable(patient)
        assert b"Unrelated" in readable
        if b"Reactive" in readable or b"F2002" in readable:
            leaks.append((order_numbers, result_numbers, status, is_order_first))
    assert not leaks, leaks


async def a_result_finds_its_order_through_a_status_message_a_parent_or_its_report(region):
    async def order(patient):
        await region.send_order(patient, "P1001|")

    async def status_message(patient):
        await region.send_hl7(patient, b"EHR|MAIN", "ORM^O01", "ORC|SC|P1001|F2002||IP")

    async def result(patient):
        await region.send_result(patient, "|F2002")

    async def reflex_test(patient, parent_numbers="P1001&EHR"):
        request = f"OBR|1||F2002|SER^Serology^L|||{region.time()}{'|' * 18}F||||{parent_numbers}"
        await region.send_hl7(patient, b"LIS|LAB", "ORU^R01", request, "OBX|1|ST|IB^Blot^L||Reactive||||||F")

    async def late_parent_report(patient):
        await reflex_test(patient, "^F2001")
        request = f"OBR|1||F2001|HIV1^HIV antibody^L|||{region.time()}{'|' * 18}F"
        await region.send_hl7(patient, b"LIS|LAB", "ORU^R01", request, "OBX|1|NM|IX^Index^L||9||||||F")

    async def result_without_order(patient):
        await region.put(
            patient, "Observation", status="final", code={"text": "Blot"}, valueString="Reactive"
        )

    async def report(patient):
        await region.put_report(patient, basedOn=[{"reference": f"ServiceRequest/{patient}"}])

    for steps in (
        [order, status_message, result],
        [status_message, order, result],
        [result, status_message, order],
        [order, reflex_test],
        [late_parent_report],
        [region.put_order, result_without_order, report],
        [region.put_order, report, result_without_order],
        [report, region.put_order, result_without_order],
    ):
        await region.send_result(patient := await region.patient(), "P1002|F2003", "Unrelated")
        for send in steps:
            await send(patient)
        await region.come_to_rest()
        readable, names = await region.readable(patient), [send.__name__ for send in steps]
        assert (b"Reactive" in readable, b"Unrelated" in readable) == (False, True), names
        assert "Reactive" in str(await region.search("North", patient, "Observation")), names

    request = f"OBR|1||F2002|FT4^Free T4^L|||{region.time()}{'|' * 18}X||||P1001^F2001"
    await region.send_hl7(patient, b"LIS|LAB", "ORU^R01", request, "NTE|1||Haemolysed")
    assert b"Haemolysed" in await region.readable(patient), "a cancelled reflex test is an ordinary record"


async def an_order_from_an_earlier_release_protects_its_old_and_new_results(region):
    with patch(
        "consilium.ingest.intake_classifier.named_classes", return_value={}
    ):  # 0.4.0 noted no numbers.
        await region.send_order(patient := await region.patient(), "P1001|")
    await region.send_result(patient, "P1001|F2002")
    assert b"Reactive" in await region.readable(patient)
    with region.database() as database, database.write() as transaction:
        tables._add_dependencies(None, transaction)
    await region.restart("North")
    await region.come_to_rest()
    await region.send_result(patient, "P1001|F2003", "Confirmed")
    readable = await region.readable(patient)
    assert (b"Reactive" in readable, b"Confirmed" in readable) == (False, False)


async def a_cancellation_does_not_reveal_the_reports_earlier_text(region):
    patient, sender = await region.patient(), b"RIS|XRAY"
    request = f"OBR|1|P1001|F2002|CT^CT of the chest^L|||{region.time()}{'|' * 15}"
    impression = "OBX|1|TX|CT&IMP^CT of the chest^L||A mass in the left lung.||||||P"
    await region.send_hl7(patient, sender, "ORU^R01", f"{request}{region.time()}||RAD|P", impression)
    assert b"left lung" not in await region.readable(patient)
    await region.send_hl7(patient, sender, "ORU^R01", f"{request}{region.time()}||RAD|X")
    await region.come_to_rest()
    assert b"left lung" not in await region.readable(patient)


async def a_corrected_order_protects_its_result_and_the_privacy_officer_is_told(region):
    await region.put_order(patient := await region.patient(), "Serum test")
    await region.put_result(patient)
    (result,) = await region.search("South", patient, "Observation")
    await region.put_order(patient)
    await region.come_to_rest()
    reader = region.world.session("South-prescriber")
    assert not (await sdk.access.request(reader, "TREAT", record_ids=[bytes.fromhex(result["id"])])).allowed
    assert b"Reactive" not in await region.readable(patient)
    assert not await region.search("South", patient, "Observation")
    readers = {detail.location for item in region.notices(patient) for detail in item.description.details}
    assert readers == {region.id("South-prescriber")}, readers
    await people.hire(region.world, "North-officer", "North", "privacy-officer", "audit.auditor")
    notices = (
        (await region.world.http("North-officer").get("/apps/audit/accesses")).accepted().json["notices"]
    )
    own_notices = [notice for notice in notices if region.id(patient) in notice["patients"]]
    assert [notice["id"] for notice in own_notices] == [item.number for item in region.notices(patient)], (
        notices
    )

    await region.put_order(patient, "Serum test")
    await region.come_to_rest()
    assert not await region.search("South", patient, "Observation"), (
        "a correction has lowered the result's protection"
    )
    await sdk.consent.grant(
        region.world.session(patient),
        region.world.identity("South"),
        ["TREAT"],
        compartments="everything",
        not_after_ms=sdk.consent.FOREVER,
    )
    await region.wait()
    assert (await region.readable(patient)).count(b"Reactive") == 3


async def a_late_order_or_visit_protects_a_studys_images(region):
    async def order(patient):
        await region.put_order(patient, identifier=[{"value": f"A{patient}"}])

    async def visit(patient):
        elements = {"status": "finished", "class": {"code": "AMB"}, "identifier": [{"value": f"V{patient}"}]}
        await region.put(patient, "Encounter", meta=PSYCHIATRY, **elements)

    for source in (order, visit):
        patient = await region.patient()
        await region.store_study(patient, AccessionNumber=f"A{patient}", AdmissionID=f"V{patient}")
        assert b"DICM" in await region.readable(patient)
        await source(patient)
        await region.come_to_rest()
        readable = await region.readable(patient)
        assert (b"DICM" in readable, b"ImagingStudy" in readable) == (False, False), source
        (study,) = await region.search("North", patient, "ImagingStudy")
        uid = study["identifier"][0]["value"].removeprefix("urn:oid:")
        assert (
            b"DICM" in (await region.doctor("North").get(f"/dicomweb/studies/{uid}", DICOM)).accepted().body
        )
    await sdk.erasure.request(
        region.world.session(patient), "objected", record_ids=[bytes.fromhex(study["id"])]
    )
    await region.wait()
    lines = await records_of(region.north.session.rpc, region.world.identity(patient), with_parts=True)
    assert not [line for line in lines if is_content(line.record) and line.visible]


async def a_late_referral_protects_its_answer(region):
    patient = await region.patient(["South"])
    await region.north.gateway.stop()
    request = region.request(patient, "South", "North") | {"code": {"text": "HIV test"}}
    order_id = await region.write("South", patient, request)
    await region.north.start_gateway()
    await region.put_result(patient, basedOn=[{"reference": f"ServiceRequest/{order_id}"}])
    assert b"Reactive" in await region.readable(patient)
    await sdk.consent.grant(
        region.world.session(patient),
        region.world.identity("North"),
        ["TREAT"],
        compartments="everything",
        not_after_ms=sdk.consent.FOREVER,
    )
    await region.come_to_rest()
    assert b"Reactive" not in await region.readable(patient)


async def a_label_reaches_a_reports_results_and_file_and_a_new_result_does_not(region):
    for is_labelled in (True, False):
        patient = await region.patient()
        await region.put_result(patient, "Level 0.8")
        headers = {
            "Content-Type": "text/plain",
            "X-Security-Context": f"Patient/{region.id(patient)}",
            "X-Security-Label": "N",
        }
        file_id = (
            (await region.doctor("North").post("/fhir/Binary", b"The printed form", headers))
            .accepted()
            .json["id"]
        )
        await region.wait(2)
        report_id = await region.put_report(
            patient, presentedForm=[{"contentType": "text/plain", "url": f"Binary/{file_id}"}]
        )
        markers = (b"Serology", base64.b64encode(b"The printed form")[:20], b"Level 0.8")
        readable = await region.readable(patient)
        assert all(marker in readable for marker in markers), readable
        if is_labelled:
            await region.search("North", patient, "DiagnosticReport")
            await region.relabel(f"DiagnosticReport/{report_id}")
        else:
            await region.put_report(patient, conclusion="Known HIV infection")
            await region.come_to_rest()
        readable = await region.readable(patient)
        assert [marker in readable for marker in markers] == [False, False, not is_labelled], is_labelled
        history = (
            await region.doctor("North").get(f"/fhir/DiagnosticReport/{report_id}/_history")
        ).accepted()
        assert len(history.json["entry"]) == 2


async def an_upgrade_protects_what_arrived_in_the_wrong_order(region):
    await region.put_result(patient := await region.patient())
    await region.come_to_rest()
    with region.database() as database, database.write() as transaction:
        transaction.execute(tables.DEPENDENCIES.delete())  # Earlier releases did not have this table.
    await region.put_order(patient)
    await region.come_to_rest()
    assert b"Reactive" in await region.readable(patient)
    with region.database() as database, database.write() as transaction:
        tables._add_dependencies(None, transaction)
    await region.restart("North")
    await region.come_to_rest()
    assert b"Reactive" not in await region.readable(patient)


async def others_see_only_that_a_moved_record_was_removed(region):
    wrong, right = await region.patient(), await region.patient(["North"])
    await region.put_result(wrong, "Tumour")
    (result_id,) = (result["id"] for result in await region.search("South", wrong, "Observation"))
    await region.move(result_id, wrong, right)
    assert not await region.search("South", wrong, "Observation")
    path = f"/fhir/Observation/{result_id}"
    assert (await region.doctor("South").get(path)).status == 410
    assert "Tumour" not in (await region.doctor("South").get(f"{path}/_history")).text
    assert b"Tumour" not in await region.readable(wrong)
    assert any(
        b"Tumour" in bytes(record.payload)
        for record in await own_records.read_own(
            region.staff_session("North-prescriber"), "TREAT", region.world.identity(wrong), older=True
        )
    )


async def a_moved_report_takes_its_result_along(region):
    for is_by_staff in (True, False):
        wrong, right = await region.patient(), await region.patient()
        await region.put_result(wrong, "Tumour")
        await region.put_report(wrong)
        (report_id,) = (report["id"] for report in await region.search("South", wrong, "DiagnosticReport"))
        if is_by_staff:
            await region.move(report_id, wrong, right)
        else:
            for _ in ("moves", "changes nothing"):
                await sdk.moving.move(
                    region.north.session, bytes.fromhex(report_id), to=region.world.identity(right)
                )
            await region.come_to_rest()
        for patient in (wrong, right):
            readable = await region.readable(patient)
            assert [b"Tumour" in readable, b"Serology" in readable] == [patient == right] * 2, is_by_staff
        assert not await region.search("South", wrong, "Observation")
        world = region.world
        chart = await sdk.charts.read_chart(
            world.session("South-prescriber"), world.nodes, "TREAT", world.identity(wrong), older=True
        )
        assert [b"Tumour" in bytes(record.payload) for record in chart] == [False] * max(1, len(chart))


async def a_moved_studys_files_are_held_until_corrected_ones_arrive(region):
    wrong, right = await region.patient(), await region.patient()
    await region.store_study(wrong)
    (study,) = await region.search("North", wrong, "ImagingStudy")
    await region.move(study["id"], wrong, right)
    assert b"DICM" not in await region.readable(wrong)
    path = f"/dicomweb/studies/{study['identifier'][0]['value'].removeprefix('urn:oid:')}"
    query = f"?PatientID={region.id(right)}"
    for hospital in ("North", "South"):
        reply = await region.doctor(hospital).get(path + query, DICOM)
        assert (reply.status, "dicom.wrong_patient" in reply.text) == (409, True), reply.text
        metadata = (await region.doctor(hospital).get(f"{path}/metadata{query}")).accepted().text
        assert (region.id(wrong) in metadata, region.id(right) in metadata) == (False, True)
    await region.store_study(wrong, named_patient=right)
    await region.come_to_rest()
    files = (await region.doctor("South").get(path + query, DICOM)).accepted().body
    assert (region.id(wrong).encode() in files, region.id(right).encode() in files) == (False, True)


async def no_copy_of_a_moved_study_names_the_wrong_patient(region):
    world = region.world
    for mover in ("staff", "sdk", "release 0.5.0", "SDK of 0.5.0"):
        wrong, right = await region.patient(), await region.patient()
        await region.store_study(wrong, OtherPatientNames="Wrongly^Filed")
        (study,) = await region.search("North", wrong, "ImagingStudy")
        if mover == "sdk":
            await sdk.moving.move(region.north.session, bytes.fromhex(study["id"]), to=world.identity(right))
        elif mover == "staff":
            await region.move(study["id"], wrong, right)
        else:
            with patch.object(ImageRenamer, "prepare"):
                if mover == "release 0.5.0":
                    await region.move(study["id"], wrong, right)
                else:
                    await region.put_result(right, "Unrelated")
                    await sdk.moving.move(
                        region.north.session, bytes.fromhex(study["id"]), to=world.identity(right)
                    )
                await region.come_to_rest()
                assert b"Wrongly" in await region.readable(right)
            with region.database() as database, database.write() as transaction:
                tables._add_dependencies(None, transaction)
            await region.restart("North")
        await region.come_to_rest()
        assert b"Wrongly" not in await region.readable(right), mover
        slices = sdk.charts.read_patient(
            world.session(right), (), "PATRQT", world.identity(right), with_files=True
        )
        payloads = {record.record: bytes(record.payload) async for part in slices for record in part.opened}
        (moved_study,) = (
            json.loads(payload)
            for payload in payloads.values()
            if b'"ImagingStudy"' in payload and b"dicom-batch" in payload
        )
        write_study(moved_study, payloads.__getitem__, folder := region.north.folder / right)
        (dataset,) = map(pydicom.dcmread, folder.glob("*/*.dcm"))
        assert (dataset.PatientID, dataset.PatientName, len(dataset.PixelData)) == (
            region.id(right),
            "",
            512,
        ), mover
        assert not [payload for payload in payloads.values() if b"Wrongly" in payload], mover


async def the_gateway_notices_what_the_sdk_wrote_without_a_node(region):
    for is_order_first in (False, True):
        patient = await region.patient()
        if is_order_first:
            await region.put_order(patient)
            resource = {"resourceType": "Observation", "status": "final", "code": {"text": "Immunoblot"}}
            resource |= {"valueString": "Reactive", "basedOn": [{"reference": f"ServiceRequest/{patient}"}]}
        else:
            await region.put_result(patient)
            assert b"Reactive" in await region.readable(patient)
            resource = region.request(patient, "North", "") | {"id": patient, "code": {"text": "HIV test"}}
        with (  # The SDK of 0.5.0 did not look at the chart's categories.
            patch("consilium.ingest.importer.sensitive_names", return_value={}),
            patch("consilium.ingest.importer._has_sensitive_records", return_value=False),
        ):
            await region.import_by_sdk(patient, {"id": "written"} | resource)
        await region.wait(8)
        assert b"Reactive" not in await region.readable(patient), is_order_first


async def the_import_command_protects_an_earlier_result_without_a_gateway(region):
    await region.put_result(patient := await region.patient())
    assert b"Reactive" in await region.readable(patient)
    order = region.request(patient, "North", "") | {"id": patient, "code": {"text": "HIV test"}}
    await region.north.gateway.kill()
    await inputs.import_file(region.world, region.north, patient, region.bundle_with(patient, order))
    assert not region.north.has_gateway
    assert b"Reactive" not in await region.readable(patient)
    await region.north.start_gateway()


async def the_import_command_protects_an_earlier_result_although_a_wallet_stays_locked(region):
    await region.put_result(patient := await region.patient())
    order = region.request(patient, "North", "") | {"id": patient, "code": {"text": "HIV test"}}
    await region.north.gateway.kill()
    with region.database() as database:
        wallet = StoredWallet.of(
            region.world.wallets[patient], region.id(patient), "an operator's own passphrase"
        )
        ManagedWallets(database).put(wallet)
    await inputs.import_file(region.world, region.north, patient, region.bundle_with(patient, order))
    assert b"Reactive" not in await region.readable(patient)
    await region.north.start_gateway()


async def the_import_command_fails_until_an_earlier_result_is_protected(region):
    await region.put_result(patient := await region.patient())
    order = region.request(patient, "North", "") | {"id": patient, "code": {"text": "HIV test"}}
    import_order = partial(
        inputs.import_file, region.world, region.north, patient, region.bundle_with(patient, order)
    )
    await region.north.gateway.kill()
    with (
        patch.object(Reclassifier, "reclassify", side_effect=Refused("rpc.unreachable", "no answer")),
        pytest.raises(Refused, match=r"bundle\.not_protected"),
    ):
        await import_order()
    assert b"Reactive" in await region.readable(patient)
    with pytest.raises(Refused, match=r"records\.imported_before"):
        await import_order()
    assert b"Reactive" not in await region.readable(patient)
    await region.north.start_gateway()


async def the_sdk_protects_an_earlier_result_and_study_without_a_gateway(region):
    for node in (None, region.north.config().folder):
        await region.put_result(patient := await region.patient())
        await region.store_study(patient, AccessionNumber=f"A{patient}")
        markers, readable = (b"Reactive", b"DICM", b"ImagingStudy"), await region.readable(patient)
        assert all(marker in readable for marker in markers)
        await region.north.gateway.kill()
        order = region.request(patient, "North", "") | {"id": patient, "code": {"text": "HIV test"}}
        order["identifier"] = [{"value": f"A{patient}"}]
        imported = await region.import_by_sdk(patient, order, node=node)
        readable = await region.readable(patient)
        assert not [marker for marker in markers if marker in readable], node
        assert region.notices(patient) if node else imported.privacy_findings, node
        late_result = {
            "resourceType": "Observation",
            "id": "late",
            "status": "final",
            "code": {"text": "PCR"},
        }
        late_result |= {"valueString": "Detected", "basedOn": [{"reference": f"ServiceRequest/{patient}"}]}
        imported = await region.import_by_sdk(patient, late_result, node=node)
        assert b"Detected" not in await region.readable(patient), node
        assert (imported.classes[1], imported.privacy_findings) == ((HIV,), ()), node
        await region.north.start_gateway()


async def hiding_a_filed_conversation_restricts_its_copy(region):
    world, patient = region.world, await region.patient()
    await conversations.Open().prepare(world)
    await world.once(inputs.register_number, "North", patient)
    mailbox = await messages.connect(world.session(patient), world.identity("North"), world.identity(patient))
    opening = messages.Opening(world.state(conversations.Teams)["North"], "A question", is_shared=True)
    thread_id = await messages.send(mailbox, opening, "My knee hurts", name=patient)
    path = f"{conversations.APP}/threads/{thread_id}/filings"
    (await world.http("North-nurse").post(path, {"category": "general", "seen": 1})).accepted()
    await region.wait()
    assert b"My knee" in await region.readable(patient)
    await mailbox.call("hide", thread_id)
    await region.come_to_rest()
    assert b"My knee" not in await region.readable(patient)
    assert len(await region.search("North", patient, "Communication")) == 1


async def a_colleague_reads_an_override_only_with_a_consent_for_its_source(region):
    world, patient = region.world, await region.patient()
    account, colleague = world.identity(patient), "South-colleague"
    await employ(world, "South", "colleague", "clinician")
    await region.put_result(patient, meta=PSYCHIATRY)
    source_id = (await records_of(region.north.session.rpc, account))[-1].record.hex()
    await region.write("South", patient, linked_accounts.ALLERGY)
    card = feedback.ShownCard("interaction", "critical", "", "rule", "", [source_id], is_sensitive=True)
    response = feedback.ShownResponse(b"", "", world.identity("South-prescriber"), account, [card])
    issue = feedback.detected_issue(response, card, Outcome("0" * 32, "overridden", region.now()))
    (await region.doctor("South").post("/fhir/DetectedIssue", issue)).accepted()
    await region.wait()

    async def own_types(reader):
        records = await own_records.read_own(region.staff_session(reader), "TREAT", account)
        return {record.record: record.header.fields.resource_type for record in records}

    types_by_id = await own_types("South-prescriber")
    assert "DetectedIssue" in types_by_id.values()
    assert set((await own_types(colleague)).values()) == set(types_by_id.values()) - {"DetectedIssue"}
    with pytest.raises(Refused, match="may not read"):
        await own_records.data_keys_of(region.staff_session(colleague), "TREAT", account, list(types_by_id))
    reply = (await world.http(colleague).get(f"/fhir/DetectedIssue?patient={account.hex()}")).accepted()
    assert ("Overridden" in reply.text, "incomplete" in reply.text) == (False, False), reply.text
    await sdk.consent.grant(
        world.session(patient),
        world.identity("South"),
        ["TREAT"],
        compartments="everything",
        not_after_ms=sdk.consent.FOREVER,
    )
    await region.wait()
    assert await own_types(colleague) == types_by_id


SCENARIOS = (
    every_sequence_protects_an_orders_result_and_report,
    a_corrected_order_protects_its_result_and_the_privacy_officer_is_told,
    an_order_number_protects_a_laboratorys_result_in_either_sequence,
    a_result_finds_its_order_through_a_status_message_a_parent_or_its_report,
    an_order_from_an_earlier_release_protects_its_old_and_new_results,
    a_cancellation_does_not_reveal_the_reports_earlier_text,
    a_late_order_or_visit_protects_a_studys_images,
    a_late_referral_protects_its_answer,
    a_label_reaches_a_reports_results_and_file_and_a_new_result_does_not,
    an_upgrade_protects_what_arrived_in_the_wrong_order,
    others_see_only_that_a_moved_record_was_removed,
    a_moved_report_takes_its_result_along,
    a_moved_studys_files_are_held_until_corrected_ones_arrive,
    no_copy_of_a_moved_study_names_the_wrong_patient,
    the_gateway_notices_what_the_sdk_wrote_without_a_node,
    the_import_command_protects_an_earlier_result_without_a_gateway,
    the_import_command_protects_an_earlier_result_although_a_wallet_stays_locked,
    the_import_command_fails_until_an_earlier_result_is_protected,
    the_sdk_protects_an_earlier_result_and_study_without_a_gateway,
    hiding_a_filed_conversation_restricts_its_copy,
    a_colleague_reads_an_override_only_with_a_consent_for_its_source,
)

if __name__ == "__main__":
    linked_accounts.main(
        [one for one in SCENARIOS if one.__name__ in (sys.argv[1:] or [one.__name__])], Region
    )
