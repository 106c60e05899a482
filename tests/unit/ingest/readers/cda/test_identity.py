"""One fact becomes one resource, which has the same id in every export."""

from __future__ import annotations

import re
from zoneinfo import ZoneInfo

import pytest

from tests.unit.ingest.readers.cda.documents import (
    HOSPITAL,
    ROOT,
    allergy,
    document,
    medicine,
    problem,
    result,
    section,
    vaccine,
    visit,
)
from tests.unit.ingest.readers.cda.meaning_fixtures import read

VISIT_ID = f'<id root="{HOSPITAL}.9" extension="6"/>'


def ids(entry, code, zone=None):
    text = document([section("2.0", code, "Title", re.sub(r"<id [^>]*/>", "", entry))]).replace("+0100", "")
    resources, _ = read(text, zone)
    return [one["id"] for one in resources[1:-2]]


@pytest.mark.parametrize(
    ("entry", "code"),
    [
        (problem(1, "38341003", "Hypertension"), "11450-4"),
        (allergy(2), "48765-2"),
        (medicine(3), "10160-0"),
        (medicine(3).replace('moodCode="EVN"', 'moodCode="INT"'), "10160-0"),
        (vaccine(4), "11369-6"),
        (result(5), "30954-2"),
        (visit(6), "46240-8"),
    ],
    ids=["problem", "allergy", "medication", "order", "vaccine", "result", "visit"],
)
def test_an_entry_without_identifiers_keeps_its_id_if_its_status_or_time_zone_changes(entry, code):
    ended = re.sub(r'<statusCode code="\w+"/>', '<statusCode code="aborted"/>', entry)
    ended = re.sub(r'(<low value="\d+"/>)</', r'\1<high value="20230101"/></', ended)
    assert ids(entry, code)
    assert ids(ended, code) == ids(entry, code) == ids(entry, code, ZoneInfo("Asia/Tokyo"))


@pytest.mark.parametrize(
    ("entry", "code", "old", "new"),
    [
        (problem(1, "233604007", "Pneumonia"), "11450-4", "20190412", "20210101"),
        (allergy(2), "48765-2", "7980", "2670"),
        (medicine(3), "10160-0", 'doseQuantity value="1"', 'doseQuantity value="2"'),
        (result(5), "30954-2", "13.20", "9.10"),
        (result(5), "30954-2", "083000", "093000"),
    ],
    ids=["episode", "substance", "dose", "value", "time"],
)
def test_different_entries_without_ids_become_separate_resources(entry, code, old, new):
    assert set(ids(entry, code)).isdisjoint(ids(entry.replace(old, new), code))


def encounters(entry=None, identifier=VISIT_ID, start="202201050830+0100"):
    header = f"""<componentOf><encompassingEncounter>{identifier}<code code="AMB" codeSystem="{ROOT}.5.4"/>
        <effectiveTime><low value="{start}"/><high value="202201071000+0100"/></effectiveTime>
        <location><healthCareFacility><location><name>Ward 3</name></location></healthCareFacility></location>
        </encompassingEncounter></componentOf><component><structuredBody>"""
    text = document([section("2.22.1", "46240-8", "Encounters", entry or visit(6))])
    resources, _ = read(text.replace("<component><structuredBody>", header))
    return [one for one in resources if one["resourceType"] == "Encounter"], resources[-2]


@pytest.mark.parametrize("identifier", [VISIT_ID, '<id nullFlavor="NI"/>'])
def test_the_headers_encounter_and_its_entry_are_one_resource(identifier):
    (found,), composition = encounters(identifier=identifier)
    assert composition["encounter"] == {"reference": f"urn:uuid:{found['id']}"}
    assert [one["coding"][0]["code"] for one in found["type"]] == ["99213", "AMB"]
    assert (found["status"], found["class"]["code"], len(found["identifier"])) == ("finished", "AMB", 1)
    assert found["period"] == {"start": "2022-01-05T08:30:00+01:00", "end": "2022-01-07T10:00:00+01:00"}
    assert found["location"] == [{"location": {"display": "Ward 3"}}]
    alone, _ = read(document([section("2.22.1", "46240-8", "Encounters", visit(6))]))
    assert found["id"] == alone[1]["id"]


def test_an_encounter_entrys_time_overrides_the_document_headers_time():
    (found,), _ = encounters(start="202201050700+0100")
    assert found["period"] == {"start": "2022-01-05T08:30:00+01:00"}


@pytest.mark.parametrize("changed", [{"entry": visit(7)}, {"start": "202201040830+0100"}], ids=["id", "day"])
def test_an_encounter_that_differs_from_the_header_is_a_separate_resource(changed):
    assert len(encounters(**changed)[0]) == 2
