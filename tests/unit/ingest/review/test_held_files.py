"""A patient's export names a held study, and has its files only when they are certainly hers."""

import base64

from consilium.ingest.review import held_files, items
from consilium.ingest.review.items import Decision
from consilium.ingest.review.store import ReviewQueue
from tests.unit.ingest.review.review_store_fixtures import INES, NORA, enrol, finding

IMAGE = b"DICM" * 200_000


def exported(database, patient):
    with database.read() as transaction:
        sections = list(held_files.export(transaction, patient))
    content = b"".join(
        base64.b64decode(value["data"]) for section, value in sections if section == "held_files"
    )
    return [value["files"] for section, value in sections if section == "held_studies"], content


def test_only_the_assigned_patient_gets_the_files(database, monkeypatch):
    enrol(database, NORA, "1")
    enrol(database, INES, "2")
    queue = ReviewQueue(database)
    item_number = queue.hold(finding(format=items.DICOM, accounts=[NORA, INES]))
    queue.attach(item_number, "digest", len(IMAGE), [IMAGE])
    assert exported(database, NORA) == exported(database, INES) == ([1], b"")
    queue.decide(item_number, Decision("assign", "reviewer", "The names match.", 1), assigned=NORA)
    assert (exported(database, NORA), exported(database, INES)) == (([1], IMAGE), ([], b""))
    monkeypatch.setattr(held_files, "EXPORTED_BYTES_MAX", len(IMAGE) - 1)
    assert exported(database, NORA) == ([1], b"")
