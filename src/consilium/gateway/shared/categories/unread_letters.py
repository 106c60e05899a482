"""Read the files that kept a letter restricted, and give the letter the categories of its text.

For example, a scanned discharge letter arrives by HL7 v2. The gateway acknowledges it without waiting for Tesseract,
and this job releases it some seconds later. A file that the machine was too busy to read takes the same way.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Final

import structlog

from consilium.client.session import Session
from consilium.contracts.records.records import PATIENTS
from consilium.database import Database
from consilium.database.jobs import WorkQueue
from consilium.ingest.classification import scans
from consilium.ingest.classification.file_text import BUSY, FileText, read_file
from consilium.ingest.classification.institution_table import table_of
from consilium.ingest.classification.letters import FILES_MAX, decode_file
from consilium.ingest.intake import Intake
from consilium.ingest.matching import unread_files
from consilium.ingest.matching.catching_up import require_recent_block
from consilium.ingest.matching.tables import UNREAD_FILES
from consilium.ingest.matching.unread_files import UnreadFile
from consilium.ingest.repair.letters import ReadFile, files_beside
from consilium.ledger.errors import Refused

FILE_TIMEOUT_S: Final = 2 * scans.READER_TIMEOUT_S

_log = structlog.get_logger("gateway")


def unread_letters_job(
    session: Session, database: Database, intake_for: Callable[[bytes], Awaitable[Intake]]
) -> WorkQueue[UnreadFile]:
    """Return the job, which reads one file at a time. This blocks."""
    table = table_of(database.config)
    languages = database.config.intake.scan_languages if database.config else []

    async def release(file: UnreadFile) -> None:
        intake = await intake_for(file.patient)
        index, scan_texts = await intake.own_records(file.patient), dict[bytes, FileText]()
        elements = await files_beside(session, file.patient, index, file.digest)
        for digest, element in list(elements.items())[:FILES_MAX]:
            file_text = await asyncio.to_thread(_read, element, table.approved_images, languages)
            if file_text.unread == BUSY:
                raise Refused("classification.busy")
            if file_text.unread:
                _log.info("letters.unread", part=file_text.unread)
            elif file_text.images:
                scan_texts[digest] = file_text
        if elements:
            await intake.reclassify_letters(file.patient, "apply", ReadFile(file.digest, scan_texts))

    async def handle(file: UnreadFile) -> None:
        await require_recent_block(session)
        if table.screens_letters and await session.state(PATIENTS, file.patient) is not None:
            await release(file)
        await database.run(unread_files.finish, database, file)

    return WorkQueue[UnreadFile](
        name="categories.letters",
        database=database,
        clock_ms=lambda: session.clock_ms,
        table=UNREAD_FILES,
        read=lambda transaction, rows: transaction.unpack(rows[0].value, UnreadFile),
        handle=handle,
        items_at_once=1,
        timeout_s=FILE_TIMEOUT_S,
        renews_claims=True,
    )


def _read(file: Mapping[str, Any], approved_images: frozenset[str], languages: Sequence[str]) -> FileText:
    """Read a file. The result has `images` only if it has their recognised text. This blocks."""
    content = decode_file(str(file["data"])) or b""
    file_text = read_file(str(file.get("contentType", "")), content)
    image_hashes = [image for image in file_text.images if image not in approved_images]
    if file_text.unread or not image_hashes:
        return FileText("", file_text.unread)
    return scans.read_scan(content, image_hashes, languages) if languages else FileText("", "a scan")
