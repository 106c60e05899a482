"""Keep medication decisions and reviews out of every input except the route that checks the prescriber."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.clinical.decisions import DECISION, REVIEW
from consilium.formats.fhir.values import parts

PRESCRIBERS_SOURCE: Final = "application prescription"
"""The source under which the prescription application's entries reach the ingestion queue."""
RESERVED_REASON: Final = (
    "is the mark of a medication decision or review, which only a prescriber can write, "
    "in the portal or through /apps/prescription/decisions"
)
COPY_REMARK: Final = (
    "marks a copy of a prescriber's decision or review, which is imported as an ordinary record and ends no medicine: "
    "ask a prescriber to review the medication list"
)


def as_copy(raw: bytes) -> bytes:
    """Rename the marks in a resource's JSON, so that readers take it for an ordinary statement or list."""
    for url in (DECISION, REVIEW):
        raw = raw.replace(f'"{url}"'.encode(), f'"{url}-copy"'.encode())
    return raw


def is_reserved(resource: Mapping[str, Any]) -> bool:
    """Return whether a resource, or one that it contains, is a medication decision or review."""
    return any(
        extension.get("url") in (DECISION, REVIEW)
        for candidate in (resource, *parts(resource.get("contained")))
        if candidate.get("resourceType") in ("MedicationStatement", "List")
        for extension in parts(candidate.get("extension"))
    )
