"""Let the gateway replace the patient in the files of its own studies."""

from __future__ import annotations

from functools import cache, partial
from typing import Final

from consilium.client.operations.records.contents import Content, copy_of, own_key
from consilium.client.operations.records.moved_images import ImageRenamer
from consilium.client.session import Session
from consilium.contracts.records.records import RECORDS
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.search_terms import identifier_term
from consilium.ledger.errors import Refused

ACCOUNTS_MAX: Final = 50
"""Several accounts can have the same number, in different systems or as duplicates."""


def image_renamer(session: Session, journal: IntakeJournal, patient: bytes) -> ImageRenamer:
    """Return a renamer that leaves a file unchanged if it has this patient's number, and no other birth date."""

    async def open_copy(content_id: bytes) -> Content:
        if (entry := await session.state(RECORDS, content_id)) is None:
            raise Refused("gateway.not_found", f"this chart has no content {content_id.hex()}")
        key, sources = await own_key(session, content_id, entry)
        return copy_of(key, sources, key.header.fields)

    @cache
    def is_her_patient(number: str, birth_date: str) -> bool:
        if not number or patient not in journal.search([[identifier_term("", number)]], ACCOUNTS_MAX):
            return False
        birth_dates = {fingerprint.birth_date for fingerprint in journal.recorded(patient)} - {""}
        return not (birth_date and birth_dates) or birth_date in birth_dates

    return ImageRenamer(patient, open_copy, partial(journal.database.query, is_her_patient))
