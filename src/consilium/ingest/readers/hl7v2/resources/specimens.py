"""Convert a specimen (SPM, or the specimen fields of OBR) to a Specimen."""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    concept,
    each,
    first_person,
    joined,
    lookup,
    notes_of,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.quantities import composite_quantity
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

DISPLAY_CHARS_MAX: Final = 200
_AVAILABILITY: Final = {"Y": "available", "N": "unavailable"}


def specimen(spm: Segment) -> Json:
    """Convert an SPM."""
    start, end = moment(spm, 17), moment(spm, 17, 2)
    rejections = each(concept, spm, 21)
    remarks = [spm.lines(14).strip(), *each(wording, spm, 5, 9, 10, 16, 22, 23)]
    return without_empty(
        resourceType="Specimen",
        identifier=[{"value": value} for component in (1, 2) if (value := spm.text(2, component, part=1))],
        status="unsatisfactory" if rejections else lookup(spm, 20, _AVAILABILITY),
        type=concept(spm, 4),
        receivedTime=moment(spm, 18),
        collection=without_empty(
            collectedDateTime=None if end else start,
            collectedPeriod=end and without_empty(start=start, end=end),
            quantity=composite_quantity(spm, 12),
            method=concept(spm, 7),
            bodySite=concept(spm, 8),
        ),
        container=present(without_empty(type=concept(spm, 27), additiveCodeableConcept=concept(spm, 6))),
        condition=[*rejections, *each(concept, spm, 24)],
        note=present(without_empty(text=joined(remarks)), *notes_of(spm)),
    )


def reference_to(resource: Json, url: str) -> Json:
    """Return a Reference to a Specimen. It names the specimen's condition, which every reader of a result needs."""
    conditions = joined((condition["text"] for condition in resource.get("condition", ())), ", ")
    name = joined((resource.get("type", {}).get("text"), f"({conditions})"), " ")
    return without_empty(reference=url, display=conditions and name[:DISPLAY_CHARS_MAX])


def specimen_of_order(obr: Segment) -> Json | None:
    """Convert the specimen source in OBR-15, which preceded SPM, or return None if there is none."""
    if not obr.has_content(obr.source(15)):
        return None
    remarks = joined((obr.text(15, 3), obr.text(15, 5), obr.text(15, 6)), "; ")
    return without_empty(
        resourceType="Specimen",
        type=concept(obr, 15, component=1),
        receivedTime=moment(obr, 14),
        collection=without_empty(
            collector=first_person(obr, 10),
            collectedDateTime=moment(obr, 7),
            quantity=composite_quantity(obr, 9),
            bodySite=concept(obr, 15, component=4),
        ),
        note=present(without_empty(text=remarks)),
    )
