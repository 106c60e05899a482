"""The mark of a resource that lacks a part of its source which can change its meaning.

The mark is a modifier extension, so no FHIR client may ignore it. Its value quotes the unconverted part. The
converters add it (`ingest/readers/unconverted.py`), and `web/clinical/facts.ts` reads it for the portal.
"""

from __future__ import annotations

from typing import Final

from consilium.formats.fhir.values import Resource, parts, text

PARTLY_CONVERTED: Final = "urn:consilium:partly-converted"
_WARNING: Final = "Only part of this record was converted. Read the original. The source also says: "


def unconverted_text(resource: Resource) -> str:
    """Return the source's text that a resource lacks, or an empty string if it has no mark."""
    marks = (mark for mark in parts(resource.get("modifierExtension")) if mark.get("url") == PARTLY_CONVERTED)
    return "; ".join(text(mark.get("valueString")) or "?" for mark in marks)


def warning_text(source_text: str) -> str:
    """Return the warning for readers of a record that lacks `source_text`, or an empty string if it lacks nothing."""
    return source_text and _WARNING + source_text
