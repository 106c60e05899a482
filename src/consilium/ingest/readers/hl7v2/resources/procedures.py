"""Convert a procedure (PR1) to a Procedure."""

from __future__ import annotations

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.conditions import described_code
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    concept,
    each,
    entity_identifier,
    location,
    lookup,
    notes_of,
    person,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment


def procedure(pr1: Segment) -> Json | None:
    """Convert a PR1, or return None if it names no procedure. A PR1 does not say whether it was completed."""
    code = described_code(pr1)
    if code is None:
        return None
    return without_empty(
        resourceType="Procedure",
        identifier=present(entity_identifier(pr1, 19)),
        status=lookup(pr1, 20, {"D": "entered-in-error"}) or "unknown",
        category=concept(pr1, 6),
        code=code,
        performedDateTime=moment(pr1, 5),
        performer=[{"actor": actor} for actor in each(person, pr1, 11, 12, 8)],
        location=location(pr1, 23),
        reasonCode=each(concept, pr1, 15),
        note=notes_of(pr1),
    )
