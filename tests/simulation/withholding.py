"""Withhold records and whole stays on a simulated network, and search for them as another hospital.

Usage: `python -m tests.simulation.withholding [WORD...]`. It prints each scenario's result as JSON.
"""

import base64
import itertools
import json
import re
import sys
import traceback
from contextlib import suppress
from datetime import timedelta
from unittest.mock import patch

from consilium import sdk
from consilium.client.crypto.obligations import facts_of
from consilium.client.operations.charts.record_links import ChartLinks
from consilium.client.operations.consent.withholding_conditions import provisions_for
from consilium.client.operations.network.history import records_of
from consilium.client.wallet.file import save
from consilium.contracts.kernel.conditions import Condition
from consilium.ingest.matching.fingerprints import original_bytes
from consilium.ledger.errors import Refused
from consilium.testkit.simulation import runner
from consilium.testkit.simulation.actions import inputs, people

NORTH, SOUTH = "North", "South"
_names = iter(
    ("Ada", "Berit", "Carmen", "Dilek", "Eshe", "Freya", "Gudrun", "Hana", "Ilse", "Jolanta", "Kaisa", "Lena")
)
_numbers = itertools.count(1)


class Chart:
    """One account at North, whose patient lets South read every category."""

    def __init__(self, world):
        self.world, self.name, self.north = world, next(_names), world.institution(NORTH)

    @classmethod
    async def enrol(cls, world):
        chart = cls(world)
        await people.enrol_patient(world, chart.name, NORTH)
        await world.settle()
        chart.session, chart.account = world.session(chart.name), world.identity(chart.name)
        for hospital in (NORTH, SOUTH):
            await sdk.consent.grant(
                chart.session,
                world.identity(hospital),
                ["TREAT"],
                not_after_ms=sdk.consent.FOREVER,
                compartments=sdk.consent.EVERYTHING,
            )
        await world.settle()
        await inputs.register_number(world, NORTH, chart.name)
        return chart

    def time(self, days_ago):
        return inputs.senders_time(self.world).replace(minute=0, second=0) - timedelta(days=days_ago)

    async def send(self, kind, *segments):
        inputs.next_second(self.world)
        message = inputs.hl7_message(
            self.world, self.world.person(self.name), kind, str(next(_numbers)), segments
        )
        await inputs.send_message(self.north, message)
        await self.world.network.pause(2)
        await self.world.settle()

    async def report(self, number, *values, status="F", visit="", collected):
        await self.send(
            "ORU^R01",
            *([f"PV1|1|I{'|' * 17}{visit}"] if visit else []),
            f"OBR|1||{number}|24326-1^Panel {number}^LN|||{collected:{inputs.HL7_TIME}}{'|' * 18}{status}",
            *(
                f"OBX|{index}|ST|T{index}^Test {index}^L||{value}||||||{status}"
                for index, value in enumerate(values, 1)
            ),
        )

    async def write(self, *resources):
        inputs.next_second(self.world)
        patient = people.patient_resource(self.world, self.name, NORTH, "1980-05-17")
        patient["identifier"][0]["system"] = f"urn:oid:{inputs.ASSIGNING_AUTHORITY}"
        patient["id"] = inputs.stable_id(self.name)
        reference = {"reference": f"Patient/{patient['id']}"}
        subjects = {"Patient": {}, "Binary": {}, "AllergyIntolerance": {"patient": reference}}
        updated = {"meta": {"lastUpdated": inputs.senders_time(self.world).isoformat()}}
        entries = [
            {
                "fullUrl": f"{inputs.SOURCE_SERVER}/{self.name}/{resource['resourceType']}/{resource['id']}",
                "resource": resource
                | updated
                | subjects.get(resource["resourceType"], {"subject": reference}),
            }
            for resource in (patient, *resources)
        ]
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": entries}
        await inputs.import_file(self.world, self.north, self.name, json.dumps(bundle).encode())
        await self.world.settle()

    async def record(self, resource_type, word):
        chart = await sdk.charts.read_chart(self.session, self.world.nodes, "PATRQT", self.account)
        return next(
            record
            for record in chart
            if record.header.fields.resource_type == resource_type and word.encode() in bytes(record.payload)
        )

    async def shared_markers(self):
        """Return the markers that South finds if it requests every record by its ID."""
        await self.world.settle()
        south, texts = self.world.institution(SOUTH).session, []
        record_ids = [line.record for line in await records_of(south.rpc, self.account, with_parts=True)]
        with suppress(Refused):
            async for part in sdk.charts.read_records(south, self.world.nodes, "TREAT", record_ids):
                for record in part.opened:
                    resource = json.loads(bytes(record.payload))
                    texts += [
                        bytes(record.payload),
                        original_bytes(resource),
                        base64.b64decode(resource.get("data", "")),
                    ]
        return {marker.decode() for marker in re.findall(rb"mark-(\w+)", b" ".join(texts))}

    async def apply(self, *plans):
        for plan in plans:
            await sdk.withholding.apply(self.session, plan)
        await self.world.settle()


def letter(name, file_name=None, **fields):
    file_name = file_name or name
    attachment = {"contentType": "text/plain", "url": f"Binary/{file_name}"}
    document = {
        "id": name,
        "status": "current",
        "description": f"mark-{name}",
        "content": [{"attachment": attachment}],
    }
    text = base64.b64encode(f"The wound has healed well. mark-{file_name}file".encode()).decode()
    return (
        {"resourceType": "DocumentReference", **document, **fields},
        {"resourceType": "Binary", "id": file_name, "contentType": "text/plain", "data": text},
    )


def fact(resource_type, name, **fields):
    concept = "medicationCodeableConcept" if resource_type.startswith("Medication") else "code"
    return {"resourceType": resource_type, "id": name, concept: {"text": f"mark-{name}"}, **fields}


async def a_result_takes_its_message_and_leaves_the_other_results(world):
    chart = await Chart.enrol(world)
    await chart.report("F1", "mark-chosen", "mark-other", collected=chart.time(1))
    result = await chart.record("Observation", "mark-chosen")
    consent, _ = await sdk.consent.withhold(chart.session, result.record, result.header.fields)
    assert await chart.shared_markers() == {"other"}
    await sdk.consent.revoke(chart.session, consent)
    assert await chart.shared_markers() == {"chosen", "other"}


async def a_program_learns_that_some_parts_could_not_be_checked(world):
    chart = await Chart.enrol(world)
    await chart.write(*letter("letter"))
    document, file = [await chart.record(name, "letter") for name in ("DocumentReference", "Binary")]
    add = ChartLinks.add

    def lose_file(links, record_id, *arguments):
        return None if record_id == file.record else add(links, record_id, *arguments)

    with patch.object(ChartLinks, "add", lose_file):
        try:
            await sdk.consent.withhold(chart.session, document.record, document.header.fields)
        except Refused as refusal:
            code = refusal.code
        else:
            code = None
    assert code == "consent.parts_unread"
    assert await chart.shared_markers() == set()


async def parts_that_arrive_later_are_withheld_too(world):
    chart = await Chart.enrol(world)
    collected = chart.time(1)
    await chart.report("F1", "mark-first", collected=collected)
    await chart.write(*letter("letter"), *letter("note"))
    records = [
        await chart.record("DiagnosticReport", "F1"),
        await chart.record("DocumentReference", "mark-letter"),
    ]
    await chart.apply(
        await sdk.withholding.plan_records(chart.session, [record.record for record in records])
    )
    await chart.report("F1", "mark-corrected", "mark-added", status="C", collected=collected)
    await chart.report("F2", "mark-unrelated", collected=collected)
    await chart.write(*letter("letter", "second"))
    assert await chart.shared_markers() == {"unrelated", "note", "notefile"}
    await chart.apply(
        await sdk.withholding.plan_sharing(chart.session, [record.record for record in records])
    )
    assert await chart.shared_markers() >= {"corrected", "added", "letter", "secondfile"}


async def a_correction_by_another_way_stays_withheld(world):
    chart, staff = await Chart.enrol(world), world.http("North-writer")
    await chart.report("F1", "mark-first", collected=chart.time(1))
    first = await chart.record("Observation", "mark-first")
    await chart.apply(await sdk.withholding.plan_records(chart.session, [first.record]))
    headers = {"Content-Type": "application/merge-patch+json"}
    (await staff.get(f"/fhir/Observation?patient={chart.account.hex()}")).accepted()
    change = {"valueString": "mark-corrected"}
    (await staff.request("PATCH", f"/fhir/Observation/{first.record.hex()}", change, headers)).accepted()
    await world.network.pause(4)
    assert await chart.shared_markers() == set()
    corrected = await chart.record("Observation", "mark-corrected")
    assert corrected.record in (await sdk.withholding.plan_missing_parts(chart.session)).kept
    await chart.apply(await sdk.withholding.plan_sharing(chart.session, [corrected.record]))
    assert await chart.shared_markers() == {"first", "corrected"}


async def a_denial_from_an_earlier_release_gets_its_parts(world):
    chart = await Chart.enrol(world)
    with patch("consilium.ingest.payloads.with_part_tags", lambda header, resource: header):
        await chart.write(*letter("old"), *letter("kept"))
        await chart.write(*letter("single"), fact("DiagnosticReport", "report", status="final"))
    await chart.write(*letter("new"), letter("alone")[1])
    for name in ("old", "single", "new"):
        header, author = (
            (await chart.record("DocumentReference", f"mark-{name}")).header.fields,
            chart.north.identity,
        )
        condition = Condition(0, instances=list(facts_of(author, header).instances), institutions=[author])
        await sdk.consent.grant_provisions(chart.session, provisions_for(1), conditions=[condition])
    assert await chart.shared_markers() == {"oldfile", "kept", "keptfile", "report", "alonefile"}
    await chart.apply(await sdk.withholding.plan_missing_parts(chart.session))
    assert await chart.shared_markers() == {"kept", "keptfile", "report", "alonefile"}


async def an_original_goes_without_being_named_whichever_release_stored_it(world):
    chart = await Chart.enrol(world)

    async def import_report(name):
        segments = [
            f"OBR|1||{name}|24326-1^Panel^LN|||{chart.time(1):{inputs.HL7_TIME}}{'|' * 18}F",
            f"OBX|1|ST|T1^Test 1^L||mark-{name}||||||F",
            f"OBX|2|ST|T2^Test 2^L||mark-beside{name}||||||F",
        ]
        inputs.next_second(world)
        message = inputs.hl7_message(world, world.person(chart.name), "ORU^R01", name, segments)
        await inputs.import_file(world, chart.north, chart.name, message)
        await world.settle()

    with patch("consilium.ingest.payloads.with_part_tags", lambda header, resource: header):
        await import_report("old")
        await chart.report("F1", "mark-fed", "mark-besidefed", collected=chart.time(2))
    await import_report("new")
    for name in ("old", "new", "fed"):
        result = await chart.record("Observation", f"mark-{name}")
        facts = facts_of(chart.north.identity, result.header.fields)
        condition = Condition(0, instances=list(facts.instances), institutions=[facts.institution])
        await sdk.consent.grant_provisions(chart.session, provisions_for(1), conditions=[condition])
        plan = await sdk.withholding.plan_records(chart.session, [result.record])
        assert (len(plan.withheld), plan.unread) == (2, set())
    assert await chart.shared_markers() == {"besideold", "besidenew", "besidefed"}
    await chart.apply(await sdk.withholding.plan_missing_parts(chart.session))
    assert not (await sdk.withholding.plan_missing_parts(chart.session)).withheld


async def forty_separate_choices_can_each_be_undone(world):
    chart, names = await Chart.enrol(world), [f"n{number:02}" for number in range(40)]
    await chart.write(*(fact("Observation", name, status="final") for name in (*names, "other")))
    opened = await sdk.charts.read_chart(chart.session, world.nodes, "PATRQT", chart.account)
    records = [
        record for name in names for record in opened if f"mark-{name}".encode() in bytes(record.payload)
    ]
    for record in records:
        await sdk.consent.withhold(chart.session, record.record, record.header.fields)
    assert await chart.shared_markers() == {"other"}
    await chart.apply(
        await sdk.withholding.plan_sharing(chart.session, [records[2].record, records[-1].record])
    )
    assert (found := await chart.shared_markers()) == {"other", "n02", "n39"}, found


async def a_shared_file_stays_withheld_until_both_letters_are_shared(world):
    chart = await Chart.enrol(world)
    await chart.write(*letter("one", "common"), letter("two", "common")[0])
    one, two = [(await chart.record("DocumentReference", f"mark-{name}")).record for name in ("one", "two")]
    plan = await sdk.withholding.plan_records(chart.session, [one])
    assert plan.sharers == {two}
    await chart.apply(plan, await sdk.withholding.plan_records(chart.session, [two]))
    await chart.apply(plan := await sdk.withholding.plan_sharing(chart.session, [one]))
    assert (await chart.shared_markers(), len(plan.kept)) == ({"one"}, 1)
    await chart.apply(await sdk.withholding.plan_sharing(chart.session, [two]))
    assert await chart.shared_markers() == {"one", "two", "commonfile"}


async def a_stay_is_withheld_in_both_accounts_and_shared_again(world):
    chart, duplicate = await Chart.enrol(world), await Chart.enrol(world)
    admitted, during, before = (chart.time(days).isoformat() for days in (9, 7, 30))
    stay = {
        "resourceType": "Encounter",
        "id": "stay",
        "status": "finished",
        "class": {"code": "IMP"},
        "identifier": [{"system": "urn:oid:2.999.4", "value": "V1"}],
        "type": [{"text": "mark-stay"}],
        "period": {"start": admitted, "end": chart.time(3).isoformat()},
    }
    link, order = {"encounter": {"reference": "Encounter/stay"}}, {"intent": "order", "authoredOn": during}
    context = {"context": {"encounter": [link["encounter"]]}}
    letter_names = [f"letter{number}" for number in range(20)]
    await chart.write(
        stay,
        *(resource for name in letter_names for resource in letter(name, **context)),
        fact("Observation", "timed", status="final", effectiveDateTime=during),
        fact("Observation", "earlier", status="final", effectiveDateTime=before),
        fact("AllergyIntolerance", "allergy", clinicalStatus=ACTIVE_ALLERGY, **link),
        fact("MedicationRequest", "current", status="active", **order, **link),
        fact("MedicationRequest", "ended", status="completed", **order, **link),
    )
    await duplicate.write(
        fact("Observation", "copy", status="final", effectiveDateTime=during),
        fact("Observation", "older", status="final", effectiveDateTime=before),
    )
    everything = await chart.shared_markers()
    assert everything >= {"stay", "timed", "ended", "letter19file"}
    encounter = (await chart.record("Encounter", "mark-stay")).record
    plans = await sdk.withholding.plan_stay(chart.session, encounter, duplicate.session)
    await chart.apply(plans[0])
    await duplicate.apply(plans[1])
    await chart.write(*letter("late", **context))
    assert await chart.shared_markers() == {"earlier", "allergy", "current"}
    assert await duplicate.shared_markers() == {"older"}
    plans = await sdk.withholding.plan_sharing_stay(chart.session, encounter, duplicate.session)
    await chart.apply(plans[0])
    await duplicate.apply(plans[1])
    assert await chart.shared_markers() == everything | {"late", "latefile"}
    assert await duplicate.shared_markers() == {"older", "copy"}
    await chart.apply(*await sdk.withholding.plan_stay(chart.session, encounter, keep_essentials=False))
    assert await chart.shared_markers() == {"earlier"}


async def the_command_withholds_a_stay_from_a_feed(world):
    chart = await Chart.enrol(world)
    await chart.report("F0", "mark-earlier", collected=chart.time(30))
    visit = f"PV1|1|I|mark-ward{'|' * 16}V7{'|' * 25}{chart.time(2):{inputs.HL7_TIME}}"
    await chart.send("ADT^A01", visit, "AL1|1|DA|^mark-allergy|SV|Anaphylaxis", "DG1|1||^mark-diagnosis|||A")
    await chart.report("F1", "mark-during", visit="V7", collected=chart.time(1))
    wallet_file, passphrase_file = chart.north.folder / "patient.wallet", chart.north.folder / "passphrase"
    passphrase_file.write_text(passphrase := "four lanterns over a quiet harbour")
    passphrase_file.chmod(0o600)
    save(world.wallets[chart.name], wallet_file, passphrase)
    options = "--stay", (await chart.record("Encounter", "V7")).record.hex(), "--wallet", str(wallet_file)
    options += "--passphrase-file", str(passphrase_file)
    everything = await chart.shared_markers()
    preview = await chart.north.command("withholding", "add", "--dry-run", *options)
    assert (await chart.shared_markers(), len(preview["accounts"][0]["kept"])) == (everything, 1)
    await chart.north.command("withholding", "add", *options)
    await chart.report("F2", "mark-late", visit="V7", collected=chart.time(0))
    assert (found := await chart.shared_markers()) == {"earlier", "allergy"}, found
    await chart.north.command("withholding", "remove", *options)
    assert await chart.shared_markers() == everything | {"late"}


ACTIVE_ALLERGY = {
    "coding": [
        {"system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical", "code": "active"}
    ]
}
SCENARIOS = (
    a_result_takes_its_message_and_leaves_the_other_results,
    a_program_learns_that_some_parts_could_not_be_checked,
    parts_that_arrive_later_are_withheld_too,
    a_correction_by_another_way_stays_withheld,
    a_denial_from_an_earlier_release_gets_its_parts,
    an_original_goes_without_being_named_whichever_release_stored_it,
    forty_separate_choices_can_each_be_undone,
    a_shared_file_stays_withheld_until_both_letters_are_shared,
    a_stay_is_withheld_in_both_accounts_and_shared_again,
    the_command_withholds_a_stay_from_a_feed,
)


def main(*words):
    failures = {}

    async def play(_run, world, _story):
        await people.hire(world, "North-writer", NORTH, "clinician")
        for scenario in SCENARIOS:
            if not words or any(word in scenario.__name__ for word in words):
                try:
                    failures[scenario.__name__] = await scenario(world)
                except AssertionError, Refused:
                    failures[scenario.__name__] = traceback.format_exc(limit=-3)

    with patch.object(runner._Run, "_live", play):
        outcome = runner.run_story(1, [])
    print(json.dumps(failures | {"errors": outcome.detail or None}))


if __name__ == "__main__":
    main(*sys.argv[1:])
