"""Erase records that have parts, with current and earlier clients, on a network with real nodes and gateways.

Usage: `python -m tests.simulation.record_parts [SCENARIO ...]`. It prints each scenario's result as JSON.
"""

import base64
import json
import sys
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime
from unittest.mock import patch

from consilium import sdk
from consilium.client.content_ids import CONTENT_URN, new_content_id
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.consent import representation
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import records
from consilium.client.session import new_id
from consilium.client.wallet import Wallet
from consilium.client.wallet.file import save
from consilium.contracts.erasure.erasure import CONTEST_MS
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.registry import operation
from consilium.gateway.workflows.moves.related_records import RelatedRecords
from consilium.ingest.readers.original import original_document
from consilium.node.custody.completion.service import ErasureCompletion
from consilium.storage import schema
from consilium.testkit.simulation.actions import inputs
from tests.simulation import linked_accounts

NORMAL = {"security": [{"system": f"{linked_accounts.TERMINOLOGY}/v3-Confidentiality", "code": "N"}]}


class Region(linked_accounts.Region):
    async def patient(self, name):
        """Enrol a patient who shares all categories with South."""
        await self.enrol(name, "North", readers=["North"])
        session, south = self.world.session(name), self.world.identity("South")
        await sdk.consent.grant(
            session, south, ["TREAT"], not_after_ms=sdk.consent.FOREVER, compartments="everything"
        )
        return name

    async def send_results(self, patient, *values, status="F"):
        """Send one HL7 v2 message, and return the id of its first result."""
        await self.world.once(inputs.register_number, "North", patient)
        inputs.next_second(self.world)
        tests = zip(("2276-4^Ferritin^LN", "3084-1^Urate^LN"), values, strict=True)
        segments = [
            f"OBR|1||F1|24323-8^Panel^LN|||20260101120000+0000{'|' * 18}{status}",
            *(
                f"OBX|{number}|NM|{test}||{value}|mg/L||N|||{status}"
                for number, (test, value) in enumerate(tests, 1)
            ),
        ]
        person = replace(self.world.person(patient), institution="North")
        message = inputs.hl7_message(self.world, person, "ORU^R01^ORU_R01", patient + status, segments)
        await inputs.send_message(self.world.institution("North"), message)
        await self.wait()
        chart = await sdk.charts.read_chart(
            self.world.session(patient), (), "PATRQT", self.world.identity(patient)
        )
        return next(
            (record.record for record in chart if f'"value":{values[0]}' in compact(record.payload)), None
        )

    async def store(self, patient, *payloads, author="North"):
        session = self.world.institution(author).session
        await records.import_records(session, self.world.identity(patient), payloads)
        await self.wait(2)
        return [payload.record for payload in payloads]

    async def scanned_letter(self, patient):
        (file_id,) = await self.store(
            patient, file := resource("Binary", contentType="text/plain", data="U0NBTg==")
        )
        (letter_id,) = await self.store(patient, letter_with(file.record))
        return letter_id, file_id

    async def study(self, patient):
        images = records.Payload(
            b"PIXELS", HeaderFields("Binary", "", "application/dicom"), record=new_content_id()
        )
        await self.store(patient, images)
        study = resource(
            "ImagingStudy", extension=[{"url": "urn:x", "valueUri": CONTENT_URN + images.record.hex()}]
        )
        return (await self.store(patient, study))[0], images.record

    async def erase_like_an_old_client(self, patient, record_id, basis="objected"):
        body = RequestErasure(new_id(), self.world.identity(patient), [record_id], None, None, basis)
        await self.world.session(patient).submit([operation("erasure.request", body)], certified=True)
        await self.wait()
        return body.erasure

    async def status(self, erasure_id):
        """Return whether all holders have attested an erasure, and the parts that remain."""
        await self.wait()
        await self.wait()
        session = self.world.institution("South").session
        return (await sdk.erasure.status(session, erasure_id)).complete, set(
            await sdk.erasure.remaining(session, erasure_id)
        )

    async def living_ids(self, patient):
        lines = await records_of(
            self.world.session(patient).rpc, self.world.identity(patient), with_parts=True
        )
        return {line.record for line in lines if line.visible}

    async def south_reads(self, patient):
        """Return the text of every record that South's doctor can open by its id, and of the gateway's documents."""
        session, record_ids = self.world.session("South-prescriber"), sorted(await self.living_ids(patient))
        slices = [part async for part in sdk.charts.read_records(session, (), "TREAT", record_ids)]
        texts = [compact(record.payload) for part in slices for record in part.opened]
        (await self.doctor("South").get(f"/fhir/Patient/{self.id(patient)}")).accepted()
        texts.append(
            compact(
                (await self.doctor("South").get(f"/fhir/DocumentReference?patient={self.id(patient)}"))
                .accepted()
                .body
            )
        )
        files = (piece.partition('"')[0] for text in texts for piece in text.split('"data":"')[1:])
        return " ".join([*texts, *(base64.b64decode(data).decode("latin-1") for data in files)])

    async def erasure_command(self, patient, *words):
        """Run `consilium erasure request` with a patient's wallet."""
        north = self.world.institution("North")
        wallet_file, passphrase_file = (
            north.folder / f"{patient}.wallet",
            north.folder / f"{patient}.passphrase",
        )
        passphrase_file.write_text(passphrase := "a simulated patient's passphrase")
        passphrase_file.chmod(0o600)
        save(self.world.wallets[patient], wallet_file, passphrase)
        options = "--wallet", str(wallet_file), "--passphrase-file", str(passphrase_file)
        return await north.command("erasure", "request", "--basis", "objected", "--yes", *words, *options)

    async def restart_node(self, institution):
        await institution.stop()
        await self.world.network.heal()
        await self.wait()

    async def pass_contest_period(self):
        await self.world.network.jump(CONTEST_MS / 1_000 + 3_600)
        for _ in range(3):
            await self.wait()


def compact(payload):
    return bytes(payload).decode("latin-1").replace('": ', '":')


def resource(resource_type, **elements):
    content = json.dumps({"resourceType": resource_type, "meta": NORMAL, **elements}).encode()
    return records.Payload(content, HeaderFields(resource_type, "", "application/fhir+json"), record=new_id())


def letter_with(file_id):
    return resource(
        "DocumentReference", status="current", content=[{"attachment": {"url": f"Binary/{file_id.hex()}"}}]
    )


async def a_result_is_erased_with_its_message(region):
    ada = await region.patient("Ada")
    result_id = await region.send_results(ada, 481.75, 7.25)
    assert "|481.75|" in await region.south_reads(ada)
    verdict, _ = await sdk.erasure.request(region.world.session(ada), "objected", record_ids=[result_id])
    assert await region.status(verdict.erasure) == (True, set())
    text = await region.south_reads(ada)
    assert "481.75" not in text
    assert '"value":7.25' in text


async def a_category_is_erased_with_its_originals(region):
    ida = await region.patient("Ida")
    await region.send_results(ida, 481.75, 7.25)
    session = region.world.session(ida)
    general_id, *_ = await records.general_compartment(session, session.identity)
    verdict, _ = await sdk.erasure.request(session, "objected", compartment=general_id)
    assert await region.status(verdict.erasure) == (True, set())
    assert not await region.living_ids(ida)


async def a_repeated_request_erases_what_an_old_client_left(region):
    bea = await region.patient("Bea")
    result_id = await region.send_results(bea, 481.75, 7.25)
    (letter_id, file_id), (study_id, images_id) = await region.scanned_letter(bea), await region.study(bea)
    for record_id, part_id, marker in (
        (result_id, None, "481.75"),
        (letter_id, file_id, "SCAN"),
        (study_id, images_id, "PIXELS"),
    ):
        assert marker in await region.south_reads(bea)
        erasure_id = await region.erase_like_an_old_client(bea, record_id)
        is_complete, remaining_ids = await region.status(erasure_id)
        assert not is_complete
        assert len(remaining_ids) == 1
        assert part_id in (None, *remaining_ids)
        assert marker not in await region.south_reads(bea)
        await sdk.erasure.request(region.world.session(bea), "objected", record_ids=[record_id])
        assert await region.status(erasure_id) == (True, set())
        assert remaining_ids.isdisjoint(await region.living_ids(bea))
    assert '"value":7.25' in await region.south_reads(bea)


async def a_contest_keeps_the_rest(region):
    cai = await region.patient("Cai")
    letter_id, file_id = await region.scanned_letter(cai)
    erasure_id, session = await region.erase_like_an_old_client(cai, letter_id), region.world.session(cai)
    await sdk.erasure.contest(session, (await sdk.erasure.remaining(session, erasure_id))[file_id])
    assert await region.status(erasure_id) == (True, set())
    assert "SCAN" in await region.south_reads(cai)


async def the_erasure_of_an_account_names_the_contact_details_that_stay(region):
    result = await region.erasure_command(await region.patient("Ivy"))
    assert "at a clinic without a validator" in result["unlinked"]["visit"]


async def an_old_clients_erasure_of_an_error_takes_its_parts(region):
    joy = await region.patient("Joy")
    result_id, (letter_id, file_id) = (
        await region.send_results(joy, 481.75, 7.25),
        await region.scanned_letter(joy),
    )
    await region.erase_like_an_old_client(joy, result_id, "recorded-in-error")
    erasure_id = await region.erase_like_an_old_client(joy, letter_id, "recorded-in-error")
    assert await region.status(erasure_id) == (False, {file_id})
    text = await region.south_reads(joy)
    assert ("SCAN" in text, "481.75" in text, '"value":7.25' in text) == (False, False, True)


async def an_old_clients_move_by_another_hospital_destroys_no_file(region):
    world, jun = region.world, await region.patient("Jun")
    letter_id, file_id = await region.scanned_letter(jun)
    await sdk.writing.invite(world.session(jun), world.identity("South"))
    copy = resource("DocumentReference")
    await sdk.records.import_records(world.institution("South").session, world.identity(jun), [copy])
    await world.settle()
    erasure_id = await region.erase_like_an_old_client(jun, letter_id, "recorded-in-error")
    assert (await region.status(erasure_id))[1] == {file_id}
    status = await world.institution("North").command("erasure", "status", erasure_id.hex())
    assert (status["complete"], len(status.get("suspected", ()))) == (False, 1), status


async def the_status_names_what_an_earlier_release_may_have_left(region):
    kim, north = await region.patient("Kim"), region.world.institution("North")
    await region.send_results(kim, 481.75, 7.25)
    (letter_id, file_id), _ = await region.scanned_letter(kim), await region.scanned_letter(kim)
    result = resource("Observation")
    result = replace(result, header=HeaderFields("Observation", "resent", "application/fhir+json"))
    await region.store(kim, result)
    message = original_document(b"MSH|RESENT", "text/plain", "", None, ["Observation/resent"])
    (message_id,) = await region.store(kim, replace(resource("DocumentReference"), raw=message.raw))
    with patch.object(ErasureCompletion, "note"):
        await region.erase_like_an_old_client(kim, result.record)
        erasure_id = await region.erase_like_an_old_client(kim, letter_id, "recorded-in-error")
    with patch.object(schema, "ERASURES_SCANNED", b"!"):
        await region.restart_node(north)
    assert await region.status(erasure_id) == (True, {file_id, message_id})
    status = await north.command("erasure", "status", erasure_id.hex())
    assert (status["complete"], len(status["suspected"])) == (False, 1)
    living_ids = await region.living_ids(kim)
    await sdk.erasure.request(region.world.session(kim), "objected", record_ids=[letter_id])
    assert await region.status(erasure_id) == (True, set())
    assert await region.living_ids(kim) == living_ids - {file_id, message_id}


async def an_erasure_warns_of_a_summary_and_of_an_allergy_that_may_return(region):
    world, lea, north = region.world, await region.patient("Lea"), region.world.institution("North")
    await world.once(inputs.register_number, "North", lea)

    async def admit(number, allergen="7980^Penicillin G^RXNORM"):
        """Send an admission, and return the chart's allergies."""
        inputs.next_second(world)
        segments = [f"PV1|1|I{'|' * 17}V{number}", f"AL1|1|DA|{allergen}|SV|Anaphylaxis"]
        person = replace(world.person(lea), institution="North")
        await inputs.send_message(north, inputs.hl7_message(world, person, "ADT^A01", f"A{number}", segments))
        await region.wait()
        chart = await sdk.charts.read_chart(world.session(lea), (), "PATRQT", world.identity(lea))
        return [
            record.record for record in chart if record.header.fields.resource_type == "AllergyIntolerance"
        ]

    (allergy_id,) = await admit(1)
    openers = [Wallet.create(name, "practitioner") for name in ("dora", "sam")]
    for opener in openers:
        await records.enrol(north.session, "practitioner", opener)
    await sdk.summaries.make_key(north.session, [opener.identity for opener in openers])
    await sdk.summaries.place(world.session(lea), north.identity, b"{}", north.session.rpc)
    await region.wait()
    plan = await sdk.erasure.plan_erasure(world.session(lea), [allergy_id])
    assert (plan.may_return, plan.summary_holders) == ([allergy_id], (north.identity,))
    result = await region.erasure_command(lea, "--record", allergy_id.hex())
    assert (result["may_return"], result["summaries"]) == ([allergy_id.hex()], [north.identity.hex()])
    await region.wait()
    assert (await north.command("erasure", "status", result["erasure"]))["summaries"] == [
        north.identity.hex()
    ]
    await sdk.summaries.place(world.session(lea), north.identity, b"{}", north.session.rpc)
    assert not await admit(2), "a repetition is the erased record"
    assert len(await admit(3, "^Penicillin")) == 1, "a new statement is recorded"
    assert "summaries" not in await north.command("erasure", "status", result["erasure"])


async def a_moved_result_takes_its_message_out_of_the_wrong_chart(region):
    world = region.world
    for mover, *names in (
        ("staff", "Nia", "Ola"),
        ("staff who cannot read the message", "Pia", "Rut"),
        ("sdk", "Sol", "Tea"),
    ):
        wrong, right = [await region.patient(name) for name in names]
        await world.once(inputs.register_number, "North", right)
        result_id = await region.send_results(wrong, 481.75, 7.25)
        assert "|481.75|" in await region.south_reads(wrong)
        if mover == "sdk":
            await sdk.moving.move(world.institution("North").session, result_id, to=world.identity(right))
        else:
            move = {"records": [result_id.hex()], "to": region.id(right), "reason": "Wrong chart"}
            with (
                nullcontext() if mover == "staff" else patch.object(RelatedRecords, "among", return_value=[])
            ):
                reply = await region.doctor("North").post(f"/staff/moves/{region.id(wrong)}", move)
            assert len(reply.accepted().json["withdrawn"]) == 1, mover
        await region.wait()
        await region.wait()
        if mover == "staff":  # The laboratory corrects the result that has stayed.
            await region.send_results(wrong, 481.75, 7.255, status="C")
        for patient in (wrong, right):
            text = await region.south_reads(patient)
            assert ("481.75" in text, "7.25" in text) == (patient == right, patient == wrong), (
                mover,
                patient,
            )


async def waiting_erasures_end_without_a_second_request(region):
    """The scenarios that need the contest period share one jump in time."""
    dora, eva, fay, gil = [await region.patient(name) for name in ("Dora", "Eva", "Fay", "Gil")]
    world, north = region.world, region.world.institution("North")

    # An earlier release applied Dora's erasures, so the node has to find them in the ledger's state.
    result_id, (study_id, images_id) = await region.send_results(dora, 481.75, 7.25), await region.study(dora)
    _, other_images_id = await region.study(dora)
    mia = await region.patient("Mia")
    mias_letter_id, suspected_id = await region.scanned_letter(mia)
    with patch.object(ErasureCompletion, "note"):
        mias_erasure_id = await region.erase_like_an_old_client(mia, mias_letter_id)
        earlier_ids = [
            await region.erase_like_an_old_client(dora, record_id) for record_id in (result_id, study_id)
        ]
    assert await region.status(earlier_ids[1]) == (True, set())
    with patch.object(schema, "ERASURES_SCANNED", b"?"):
        await region.restart_node(north)
    assert await region.status(earlier_ids[1]) == (True, {images_id})
    _, (message_id,) = await region.status(earlier_ids[0])

    # Eva uses an old client. Fay does too, and another hospital's later record may need her file.
    letters = {patient: await region.scanned_letter(patient) for patient in (eva, fay)}
    await region.store(fay, letter_with(letters[fay][1]), author="South")
    erasure_ids = {
        patient: await region.erase_like_an_old_client(patient, letters[patient][0]) for patient in letters
    }

    # North asks to erase two of Gil's letters, and then reuses the file of the second.
    (first_id, first_file_id), (second_id, reused_id) = (
        await region.scanned_letter(gil),
        await region.scanned_letter(gil),
    )
    verdict, _ = await sdk.erasure.request(
        north.session, "recorded-in-error", patient=world.identity(gil), record_ids=[first_id, second_id]
    )
    (new_letter_id,) = await region.store(gil, letter_with(reused_id))

    # Dora is Hal's guardian. She may erase his result, but not read its message.
    hal, guardian = await region.patient("Hal"), world.session(dora)
    hals_result_id = await region.send_results(hal, 481.75, 7.25)
    year = datetime.fromtimestamp(world.model.now_ms() // 1_000, UTC).year
    end_ms = int(datetime(year + 2, 1, 1, tzinfo=UTC).timestamp()) * 1_000
    appointment = await representation.appointment(world.session(hal), guardian.identity, "guardian", end_ms)
    await representation.appoint(world.session(hal), appointment)
    await region.wait(2)
    guardians_verdict, _ = await sdk.erasure.request(
        guardian, "recorded-in-error", patient=world.identity(hal), record_ids=[hals_result_id]
    )

    await region.restart_node(north)
    await region.wait()
    assert "SCAN" not in await region.south_reads(eva)
    await region.pass_contest_period()
    await sdk.erasure.carry_out(north.session, verdict.erasure)
    await sdk.erasure.carry_out(guardian, guardians_verdict.erasure)
    is_complete, remaining_ids = await region.status(guardians_verdict.erasure)
    assert (is_complete, len(remaining_ids)) == (False, 1)
    assert "481.75" not in await region.south_reads(hal)

    assert await region.living_ids(dora) & {images_id, message_id, other_images_id} == {other_images_id}
    assert await region.status(mias_erasure_id) == (True, {suspected_id}), (
        "only she may erase a suspected part"
    )
    assert "SCAN" in await region.south_reads(mia)
    assert await region.status(erasure_ids[eva]) == (True, set())
    assert letters[eva][1] not in await region.living_ids(eva)
    assert await region.status(erasure_ids[fay]) == (False, {letters[fay][1]})
    assert "SCAN" in await region.south_reads(fay)
    assert await region.status(verdict.erasure) == (True, set())
    assert await region.living_ids(gil) & {first_id, first_file_id, second_id, reused_id, new_letter_id} == {
        reused_id,
        new_letter_id,
    }


SCENARIOS = (
    a_result_is_erased_with_its_message,
    a_category_is_erased_with_its_originals,
    a_repeated_request_erases_what_an_old_client_left,
    a_contest_keeps_the_rest,
    the_erasure_of_an_account_names_the_contact_details_that_stay,
    an_old_clients_erasure_of_an_error_takes_its_parts,
    an_old_clients_move_by_another_hospital_destroys_no_file,
    the_status_names_what_an_earlier_release_may_have_left,
    an_erasure_warns_of_a_summary_and_of_an_allergy_that_may_return,
    a_moved_result_takes_its_message_out_of_the_wrong_chart,
    waiting_erasures_end_without_a_second_request,
)

if __name__ == "__main__":
    chosen = [
        scenario for scenario in SCENARIOS if scenario.__name__ in (sys.argv[1:] or [scenario.__name__])
    ]
    linked_accounts.main(chosen, Region)
