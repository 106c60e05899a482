"""A national number reaches discovery in each form in which a feed sends it."""

from __future__ import annotations

import re

import pytest

from consilium.formats.person_matching.discovery import demographics_of
from consilium.ingest.readers.hl7v2 import patients
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.queue.pipeline_fixtures import database_setting as database_setting, opened as opened
from tests.unit.ingest.readers.cda.documents import document
from tests.unit.ingest.readers.cda.meaning_fixtures import read
from tests.unit.ingest.readers.hl7v2.converting import Converted
from tests.unit.ingest.sources import Sources, hl7

US_SSN, UNSTATED, NHS = ("us-ssn", "536201010"), ("unstated", "536201010"), ("gb-nhs", "9434765919")


def numbers_of(patient):
    return [(number.scheme, number.text) for number in demographics_of(patient).numbers]


@pytest.mark.parametrize(
    ("pid_3", "pid_19", "expected"),
    [
        ("536-20-1010^^^SSA&2.16.840.1.113883.4.1&ISO^SS", "", [US_SSN]),
        ("536201010^^^USSSA^SS", "", [US_SSN]),
        ("536201010^^^SSA", "536-20-1010", [US_SSN]),
        ("536201010^^^SSA^MR", "", []),
        ("536201010^^^^SS", "", [UNSTATED]),
        ("943 476 5919^^^NHS^NH", "", [NHS]),
        ("9434765918^^^NHS^NH", "", []),
        ("9434765919^^^^NH", "", [("unstated", "9434765919")]),
        ("111222333^^^NLMINBIZA^NNNLD", "", [("nl-bsn", "111222333")]),
        ("", "536-20-1010", [UNSTATED]),
        ("536201010^^^KH^AN", "536-20-1010", [UNSTATED]),
        *(
            ("", text, [])
            for text in ("999-99-9999", "XXX-XX-1010", "000-00-1010", "078-05-1120", "1010", '""')
        ),
    ],
)
def test_an_hl7_v2_message_gives_its_number(pid_3, pid_19, expected):
    message = (
        "MSH|^~\\&|EHR|KH|||20260102030405||ADT^A04|1|P|2.5.1\r"
        f"PID|1||4711^^^KH^MR~{pid_3}||Dorvasel^Mirela||19720821|F{'|' * 11}{pid_19}\r"
    )
    assert numbers_of(Converted(message).one("Patient")) == expected


@pytest.mark.parametrize(
    ("identifier", "expected"),
    [
        ({"system": "http://hl7.org/fhir/sid/us-ssn", "value": "536-20-1010"}, [US_SSN]),
        ({"system": "urn:oid:2.16.840.1.113883.2.1.4.1", "value": "9434765919"}, [NHS]),
        ({"system": "urn:oid:1.2.276.0.76.4.8", "value": "A123456780"}, [("de-kvnr", "A123456780")]),
        ({"system": "http://hl7.org/fhir/sid/us-ssn", "value": "536-20-1010", "use": "old"}, []),
        ({"system": "http://hl7.org/fhir/sid/us-ssn"}, []),
        ({"value": "536-20-1010"}, []),
    ],
)
def test_a_fhir_identifier_gives_its_number(identifier, expected):
    assert numbers_of({"identifier": [identifier]}) == expected


def test_a_cda_document_gives_its_number():
    resources, _ = read(document())
    (patient,) = (resource for resource in resources if resource["resourceType"] == "Patient")
    assert numbers_of(patient) == [("us-ssn", "078124711")]


def with_pid_19(message):
    return re.sub(
        r"PID\|[^\r\n]*", lambda pid: pid[0] + "|" * (19 - pid[0].count("|")) + "536-20-1010", message
    )


async def test_pid_19_duplicates_nothing_that_an_earlier_release_stored(opened, monkeypatch):
    registration = with_pid_19(hl7("ADT^A04", 1, "EVN|A04"))
    async with opened() as hospital:
        sources = Sources(hospital)
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(patients, "_national_number", lambda pid, numbers: [])
            await sources.mllp(registration)
            await sources.drain()
        await sources.file(registration)
        assert len(await sources.chart("Patient")) == 1
        await sources.mllp(with_pid_19(hl7("ADT^A08", 2, "EVN|A08")))
        await sources.drain()
        assert [numbers_of(patient) for _, patient in await sources.chart("Patient")] == [[UNSTATED]]
        assert not list(ReviewQueue(sources.database).page())
