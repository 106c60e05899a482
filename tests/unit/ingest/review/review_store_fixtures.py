"""Fixtures and sample data that `test_review_store.py` shares with other test modules."""

from dataclasses import replace

from consilium.ingest.matching.journal import IntakeJournal, KnownPerson
from consilium.ingest.review import items, tables
from consilium.ingest.review.items import Detail, Finding
from consilium.ingest.validation.patient_identifiers import says_who

NORA, INES = b"n" * 16, b"i" * 16


def number(value):
    return [{"system": "urn:mrn", "value": value, "type": {"coding": [{"code": "MR"}]}}]


def enrol(database, identity, value):
    numbers = says_who({"identifier": number(value)}).numbers
    IntakeJournal(database).note_known(KnownPerson(identity, numbers[0].key, numbers))


def finding(key=b"1", **changes):
    detail = Detail("OBX[1]-5", "unknown type", "canary-value")
    found = Finding(key, items.UNKNOWN_CONTENT, "lab", "canary-label", items.HL7V2, b"canary-original")
    return replace(found, details=[detail], **changes)


def stored_originals(database):
    with database.read() as transaction:
        return [row.content for row in transaction.execute(tables.ORIGINALS.select())]
