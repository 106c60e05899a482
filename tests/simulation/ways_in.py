"""Run one table of cases against every way in. A way that cannot express a case says why.

Usage: `python -m tests.simulation.ways_in [WORD...]`, with words from the names of the cases or ways to run. It prints
each result as JSON.
"""

import base64
import itertools
import json
import sys
import traceback
from contextlib import suppress
from dataclasses import replace
from unittest.mock import patch

from consilium import sdk
from consilium.database import care_relationships, open_database, recorded_deaths
from consilium.gateway.workflows.review import later_writes
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, operations, people
from consilium.testkit.simulation.callers import HttpRefusal
from tests.simulation.ways import POTASSIUM, SODIUM, WAYS, Connector, Hl7, Sent

NORTH, SOUTH = "North", "South"
_names = map(
    "".join, itertools.product("BDFKLMNRSTVZ", ("ad", "il", "uv", "enn", "ors"), ("a", "o", "ine", "ika"))
)
_numbers = itertools.count(1)


async def first_result(way):
    """Register a new patient, and return a sodium of 118 for her that has not been sent yet."""
    world = way.world
    await people.enrol_patient(world, name := next(_names), NORTH)
    await world.settle()
    await sdk.consent.grant(
        world.session(name), world.identity(NORTH), ["TREAT"], not_after_ms=sdk.consent.FOREVER
    )
    await world.settle()
    await inputs.register_number(world, NORTH, name)
    return Sent(name, next(_numbers), {SODIUM: 118})


async def search(way, patient, resource_type):
    doctor, account = way.world.http("North-reader"), way.world.identity(patient).hex()
    await way.world.network.pause(2)
    bundle = (await doctor.get(f"/fhir/{resource_type}?patient={account}")).accepted().json
    return [entry["resource"] for entry in bundle.get("entry", []) if entry["search"]["mode"] == "match"]


async def values(way, patient):
    """Return the sorted values of a chart's results, or those in the descriptions of its complete studies."""
    if type(way).__name__ != "Dicom":
        return sorted(
            result["valueQuantity"]["value"] for result in await search(way, patient, "Observation")
        )
    await way.world.network.pause(8)
    studies = await search(way, patient, "ImagingStudy")
    assert all(study["numberOfInstances"] == 2 for study in studies), studies
    return sorted(int(study["description"].split()[-1]) for study in studies)


def admissions(way, patient):
    account = way.world.identity(patient)
    with open_database(way.member.config(), way.member.wallet) as database, database.read() as transaction:
        relationships = care_relationships.of_patients(transaction, [account], 0)[account]
    return [relationship for relationship in relationships if relationship.kind == "admission"]


def another(sent, value, **changes):
    return replace(sent, number=next(_numbers), results={SODIUM: value}, **changes)


async def a_repeated_record_is_stored_once(way):
    sent = await first_result(way)
    for _ in range(2):
        await way.send(sent)
    assert (await values(way, sent.patient), await way.open_items()) == ([118], [])


async def an_unknown_family_name_waits_alone_and_is_confirmed_once(way):
    sent = replace(await first_result(way), family="Okonkwo")
    await way.send(sent)
    await way.send(another(sent, 131, family="Simulated"))
    assert (await values(way, sent.patient), len(await way.open_items())) == ([131], 1)
    await way.assign(sent.patient, await way.open_items())
    await way.send(sent)
    await way.send(another(sent, 140))
    await Hl7(way.world, NORTH).send(replace(sent, number=next(_numbers), results={POTASSIUM: 4}))
    assert (set(await values(way, sent.patient)) - {4}, await way.open_items()) == ({118, 131, 140}, [])
    assert (await values(way, sent.patient)).count(118) == 1


async def a_name_that_was_confirmed_for_another_way_passes(way):
    sent, feed = replace(await first_result(way), family="Okonkwo"), Hl7(way.world, NORTH)
    await feed.send(replace(sent, number=next(_numbers), results={POTASSIUM: 4}))
    await feed.assign(sent.patient, await feed.open_items())
    await way.send(sent)
    assert (118 in await values(way, sent.patient), await way.open_items()) == (True, [])


async def a_reviewer_gives_a_strangers_record_to_another_patient(way):
    sent, right = replace(await first_result(way), family="Reed", born="1950-01-20"), await first_result(way)
    await way.send(sent)
    held_items = await way.member.command("review", "list")
    assert {review_item["kind"] for review_item in held_items} == {"identity-conflict"}
    # The connector also holds the Patient alone.
    await way.assign(
        right.patient, [str(item["id"]) for item in held_items if not item["label"].startswith("Patient/")]
    )
    assert (await values(way, sent.patient), await values(way, right.patient)) == ([], [118])


async def a_correction_replaces_its_result(way):
    await way.send(sent := await first_result(way))
    await way.send(replace(sent, results={SODIUM: 139}, is_correction=True))
    assert (await values(way, sent.patient), await way.open_items()) == ([139], [])


async def a_record_leaves_the_wrong_chart_when_its_sender_changes_the_patient(way):
    sent, right = await first_result(way), await first_result(way)
    await way.send(sent)
    await way.send(replace(sent, patient=right.patient))
    if type(way).__name__ == "Dicom":
        assert (await values(way, right.patient), len(await way.open_items())) == ([], 1)
        await way.assign(right.patient, await way.open_items())
    assert (await values(way, sent.patient), await values(way, right.patient)) == ([], [118])


async def move(way, patient, right_patient):
    world = way.world
    chart = await sdk.charts.read_chart(
        world.session(patient), world.nodes, "PATRQT", world.identity(patient)
    )
    records = [
        record.record.hex()
        for record in chart
        if record.header.fields.resource_type in ("Observation", "DiagnosticReport")
    ]
    body = {"records": records, "to": way.world.identity(right_patient).hex(), "reason": "Wrong chart"}
    (
        await way.world.http("North-reader").post(f"/staff/moves/{way.world.identity(patient).hex()}", body)
    ).accepted()
    await way.world.settle()


async def a_moved_result_is_not_doubled_by_its_sender(way):
    sent, right = await first_result(way), await first_result(way)
    await way.send(sent)
    await move(way, sent.patient, right.patient)
    await way.send(replace(sent, patient=right.patient))
    assert (await values(way, sent.patient), await values(way, right.patient)) == ([], [118])


async def a_program_moves_a_message_with_its_report_and_withdraws_a_shared_one(way):
    world = way.world
    for resource_type, is_message_moved in (("DiagnosticReport", True), ("Observation", False)):
        sent, right = (
            replace(await first_result(way), results={SODIUM: 118, POTASSIUM: 4}),
            await first_result(way),
        )
        await way.send(sent)

        async def types_in(patient):
            chart = await sdk.charts.read_chart(
                world.session(patient), world.nodes, "PATRQT", world.identity(patient)
            )
            return {record.header.fields.resource_type: record.record for record in chart}

        wallets = {"wallet": world.wallets[sent.patient], "to": world.wallets[right.patient]}
        moved = await sdk.moving.move(
            way.member.session, (await types_in(sent.patient))[resource_type], **wallets
        )
        await world.settle()
        has_message = [
            "DocumentReference" in await types_in(patient) for patient in (sent.patient, right.patient)
        ]
        assert (moved.left, has_message) == ((), [False, is_message_moved]), resource_type


async def a_cancellation_ends_its_order(way):
    sent = replace(await first_result(way), results=None)
    for status in ("active", "revoked"):
        await way.send(replace(sent, order_status=status))
    assert [order["status"] for order in await search(way, sent.patient, "ServiceRequest")] == ["revoked"]


async def an_admission_gives_the_ward_a_care_relationship(way):
    await way.send(sent := replace(await first_result(way), results=None, is_admission=True))
    (admission,) = admissions(way, sent.patient)
    assert admission.covers(way.world.identity("North-reader"), way.world.model.now_ms())
    if type(way).__name__ in ("Fhir", "FhirCreate", "Replay"):
        assert not admission.covers(way.world.identity("North-writer"), way.world.model.now_ms())


async def a_banned_laboratorys_correction_is_recorded_beside_a_new_result(north):
    world, way, sent = north.world, type(north)(north.world, SOUTH), await first_result(north)
    session = world.session(sent.patient)
    consent, _ = await sdk.consent.grant(
        session, world.identity(SOUTH), ["TREAT"], not_after_ms=sdk.consent.FOREVER
    )
    await world.settle()
    await inputs.register_number(world, SOUTH, sent.patient)
    await way.send(sent)
    await sdk.consent.revoke(session, consent)
    for voter in (NORTH, "East", "West"):
        with suppress(Refused):  # An earlier case has already banned it.
            await sdk.writing.stop(world.institution(voter).session, world.identity(SOUTH))
    await world.settle()
    await way.send(replace(sent, results={SODIUM: 139, POTASSIUM: 4}, is_correction=True))
    assert await values(north, sent.patient) == [139]
    for code, standing in ((SODIUM, "anchored"), (POTASSIUM, "refused")) if type(way) is WAYS["Fhir"] else ():
        reply = await way.staff.get(f"/fhir/Observation/{sent.number}-{code}/$anchor")
        assert reply.json["parameter"][0]["valueCode"] == standing
    await sdk.consent.grant(session, world.identity(SOUTH), ["TREAT"], not_after_ms=sdk.consent.FOREVER)
    await world.settle()
    if held_items := await way.open_items():
        await way.member.command("review", "replay", *held_items)
    else:  # A command or a program gets the error, and repeats its import.
        await way.send(replace(sent, results={SODIUM: 139, POTASSIUM: 4}, is_correction=True))
    await world.settle()
    assert (await values(north, sent.patient), await way.open_items()) == ([4, 139], [])


async def a_move_after_the_senders_repetition_does_not_double_the_result(way):
    sent, right = await first_result(way), await first_result(way)
    for patient in (sent.patient, right.patient):
        await way.send(replace(sent, patient=patient))
    await move(way, sent.patient, right.patient)
    assert (await values(way, sent.patient), await values(way, right.patient)) == ([], [118])


async def a_correction_for_the_right_patient_replaces_the_moved_copy(way):
    sent, right = await first_result(way), await first_result(way)
    await way.send(sent)
    await move(way, sent.patient, right.patient)
    await way.send(replace(sent, patient=right.patient, results={SODIUM: 139}, is_correction=True))
    assert await values(way, right.patient) == [139]


async def a_feed_cancels_an_order_that_a_program_imported_without_the_node(way):
    sent = replace(await first_result(way), results=None, order_status="active")
    await WAYS["SdkAlone"](way.world, NORTH).send(sent)
    await way.send(replace(sent, order_status="revoked"))
    assert [order["status"] for order in await search(way, sent.patient, "ServiceRequest")] == ["revoked"]


async def a_sender_deletes_its_replayed_result_by_its_own_id(way):
    await way.send(sent := await first_result(way))
    assert await values(way, sent.patient) == [118]
    (await way.staff.request("DELETE", f"/fhir/Observation/{sent.number}-{SODIUM}", None, None)).accepted()
    await way.world.settle()
    assert await values(way, sent.patient) == []


async def a_transaction_about_two_patients_holds_only_the_doubtful_one(way):
    sent, other = replace(await first_result(way), family="Okonkwo"), await first_result(way)
    await way.post([*way.entries(other), *way.entries(sent)])
    (item_number,) = await way.open_items()
    await way.assign(sent.patient, [item_number])
    assert (await values(way, sent.patient), await values(way, other.patient)) == ([118], [])


def omit_times(way):
    resources = way.resources
    way.resources = lambda facts: [
        {name: value for name, value in resource.items() if name != "meta"} for resource in resources(facts)
    ]


async def a_replayed_file_without_times_does_not_undo_a_later_import(way):
    sent = await first_result(way)
    omit_times(way)
    await way.send(replace(sent, family="Okonkwo"))
    await way.send(replace(sent, results={SODIUM: 139}))
    with suppress(Refused):  # The command fails if the item stays open.
        await way.assign(sent.patient, await way.open_items())
    assert (await values(way, sent.patient), len(await way.open_items())) == ([139], 1)


async def a_replay_does_not_undo_what_its_sender_has_written_since(way):
    sent = replace(await first_result(way), order_status="active")
    omit_times(way)
    await way.send(replace(sent, family="Okonkwo", results={SODIUM: 118, POTASSIUM: 4}))
    await way.send(replace(sent, order_status="revoked", results={SODIUM: 139}))
    await way.assign(sent.patient, await way.open_items())
    assert [order["status"] for order in await search(way, sent.patient, "ServiceRequest")] == ["revoked"]
    assert (await values(way, sent.patient), await way.open_items()) == ([4, 139], [])

    # Two held versions are replayed in their order.
    sent = replace(await first_result(way), family="Okonkwo")
    for value in (118, 139):
        await way.send(replace(sent, results={SODIUM: value}))
    await way.assign(sent.patient, await way.open_items())
    assert (await values(way, sent.patient), await way.open_items()) == ([139], [])


async def a_replay_does_not_double_what_its_sender_has_repeated(way):
    sent = await first_result(way)
    for family in ("Okonkwo", "Simulated"):
        await way.send(replace(sent, family=family))
    with suppress(Refused):  # The command fails if the item stays open.
        await way.assign(sent.patient, await way.open_items())
    assert await values(way, sent.patient) == [118]
    assert len(await way.open_items()) == (type(way) is WAYS["FhirCreate"])


async def a_replay_does_not_double_the_part_that_its_sender_has_repeated(way):
    sent = await first_result(way)
    await way.send(replace(sent, family="Okonkwo", results={SODIUM: 118, POTASSIUM: 4}))
    await way.send(sent)
    with suppress(Refused):
        await way.assign(sent.patient, await way.open_items())
    assert (await values(way, sent.patient), len(await way.open_items())) == ([118], 1)


async def a_replay_finds_a_repetition_after_many_other_records(way):
    sent = await first_result(way)
    await way.send(replace(sent, family="Okonkwo"))
    for value in (4, 5):
        await way.send(replace(sent, results={POTASSIUM: value}))
    await way.send(sent)
    with suppress(Refused), patch.object(later_writes, "COMPARED_RECORDS_MAX", 2):
        await way.assign(sent.patient, await way.open_items())
    assert (await values(way, sent.patient), len(await way.open_items())) == ([4, 5, 118], 1)


async def a_report_in_two_charts_opens_a_notice(way):
    sent, other, right = [await first_result(way) for _ in range(3)]
    for facts in (sent, other):
        await way.send(facts)
    assert await way.open_items() == []
    await way.send(replace(sent, patient=right.patient))
    (notice,) = await way.member.command("review", "list")
    assert way.world.identity(sent.patient).hex() in notice["message"]


async def every_numbered_record_in_two_charts_opens_a_notice(way):
    world, time = way.world, f"{way.collected:{inputs.HL7_TIME}}"
    segments_by_label = {
        "Order P{}": ("ORM^O01", "ORC|NW|P{}|||||||{now}", f"OBR|1|P{{}}||{SODIUM}^Sodium^LN"),
        "Order M{}": ("RDE^O11", "ORC|NW|M{}|||||||{now}", "RXE||^Ramipril 5 mg|5||mg"),
        "Vaccination V{}": ("VXU^V04", "ORC|RE||V{}", f"RXA|0|1|{time}||140^Influenza^CVX|0.5|mL"),
        "Dispensation R{}": ("RDS^O13", "ORC|RE|R{}", f"RXD|1|^Ramipril 5 mg|{time}|28|||R{{}}"),
        "": (
            "VXU^V04",
            "ORC|RE||9999",
            f"RXA|0|1|{time}||03^MMR^CVX|999{'|' * 12}00^Parental decision^NIP002||RE",
        ),
        "Visit S{}": ("ADT^A01", f"PV1|1|I{'|' * 17}S{{}}{'|' * 25}{time}"),
        "Document D{}": (
            "MDM^T02",
            f"TXA|1|DS|TX|{time}||{time}||||||D{{}}|||||AU",
            "OBX|1|TX|DS||She is well.||||||F",
        ),
    }
    wrong, right = await first_result(way), await first_result(way)
    for label, (kind, *segments) in segments_by_label.items():
        for sent, number in ((wrong, wrong.number), (right, right.number), (right, wrong.number)):
            assert await way.open_items() == [], label
            inputs.next_second(world)
            now = f"{inputs.senders_time(world):{inputs.HL7_TIME}}"
            person = replace(world.person(sent.patient), institution=NORTH)
            numbered_segments = [segment.format(f"{number:04}", now=now) for segment in segments]
            demographics = f"{sent.family}^{sent.patient}||{sent.born.replace('-', '')}"
            message = inputs.hl7_message(
                world, person, kind, f"R{next(_numbers)}", numbered_segments, demographics=demographics
            )
            await inputs.send_message(way.member, message)
            await world.settle()
            await world.network.pause(2)
        notices = await way.member.command("review", "list")
        expected_labels = [label.format(f"{wrong.number:04}")] if label else []
        assert [notice["label"] for notice in notices] == expected_labels, (label, notices)
        for notice in notices:
            await way.member.command("review", "discard", str(notice["id"]), "--reason", "Done")


async def an_erased_study_leaves_the_review_queue(way):
    sent, other, world = await first_result(way), await first_result(way), way.world
    for patient in (sent.patient, other.patient):
        await way.send(replace(sent, patient=patient))
    assert await values(way, sent.patient) == [118]
    (item_number,) = await way.open_items()

    def has_images():
        with open_database(way.member.config(), way.member.wallet) as database:
            return bool(ReviewQueue(database).next_file(int(item_number), b"")[1])

    assert has_images()
    session = world.session(sent.patient)
    chart = await sdk.charts.read_chart(session, world.nodes, "PATRQT", world.identity(sent.patient))
    study_ids = [record.record for record in chart if record.header.fields.resource_type == "ImagingStudy"]
    await sdk.erasure.request(session, "consent-withdrawn", record_ids=study_ids)
    await world.settle()
    await world.network.pause(30)
    assert (await values(way, sent.patient), has_images()) == ([], False)


async def a_url_without_times_in_two_charts_opens_a_notice(way):
    sent, right = await first_result(way), await first_result(way)
    for patient in (sent.patient, right.patient):
        bundle = json.loads(way.bundle(sent := replace(sent, patient=patient)))
        del bundle["entry"][1]["resource"]["meta"]
        await way.import_file(sent, json.dumps(bundle).encode())
    (notice,) = await way.member.command("review", "list")
    assert "Both charts have the record" in notice["message"]


async def an_inline_file_of_over_16_mib_is_stored_like_an_upload(way):
    sent, content = await first_result(way), bytes(range(256)) * (52 * 1024)
    attachment = {"contentType": "image/tiff", "data": base64.b64encode(content).decode()}
    person, normal = (
        way.person(sent),
        {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"},
    )
    way.server.put(person)
    scan = {
        "resourceType": "DocumentReference",
        "id": "scan",
        "status": "current",
        "content": [{"attachment": attachment}],
    }
    way.server.put(scan | {"subject": {"reference": f"Patient/{person['id']}"}})["meta"]["security"] = [
        normal
    ]
    await way.follow()
    await way.world.settle()
    (document,) = await search(way, sent.patient, "DocumentReference")
    url = document["content"][0]["attachment"]["url"]
    reply = await way.world.http("North-reader").get(f"/fhir/{url}", {"Accept": "image/tiff"})
    assert (reply.status, reply.body == content) == (200, True)


async def a_restore_brings_deaths_and_admissions_up_to_date(way):
    sent, world = replace(await first_result(way), results=None, is_admission=True), way.world
    await operations.BackUp(NORTH).run(world)
    # A program without the node leaves the same gap in the database as a lost journal.
    program = WAYS["SdkAlone"](world, NORTH)
    await program.send(sent)
    await program.import_bundle(sent, json.dumps(way.person(sent) | {"deceasedBoolean": True}).encode())
    await operations.Restore(NORTH).run(world)
    await way.member.start_gateway()
    await world.network.pause(30)
    assert len(admissions(way, sent.patient)) == 1
    with open_database(way.member.config(), way.member.wallet) as database, database.read() as transaction:
        assert recorded_deaths.among(transaction, [world.identity(sent.patient)])


NO_DATABASE = "Without the node's folder, a program has neither the review queue nor the journal."
ONLY_CREATES = "A plain create names no earlier resource."
ONLY_IMAGES = "DICOMweb carries only images."
ONLY_SUMMARY = "A C-CDA document reports care that has happened, and neither places orders nor admits."
IS_REVIEWED = "Every record of this way already passes through a reviewer."
OWN_NUMBERS = "Its numbers identify a record only within one patient's chart."
TABLE = {
    a_repeated_record_is_stored_once: {},
    an_unknown_family_name_waits_alone_and_is_confirmed_once: {
        "Connector": "A change to the server's Patient is a registration, which may change the family name.",
        "SdkAlone": NO_DATABASE,
        "Replay": IS_REVIEWED,
    },
    a_name_that_was_confirmed_for_another_way_passes: {"SdkAlone": NO_DATABASE, "Replay": IS_REVIEWED},
    a_reviewer_gives_a_strangers_record_to_another_patient: {"SdkAlone": NO_DATABASE, "Replay": IS_REVIEWED},
    a_correction_replaces_its_result: {
        "FhirCreate": ONLY_CREATES,
        "Dicom": "An image has no corrected status.",
    },
    a_record_leaves_the_wrong_chart_when_its_sender_changes_the_patient: {
        "FhirCreate": ONLY_CREATES,
        "Hl7": OWN_NUMBERS,
        "Cda": OWN_NUMBERS,
        "SdkAlone": NO_DATABASE,
    },
    a_moved_result_is_not_doubled_by_its_sender: {
        "Dicom": "DICOMweb serves all copies of a UID as one study."
    },
    a_cancellation_ends_its_order: {"FhirCreate": ONLY_CREATES, "Cda": ONLY_SUMMARY, "Dicom": ONLY_IMAGES},
    an_admission_gives_the_ward_a_care_relationship: {
        "Cda": ONLY_SUMMARY,
        "Dicom": ONLY_IMAGES,
        "SdkAlone": NO_DATABASE,
    },
    a_banned_laboratorys_correction_is_recorded_beside_a_new_result: {
        "FhirCreate": ONLY_CREATES,
        "Dicom": ONLY_IMAGES,
        "Sdk": "The program has the patient's wallet, with which it invites itself to write.",
        "SdkAlone": "The program has the patient's wallet, with which it invites itself to write.",
    },
}
"""Each case, with the ways that cannot express it."""
RUNS = {
    f"{case.__name__} {way.__name__}": (case, way)
    for case, way in (
        *(
            (case, way)
            for case, reasons in TABLE.items()
            for name, way in WAYS.items()
            if name not in reasons
        ),
        (a_move_after_the_senders_repetition_does_not_double_the_result, Hl7),
        (a_correction_for_the_right_patient_replaces_the_moved_copy, Hl7),
        (a_feed_cancels_an_order_that_a_program_imported_without_the_node, Hl7),
        (a_sender_deletes_its_replayed_result_by_its_own_id, WAYS["Replay"]),
        (a_transaction_about_two_patients_holds_only_the_doubtful_one, WAYS["Fhir"]),
        (a_replay_does_not_undo_what_its_sender_has_written_since, WAYS["Fhir"]),
        (a_replay_does_not_double_what_its_sender_has_repeated, WAYS["Fhir"]),
        (a_replay_does_not_double_what_its_sender_has_repeated, WAYS["FhirCreate"]),
        (a_replay_does_not_double_the_part_that_its_sender_has_repeated, WAYS["FhirCreate"]),
        (a_replay_finds_a_repetition_after_many_other_records, WAYS["FhirCreate"]),
        (a_replayed_file_without_times_does_not_undo_a_later_import, WAYS["Command"]),
        (a_replayed_file_without_times_does_not_undo_a_later_import, WAYS["Sdk"]),
        (a_program_moves_a_message_with_its_report_and_withdraws_a_shared_one, Hl7),
        (a_report_in_two_charts_opens_a_notice, Hl7),
        (a_report_in_two_charts_opens_a_notice, WAYS["Cda"]),
        (every_numbered_record_in_two_charts_opens_a_notice, Hl7),
        (an_erased_study_leaves_the_review_queue, WAYS["Dicom"]),
        (a_url_without_times_in_two_charts_opens_a_notice, WAYS["Command"]),
        (an_inline_file_of_over_16_mib_is_stored_like_an_upload, Connector),
        (a_restore_brings_deaths_and_admissions_up_to_date, Hl7),
    )
}


def main(*words):
    failures = {}

    async def play(_run, world, _story):
        for name in ("North-writer", "North-reader", "South-writer"):
            await people.hire(world, name, name.partition("-")[0], "clinician")
        for name, (case, way) in RUNS.items():
            if words and not any(word in name for word in words):
                continue
            try:
                await case(way(world, NORTH))
                failures[name] = None
            except AssertionError, HttpRefusal, Refused, ValueError:
                failures[name] = traceback.format_exc(limit=-3)
            print(name, failures[name] or "passed", file=sys.stderr, flush=True)
            for hospital in (NORTH, SOUTH) if "banned" in name else (NORTH,):
                if item_numbers := await Hl7(world, hospital).open_items():
                    await world.institution(hospital).command(
                        "review", "discard", *item_numbers, "--reason", "Done"
                    )

    with patch.object(runner._Run, "_live", play):
        outcome = runner.run_story(1, [], is_verbose=bool(words))
    print(json.dumps(failures | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
