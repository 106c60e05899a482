"""The erasure of single records or of a category deletes their copies in the review queue."""

import hashlib
import json

import pytest
from msgspec.structs import replace

from consilium.contracts.erasure.erasure_types import Erased
from consilium.contracts.records import records
from consilium.ingest import review_erasure
from consilium.ingest.matching.fingerprints import Fingerprinter, RecordFingerprint, canonical_content
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.contents import Item, Share
from consilium.ingest.queue.held_parts import KEY_ERASED, HeldParts
from consilium.ingest.review import items
from consilium.ingest.review.bundles import encode_changes
from consilium.ingest.review.items import Decision, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.app import erasures
from tests.unit.ingest.review.review_store_fixtures import NORA, enrol, finding, number, stored_originals
from tests.unit.node.custody.replication_fixtures import COMPARTMENT, ERASURE, PATIENT, Chain

ROOT, ERASED, KEPT = b"r" * 32, b"e" * 16, b"k" * 16
MESSAGE, OTHER_MESSAGE = b"MSH|1\rOBX|canary\r", b"MSH|2\rOBX|other\r"
RESOURCE = {"resourceType": "Observation", "id": "1", "valueString": "canary"}
HASHES = Fingerprinter(ROOT, NORA)


@pytest.fixture
def queue(database):
    enrol(database, NORA, "1")
    content_hash = HASHES.mark("content", canonical_content(RESOURCE))
    erased = RecordFingerprint(ERASED, b"1", content_hash, b"", 0, b"", "Observation", "Observation/1")
    kept = RecordFingerprint(KEPT, b"2", b"2", b"", 0, b"", source=HASHES.original(OTHER_MESSAGE))
    fingerprints = [erased._replace(source=HASHES.original(MESSAGE)), kept]
    IntakeJournal(database).note_recorded(NORA, b"", fingerprints, {})
    return ReviewQueue(database)


def hold(queue, original, **changes):
    return queue.hold(finding(original, original=original, identifiers=[number("1")], **changes))


def erase(queue, record_id=ERASED):
    for _ in range(2):
        review_erasure.erase_copies(queue.database, ROOT, NORA, record_id.__eq__)


@pytest.mark.parametrize(
    ("original_format", "original"),
    [
        (items.HL7V2, MESSAGE),
        (items.FILE, (b"FHS|\r" + OTHER_MESSAGE + MESSAGE + b"FTS|1\r").replace(b"\r", b"\r\n")),
        (items.FILE, json.dumps(RESOURCE).encode()),
        (items.CHANGES, encode_changes([("", json.dumps(RESOURCE).encode())])),
    ],
    ids=["message", "batch", "resource", "changes"],
)
def test_only_the_item_with_the_erased_record_becomes_a_notice(queue, original_format, original):
    item_number, other_number = hold(queue, original, format=original_format), hold(queue, OTHER_MESSAGE)
    erase(queue)
    notice = queue.get(item_number)
    assert (notice.state, notice.size, notice.description.format) == (State.OPEN, 0, items.NO_ORIGINAL)
    assert (notice.description.message, notice.description.details) == (review_erasure.NOTICE, ())
    assert queue.original(other_number) == OTHER_MESSAGE
    assert hold(queue, original, format=original_format) == item_number
    assert len(stored_originals(queue.database)) == 1


def test_every_revision_and_reason_goes_if_an_edited_copy_was_recorded(queue):
    item_number = hold(queue, b"MSH|1\rOBX|cannary\r", kind=items.IDENTITY_CONFLICT)
    queue.decide(item_number, Decision("edit", "ann", "canary", 1), edited=MESSAGE, state=State.RESOLVED)
    erase(queue)
    assert stored_originals(queue.database) == []
    assert queue.get(item_number).decisions == (Decision("edit", "ann", "", 1),)


def test_a_reused_name_counts_only_after_the_item_was_recorded(queue):
    original = encode_changes([("Observation/1", json.dumps(RESOURCE | {"valueString": "new"}).encode())])
    item_number = hold(queue, original, format=items.CHANGES)
    erase(queue)
    assert queue.original(item_number) == original
    queue.decide(item_number, Decision("replay", "ann", "", 1), state=State.RESOLVED)
    erase(queue)
    assert queue.original(item_number) == b""


def test_a_file_goes_with_a_record_that_its_import_wrote(queue):
    item_number, journal = hold(queue, b"a,table", format=items.FILE), IntakeJournal(queue.database)
    journal.begin(hashlib.sha256(b"a,table").digest(), NORA, b"b" * 16)
    journal.note_recorded(NORA, b"b" * 16, [RecordFingerprint(b"f" * 16, b"3", b"3", b"", 0, b"")], {})
    erase(queue)
    assert queue.original(item_number) == b"a,table"
    erase(queue, b"f" * 16)
    assert queue.original(item_number) == b""


def test_a_held_write_is_found_by_its_promised_id_and_is_not_retried(queue):
    held_parts, part = HeldParts(queue), Share("ehr", b"", None, [Item(ERASED, "Condition", b"{}")])
    held_parts.hold(NORA, part, Refused(KEY_ERASED))
    erase(queue)
    held_parts.hold(NORA, part, Refused(KEY_ERASED))
    assert (stored_originals(queue.database), list(held_parts.batches_to_retry())) == ([], [])


def test_a_merge_and_a_correction_request_can_still_be_decided(queue):
    merge_number = hold(queue, MESSAGE, kind=items.MERGE, context={"assertion": "one"})
    request_number = hold(queue, b"", kind=items.CORRECTION_REQUEST, context={"record": ERASED.hex()})
    erase(queue)
    assert stored_originals(queue.database) == []
    assert queue.get(merge_number).description.context == {"assertion": "one"}
    request = queue.get(request_number).description
    assert (request.label, request.context) == (review_erasure.ERASED_TITLE, {"record": ERASED.hex()})


def test_the_erasure_of_a_category_deletes_only_the_items_with_its_records(database):
    chain, hashes, other_compartment = Chain(), Fingerprinter(database.wallet.root, PATIENT), b"o" * 16
    erased_id, kept_id = (record_number.to_bytes(16, "big") for record_number in (1, 2))
    chain.anchor(1, b"envelope")
    kept_record = replace(records.RECORDS.get(chain.state, erased_id), compartment=other_compartment)
    compartment = records.COMPARTMENTS.get(chain.state, COMPARTMENT)
    chain._values[records.RECORDS.key(kept_id)] = codec.encode(kept_record)
    chain._values[records.COMPARTMENTS.key(other_compartment)] = codec.encode(compartment)
    enrol(database, PATIENT, "1")
    fingerprints = [
        RecordFingerprint(record_id, record_id, record_id, b"", 0, b"", source=hashes.original(message))
        for record_id, message in ((erased_id, MESSAGE), (kept_id, OTHER_MESSAGE))
    ]
    IntakeJournal(database).note_recorded(PATIENT, b"", fingerprints, {})
    queue = ReviewQueue(database)
    item_number, other_number = hold(queue, MESSAGE), hold(queue, OTHER_MESSAGE)
    erasures.erase_copies(database, chain, PATIENT)
    assert queue.original(item_number) == MESSAGE

    chain.erase(Erased(ERASURE, PATIENT, None, [], COMPARTMENT, 0))
    erasures.erase_copies(database, chain, PATIENT)
    assert queue.get(item_number).description.message == review_erasure.NOTICE
    assert (queue.original(item_number), queue.original(other_number)) == (b"", OTHER_MESSAGE)
    assert len(stored_originals(database)) == 1


def test_a_retry_that_fails_after_the_erasure_keeps_the_notice(queue):
    held_parts, part = HeldParts(queue), Share("ehr", b"", None, [Item(ERASED, "Condition", b"{}")])
    held_parts.hold(NORA, part, Refused(KEY_ERASED))
    erase(queue)
    held_parts.hold(NORA, part, Refused(KEY_ERASED))
    (notice,) = queue.page(State.OPEN)
    assert (notice.description.message, notice.description.context) == (review_erasure.NOTICE, {})
