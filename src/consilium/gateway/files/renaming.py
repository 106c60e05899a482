"""Let the gateway replace the patient in the files of its own studies."""

from __future__ import annotations

from consilium.client.operations.records.contents import Content, copy_of, own_key
from consilium.client.operations.records.moved_images import ImageRenamer
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.search_terms import identifier_term
from consilium.ledger.errors import Refused


def image_renamer(session: Session, journal: IntakeJournal, patient: bytes) -> ImageRenamer:
    """Return a renamer that leaves a file unchanged if only this patient has its number."""

    async def open_copy(content_id: bytes) -> Content:
        if (entry := await session.state(RECORDS, content_id)) is None:
            raise Refused("gateway.not_found", f"this chart has no content {content_id.hex()}")
        key, sources = await own_key(session, content_id, entry)
        return copy_of(key, sources, key.header.fields)

    async def is_own_number(number: str) -> bool:
        return bool(number) and await journal.database.query(
            journal.search, [[identifier_term("", number)]], 2
        ) == [patient]

    return ImageRenamer(patient, open_copy, is_own_number)
