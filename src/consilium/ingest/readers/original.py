"""Store the original of a converted file in the same chart, byte for byte.

A conversion may be wrong, so the original is kept in a DocumentReference that references the converted resources.
Like any document, it is restricted by default, and it inherits the categories of those resources.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from consilium.client.crypto.part_tags import ORIGINAL_TITLE as ORIGINAL_TITLE
from consilium.formats.us_core.profiles import completed
from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.problems import Problem

ORIGINAL_BYTES_MAX: Final = 12 * 1024**2
"""Base64 adds a third, and the result must fit the resource size limit."""


def original_document(
    raw: bytes,
    media_type: str,
    location: str,
    patient_reference: str | None,
    converted_references: Sequence[str],
    document_type: Mapping[str, Any] | None = None,
) -> Resource | Problem:
    """Wrap an original file in a DocumentReference for `patient_reference` that links to `converted_references`.

    A clinical document has a `document_type`, and counts as a clinical note. A message does not.
    Return a Problem instead if the file is too large.
    """
    if len(raw) > ORIGINAL_BYTES_MAX:
        message = (
            f"the original has {len(raw)} bytes; the limit for storing it with the records is "
            f"{ORIGINAL_BYTES_MAX}"
        )
        return Problem("bundle.oversized", "", message, place=location)
    attachment = {
        "contentType": media_type,
        "data": base64.b64encode(raw).decode(),
        "size": len(raw),
        "hash": base64.b64encode(hashlib.sha1(raw, usedforsecurity=False).digest()).decode(),
        "title": ORIGINAL_TITLE,
    }
    document_reference = {
        "resourceType": "DocumentReference",
        "status": "current",
        **({"category": [{"text": "Original"}]} if document_type is None else {"type": document_type}),
        **({} if patient_reference is None else {"subject": {"reference": patient_reference}}),
        "content": [{"attachment": attachment}],
        **(
            {"context": {"related": [{"reference": reference} for reference in converted_references]}}
            if converted_references
            else {}
        ),
    }
    return Resource(json.dumps(completed(document_reference), ensure_ascii=False).encode(), location)
