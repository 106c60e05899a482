"""An HL7 v2 message's next of kin (NK1) becomes the Patient's contact, in a file as over MLLP."""

from __future__ import annotations

import pytest

from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.sources import Sources, hl7, report

pytestmark = [
    pytest.mark.integration,
    pytest.mark.parametrize("route", ["file", "mllp"]),
    pytest.mark.extended,
]

HUSBAND = (
    "NK1|1|Gale^Tom|SPO^Spouse^HL70063|4 Elm Road^^Leeds|555-0101|555-0102|C^Emergency Contact^HL70131|20100501"
    "|||||||M"
)
PROTECTED_SISTER = f"NK1|2|Voss^Ida|SIS^Sister^HL70063||555-0103{'|' * 18}Y"
CARE_HOME = f"NK1|3{'|' * 12}Harbour Recovery House"


@pytest.fixture
async def sources(opened):
    async with opened() as hospital:
        yield Sources(hospital)


async def contacts_after(sources, route, *messages):
    for message in messages:
        await getattr(sources, route)(message)
        await sources.drain()
    ((_, patient),) = await sources.chart("Patient")
    assert ReviewQueue(sources.database).page() == []
    return patient.get("contact", [])


async def test_a_contact_has_its_fields_and_protected_contacts_and_organisations_are_omitted(sources, route):
    (contact,) = await contacts_after(sources, route, hl7("ADT^A04", 8, HUSBAND, PROTECTED_SISTER, CARE_HOME))
    codes = [
        (coding["system"], coding["code"])
        for role in contact.pop("relationship")
        for coding in role["coding"]
    ]
    assert codes == [
        ("http://terminology.hl7.org/CodeSystem/v2-0063", "SPO"),
        ("http://terminology.hl7.org/CodeSystem/v2-0131", "C"),
    ]
    assert contact == {
        "name": {"family": "Gale", "given": ["Tom"]},
        "telecom": [
            {"system": "phone", "value": "555-0101", "use": "home"},
            {"system": "phone", "value": "555-0102", "use": "work"},
        ],
        "address": {"line": ["4 Elm Road"], "city": "Leeds"},
        "gender": "male",
        "period": {"start": "2010-05-01"},
    }


async def test_a_contact_has_a_telephone_number_that_is_sent_in_parts(sources, route):
    segment = "NK1|1|Gale^Tom|||^PRN^PH^^^617^5550101|^WPN^PH^^1^617^5550102^44~^NET^Internet^tom@example.org"
    (contact,) = await contacts_after(sources, route, hl7("ADT^A04", 8, segment))
    assert [phone["value"] for phone in contact["telecom"]] == ["617 5550101", "+1 617 5550102 ext. 44"]


async def test_a_patient_has_the_telephone_numbers_that_are_sent_in_parts(sources, route):
    phones = "^PRN^PH^^1^617^5550101^44~^PRN^CP^^^^^^^^^6175550102|^WPN^FX^^^617^5550103"
    message = hl7("ADT^A04", 8).replace("|19810412|F", f"|19810412|F|||||{phones}")
    await contacts_after(sources, route, message)
    ((_, patient),) = await sources.chart("Patient")
    assert patient["telecom"] == [
        {"system": "phone", "value": "+1 617 5550101 ext. 44", "use": "home"},
        {"system": "phone", "value": "6175550102", "use": "home"},
        {"system": "fax", "value": "617 5550103", "use": "work"},
    ]


async def test_a_message_without_a_next_of_kin_keeps_the_contact(sources, route):
    contacts = await contacts_after(sources, route, hl7("ADT^A04", 8, HUSBAND))
    later_messages = hl7("ADT^A08", 9), hl7("ADT^A08", 10, "NK1|1"), report(11, "F", {"2823-3": 4.1})
    assert await contacts_after(sources, route, *later_messages) == contacts != []


@pytest.mark.parametrize(
    ("segment", "names"), [("NK1|1|Voss^Ida", ["Voss"]), ('NK1|1|""', []), (f"{HUSBAND}{'|' * 8}Y", [])]
)
async def test_a_later_message_replaces_deletes_or_protects_the_contact(sources, route, segment, names):
    contacts = await contacts_after(sources, route, hl7("ADT^A04", 8, HUSBAND), hl7("ADT^A08", 9, segment))
    assert [contact["name"]["family"] for contact in contacts] == names


async def test_repeating_a_message_that_was_stored_without_its_contact_adds_no_duplicate(
    sources, route, monkeypatch
):
    message = hl7("ADT^A04", 8, HUSBAND, "AL1|1|DA|7980^Penicillin G^RXNORM|SV|Anaphylaxis")
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(patients, "_contact", lambda nk1: None)
        assert await contacts_after(sources, route, message) == []
    await contacts_after(sources, route, message, message.replace("|P|2.5.1", "-again|P|2.5.1"))
    assert len(await sources.chart("AllergyIntolerance")) == 1
    assert len(await contacts_after(sources, route, hl7("ADT^A08", 9, HUSBAND))) == 1
