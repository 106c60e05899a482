"""Records that an earlier release converted are corrected or recognised, and never doubled."""

from __future__ import annotations

import json

import pytest

from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.readers.hl7v2.reader import MEDIA_TYPE
from consilium.ingest.readers.original import original_document
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import NORA, Sources, allergies, observation, report

pytestmark = [pytest.mark.integration, pytest.mark.extended]

POTASSIUM, SODIUM = "2823-3", "2951-2"
AUTHORITY, NUMBER = NORA["identifier"][0]["system"], NORA["identifier"][0]["value"]


def allergy(name, subject, code=None):
    concept = {"coding": [{"code": code}]} if code else {"text": "code=None"}
    return {
        "resourceType": "AllergyIntolerance",
        "id": name,
        "clinicalStatus": {
            "coding": [
                {
                    "system": "http://terminology.hl7.org/CodeSystem/allergyintolerance-clinical",
                    "code": "active",
                }
            ]
        },
        "code": concept,
        "patient": {"reference": f"Patient/{subject}"},
    }


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        found = Sources(hospital)
        await found.connector(NORA)
        await found.drain()
        yield found


async def convert_as_before(sources, message, *resources):
    """Record resources with their original, and leave no trace in the journal."""
    names = [f"{one['resourceType']}/{one['id']}" for one in resources]
    original = json.loads(original_document(message.encode(), MEDIA_TYPE, "", "Patient/p100", names).raw)
    entries = [{"resource": one} for one in (NORA, *resources, original)]
    await sources.sdk(
        json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode(), again=True
    )


@pytest.mark.parametrize("route", ["file", "mllp"])
async def test_reconverting_a_source_message_replaces_the_records_of_its_earlier_conversion(sources, route):
    results, listed = report(8, "F", {POTASSIUM: 1, SODIUM: 2}), allergies(8, "PHARMACY", "7980")
    panel = observation("panel", 99, code="51990-0")
    await convert_as_before(sources, results, observation("k", 10, code=POTASSIUM), panel)
    await convert_as_before(sources, listed, allergy("uncoded", "p100"))
    for _ in range(2):
        await getattr(sources, route)(results)
        await getattr(sources, route)(listed)
        assert (await sources.values(), await sources.codes("AllergyIntolerance")) == ([1, 2], ["7980"])
        assert len(await sources.chart("DocumentReference")) == 2


async def test_reimport_withdraws_an_outdated_result_that_an_earlier_release_left_in_the_chart(sources):
    first, correction = report(8, "F", {POTASSIUM: 1}), report(9, "C", {POTASSIUM: 2})
    await convert_as_before(sources, first, observation("first", 1, code=POTASSIUM))
    await convert_as_before(sources, correction, observation("second", 2, code=POTASSIUM))
    await sources.file(first + correction)
    assert await sources.values() == [2]


@pytest.mark.parametrize("route", ["file", "mllp"])
async def test_a_non_ascii_assigning_authority_keeps_its_earlier_accounts(sources, route):
    async def send(authority, value, name="Gale^Nora||19810412|F"):
        text = report(8, "F", {POTASSIUM: value}, order=f"F{value}").replace("&1.2.3.4&ISO", authority)
        await getattr(sources, route)(text.replace("Gale^Nora||19810412|F", name))
        await sources.drain()

    def known_as(system):
        return NORA | {"identifier": [NORA["identifier"][0] | {"system": system}]}

    await send("--", 1)  # Release ef180154 spelled both of the following names like this.
    await send("東京", 2)
    await send("大阪", 3, "Sato^Ken||19600211|M")
    assert await sources.values(known_as("urn:hl7v2:--")) == [1, 2]
    assert await sources.values(known_as("urn:hl7v2:%E5%A4%A7%E9%98%AA")) == [3]


async def test_a_message_updates_a_record_with_an_earlier_releases_id(sources):
    names = RecordIds(sources.session.wallet.root)
    patient = names.name("Patient", AUTHORITY, NUMBER)
    topic = ("order 3", "F1", "", "51990-0", "", "20260310")
    result = names.name("Observation", patient, "ELM", *topic, "", POTASSIUM, "").partition("/")[2]
    listed = names.name("AllergyIntolerance", patient, "ELM", "allergies", "", "7980").partition("/")[2]
    old = observation(result, 10, 28, code=POTASSIUM, effectiveDateTime="2026-03-10T06:00:00Z")
    await convert_as_before(sources, "an earlier message", old, allergy(listed, "p100", "7980"))
    await sources.mllp(report(7, "P", {POTASSIUM: 9}), report(12, "F", {POTASSIUM: 2}, taken="1100"))
    assert await sources.values() == [2, 10]
    await sources.mllp(report(9, "C", {POTASSIUM: 1}), allergies(9, "PHARMACY", "7980"))
    assert (await sources.values(), await sources.codes("AllergyIntolerance")) == ([1, 2], ["7980"])
