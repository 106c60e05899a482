"""The original beside what was made of it.

A record that was made from another form says what a converter understood. What somebody signed is the original, so it
goes into the same chart, byte for byte, inside a DocumentReference that names what was made of it. Documents are closed
unless something says that they may be open, and this one takes on every class of the records that it names.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.reader import Resource
from consilium.ingest.validation.problems import Problem

ORIGINAL_BYTES_MAX: Final = 12 * 1024**2
"""In base64 it is a third longer, and a resource has its limit."""


def kept(
    raw: bytes, media_type: str, place: str, patient: str | None, made: Sequence[str]
) -> Resource | Problem:
    """A resource that holds the original. `patient` and `made` are references to what was made of it; `place` is where
    in the file it stands."""
    if len(raw) > ORIGINAL_BYTES_MAX:
        told = (
            f"the original has {len(raw)} bytes, and at most {ORIGINAL_BYTES_MAX} are kept beside the records"
        )
        return Problem("bundle.oversized", "", told, place=place)
    attachment = {
        "contentType": media_type,
        "data": base64.b64encode(raw).decode(),
        "size": len(raw),
        "hash": base64.b64encode(hashlib.sha1(raw, usedforsecurity=False).digest()).decode(),
        "title": "The original of records that were made from it",
    }
    value = {
        "resourceType": "DocumentReference",
        "status": "current",
        **({} if patient is None else {"subject": {"reference": patient}}),
        "content": [{"attachment": attachment}],
        **({"context": {"related": [{"reference": one} for one in made]}} if made else {}),
    }
    return Resource(json.dumps(value, ensure_ascii=False).encode(), place)
