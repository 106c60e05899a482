"""Export the studies that wait in the review queue under a patient's account.

A study waits because it may be another person's. The export therefore names every such study, but contains its files
only after a reviewer has assigned it to this patient.
"""

from __future__ import annotations

import base64
from collections.abc import Iterator
from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction
from consilium.ingest.review.items import DICOM, Description, State
from consilium.ingest.review.tables import FILES, ITEMS, LINKS, account_mark

EXPORTED_BYTES_MAX: Final = 64 * 1024 * 1024
"""A patient's data has a limited number of pages. Larger studies are only named until they enter her chart."""
PIECE_BYTES: Final = 512 * 1024


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a description of each held study, and then the numbered pieces of the files that are certainly hers."""
    linked_numbers = sa.select(LINKS.c.number).where(
        LINKS.c.mark == account_mark(transaction.database, patient)
    )
    query = ITEMS.select().where(ITEMS.c.number.in_(linked_numbers), ITEMS.c.state == State.OPEN.value)
    free_bytes = EXPORTED_BYTES_MAX
    for row in transaction.execute(query.order_by(ITEMS.c.number)).all():
        description = transaction.unpack(row.description, Description)
        if description.format != DICOM or description.assigned not in (None, patient):
            continue
        of_item = FILES.c.number == row.number
        marks = (
            transaction.execute(sa.select(FILES.c.mark).where(of_item).order_by(FILES.c.mark)).scalars().all()
        )
        omission = (
            "The files may be another person's. Ask the hospital to review the study."
            if description.assigned is None
            else "The files are too large. Ask the hospital to store the study in your chart."
            if row.size > free_bytes
            else None
        )
        yield (
            "held_studies",
            {"item": row.number, "held_ms": row.held_ms, "files": len(marks), "omission": omission},
        )
        if omission is not None:
            continue
        free_bytes -= row.size
        for file_number, mark in enumerate(marks):
            ciphertext = transaction.execute(
                sa.select(FILES.c.content).where(of_item, FILES.c.mark == mark)
            ).scalar_one()
            content = transaction.decrypt(ciphertext)
            for start in range(0, len(content), PIECE_BYTES):
                data = base64.b64encode(content[start : start + PIECE_BYTES]).decode()
                yield "held_files", {"item": row.number, "file": file_number, "offset": start, "data": data}
