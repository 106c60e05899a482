"""Delete the review queue's copies of single erased records.

An item does not list its records, so this module compares its originals with the import journal's fingerprints. It
cannot cut one record out of a message, so it deletes the whole original. The item stays as a notice, which also keeps
a repeated message from being held again.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterator
from typing import Final

import sqlalchemy as sa
from msgspec.structs import replace

from consilium.database import Database
from consilium.formats.dicom.layout import UID_SYSTEM
from consilium.ingest.matching.fingerprints import Fingerprinter, canonical_content, parse
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue.held_parts import held_changes
from consilium.ingest.review import items
from consilium.ingest.review.erasure import link_hashes_of
from consilium.ingest.review.items import Description, Item, State
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.review.tables import FILES, ITEMS, LINKS, ORIGINALS
from consilium.ingest.validation.sender_addresses import base_in
from consilium.ledger.errors import Refused

NOTICE: Final = (
    "A record from this item was erased, so the item's content was deleted. If the rest is still needed, ask the "
    "sender to send it again without that record."
)
ERASED_TITLE: Final = "An erased record"
_MESSAGE_START: Final = re.compile(rb"(?<=[\r\n\x0b])(?=MSH|BHS|BTS|FTS)")


def erase_copies(database: Database, root: bytes, patient: bytes, is_erased: Callable[[bytes], bool]) -> None:
    """Delete the content of each item that holds one of a patient's erased records. It is idempotent, and blocks.

    `root` is the root secret of the institution's wallet, and `is_erased` takes a record's id.

    Raises:
        Refused: `database.*`.
    """
    queue = ReviewQueue(database)
    query = sa.select(LINKS.c.number).where(LINKS.c.mark.in_(link_hashes_of(database, patient)))
    with database.read() as transaction:
        item_numbers = sorted(set(transaction.execute(query).scalars()))
    if not item_numbers:
        return
    erased_records = _ErasedRecords(queue, root, patient, is_erased)
    for item_number in item_numbers:
        try:
            review_item = queue.get(item_number)
            if review_item.description.format == items.DICOM:
                if erased_records.include_study(review_item):
                    _erase_files(queue, item_number)
            elif erased_records.are_in(review_item):
                _erase_content(queue, item_number)
        except Refused as refusal:  # An unreadable or deleted item must not prevent the erasure.
            if refusal.code not in ("database.damaged", "review.unknown_item"):
                raise


class _ErasedRecords:
    """Recognises one patient's erased records in review items."""

    def __init__(
        self, queue: ReviewQueue, root: bytes, patient: bytes, is_erased: Callable[[bytes], bool]
    ) -> None:
        self._queue = queue
        self._patient = patient
        self._is_erased = is_erased
        self._journal = IntakeJournal(queue.database)
        self._fingerprinter = Fingerprinter(root, patient)
        fingerprints = [
            fingerprint
            for fingerprint in self._journal.recorded(patient)
            if fingerprint.record and is_erased(fingerprint.record)
        ]
        self._source_hashes = {fingerprint.source for fingerprint in fingerprints} - {b""}
        self._content_hashes = {fingerprint.content for fingerprint in fingerprints}
        self._references = {fingerprint.reference for fingerprint in fingerprints} - {""}
        self._study_identifiers = [
            fingerprint.marks for fingerprint in fingerprints if fingerprint.kind == "ImagingStudy"
        ]

    def include_study(self, review_item: Item) -> bool:
        """Return whether an item's images belong to an erased study."""
        study_uid = parse(self._queue.original(review_item.number)).get("study_uid")
        uid_hash = self._fingerprinter.mark("identifier", f"ImagingStudy {UID_SYSTEM}|urn:oid:{study_uid}")
        return any(uid_hash in hashes for hashes in self._study_identifiers)

    def are_in(self, review_item: Item) -> bool:
        """Return whether an item holds an erased record, in any revision of its original."""
        description = review_item.description
        if review_item.kind == items.CORRECTION_REQUEST:
            return self._is_erased(bytes.fromhex(description.context["record"]))
        if description.format == items.NO_ORIGINAL:
            record_id = bytes.fromhex(description.context.get(items.FINAL_RECORD, ""))
            return bool(record_id) and self._is_erased(record_id)
        originals = (
            self._queue.original(review_item.number, revision) for revision in range(description.revision + 1)
        )
        return any(
            self._is_converted(original)
            or self._is_imported(original)
            or self._has_promised_id(description, original)
            or self._has_resource(review_item, original)
            for original in originals
        )

    def _is_converted(self, original: bytes) -> bool:
        """Return whether an erased record came from this message or document, or from a message of this batch."""
        return any(
            self._fingerprinter.original(content) in self._source_hashes
            for content in {original, *_MESSAGE_START.split(original)}
        )

    def _is_imported(self, original: bytes) -> bool:
        """Return whether an import of this file wrote an erased record."""
        return any(
            fingerprint.record and self._is_erased(fingerprint.record)
            for started_import in self._journal.imports(hashlib.sha256(original).digest())
            for fingerprint in self._journal.recorded_in(self._patient, started_import.bundle)
        )

    def _has_promised_id(self, description: Description, original: bytes) -> bool:
        """Return whether the ingestion queue held a change that it later wrote as an erased record."""
        if description.format != items.CHANGES:
            return False
        try:
            changes = held_changes(original, description.context, self._patient)
        except Refused:
            return False
        return any(change.record and self._is_erased(change.record) for change in changes)

    def _has_resource(self, review_item: Item, original: bytes) -> bool:
        """Return whether a FHIR original has an erased resource.

        Two files may use one name for different resources, so a name counts only if the item has reached a chart.
        """
        is_recorded = review_item.state is State.RESOLVED or review_item.kind == items.PARTLY_CONVERTED
        return any(
            (is_recorded and reference in self._references)
            or self._fingerprinter.mark("content", (base_in(reference) or "") + content)
            in self._content_hashes
            for reference, content in _resources_in(original)
        )


def _resources_in(original: bytes) -> Iterator[tuple[str, str]]:
    """Yield the reference and the canonical content of each resource in a FHIR Bundle, or of a single resource."""
    try:
        document = parse(original)
    except ValueError, RecursionError:
        return
    entries = document.get("entry") if document.get("resourceType") == "Bundle" else [{"resource": document}]
    for entry in entries if isinstance(entries, list) else ():
        if isinstance(entry, dict) and isinstance(resource := entry.get("resource"), dict):
            request = entry.get("request")
            url = entry.get("fullUrl") or (request.get("url") if isinstance(request, dict) else None)
            content = canonical_content(resource)
            yield str(url or ""), content
            if "id" in resource:
                yield f"{resource.get('resourceType')}/{resource['id']}", content


def _erase_files(queue: ReviewQueue, item_number: int) -> None:
    """Empty an item's files. Their rows stay, so that the same files are not held again."""
    with queue.database.write() as transaction:
        is_item = ITEMS.c.number == item_number
        owner = transaction.execute(sa.select(ITEMS.c.patient).where(is_item)).scalar()
        files = FILES.update().where(FILES.c.number == item_number)
        transaction.execute(files.values(content=transaction.encrypt(owner, b"")))
        transaction.execute(ITEMS.update().where(is_item).values(size=0))


def _erase_content(queue: ReviewQueue, item_number: int) -> None:
    """Delete an item's originals and everything that quotes them, but keep who decided what and when."""
    with queue.database.write() as transaction:
        review_item = queue.get(item_number)
        description, decisions = review_item.description, review_item.decisions
        if review_item.kind == items.CORRECTION_REQUEST:  # The patient is still owed an answer.
            description = replace(description, label=ERASED_TITLE)
        elif review_item.kind == items.MERGE:  # A reviewer can confirm a merge without its message.
            description = replace(description, format=items.NO_ORIGINAL, revision=0)
        else:
            description = _notice(description)
            decisions = tuple(replace(decision, reason="") for decision in decisions)
        is_item = ITEMS.c.number == item_number
        owner = transaction.execute(sa.select(ITEMS.c.patient).where(is_item)).scalar()
        values = {
            "size": 0,
            "description": transaction.pack(owner, description),
            "decisions": transaction.pack(owner, decisions),
        }
        transaction.execute(ITEMS.update().where(is_item).values(values))
        transaction.execute(ORIGINALS.delete().where(ORIGINALS.c.number == item_number))


def _notice(description: Description) -> Description:
    """Return a description without content. A control ID stays, but a file's name may reveal a diagnosis."""
    return Description(
        description.source,
        description.label if description.format == items.HL7V2 else "",
        items.NO_ORIGINAL,
        "erasure.erased",
        NOTICE,
        accounts=description.accounts,
        identifiers=description.identifiers,
        assigned=description.assigned,
    )
