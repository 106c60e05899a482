"""Convert a document (TXA with its OBX segments), or a file without a report, to a DocumentReference."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from consilium.formats.fhir.letters import ADDRESSEE
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.identity import document_number
from consilium.ingest.readers.hl7v2.resources.attachments import attachments, text_attachment
from consilium.ingest.readers.hl7v2.resources.observations import IN_ERROR, STATUSES, status_of
from consilium.ingest.readers.hl7v2.resources.values import as_text, kind_of
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    concept,
    each,
    entity_identifier,
    first_person,
    joined,
    lookup,
    notes_of,
    person,
    present,
    without_empty,
    wording,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import instant, moment

_COMPLETION: Final = {
    **dict.fromkeys(("AU", "LA"), "final"),
    **dict.fromkeys(("DI", "DO", "IN", "IP", "PA"), "preliminary"),
}
_AVAILABILITY: Final = {"AV": "current", "CA": IN_ERROR, "OB": "superseded"}
_ADDENDA: Final = frozenset({"T05", "T06"})
_REPLACEMENTS: Final = frozenset({"T09", "T10"})


def document(txa: Segment, contents: Sequence[Segment], orders: Sequence[Segment], event: str) -> Json | None:
    """Convert a document, or return None if the message has no content. `orders` are its ORC and OBR segments."""
    active_segments = [obx for obx in contents if status_of(obx) != IN_ERROR]
    for obx in contents:
        if status_of(obx) == IN_ERROR:
            obx.drop("the sender withdrew it", is_clinical=False)
    text = "\n".join(_lines([obx for obx in active_segments if kind_of(obx) != "ED"])).strip("\n")
    files = present(
        text_attachment(text), *attachments([obx for obx in active_segments if kind_of(obx) == "ED"])
    )
    if not files:
        return None
    for obx in active_segments:
        lookup(obx, 11, STATUSES)
    information = (
        text
        for order_segment in orders
        if order_segment.name == "OBR"
        for text in each(wording, order_segment, 13, 12, 39)
    )
    comments = joined((*information, *(note["text"] for note in notes_of(*orders, txa, *active_segments))))
    relation = "appends" if event in _ADDENDA else "replaces" if event in _REPLACEMENTS else None
    parent = relation and _identifier(txa, 13)
    return without_empty(
        resourceType="DocumentReference",
        extension=[{"url": ADDRESSEE, "valueReference": doctor} for doctor in each(_addressee, txa, 23)],
        masterIdentifier=_identifier(txa, 12),
        identifier=present(without_empty(value=txa.peek(12) or document_number(txa, 12))),
        status=lookup(txa, 19, _AVAILABILITY) or "current",
        docStatus=lookup(txa, 17, _COMPLETION),
        type=concept(txa, 2),
        date=instant(txa, 6),
        author=each(person, txa, 9),
        authenticator=first_person(txa, 10),
        relatesTo=[{"code": relation, "target": {"identifier": parent}}] if parent else [],
        description=txa.lines(25).strip(),
        content=[{"attachment": attachment} for attachment in present(*files, text_attachment(comments))],
        context=without_empty(
            event=[
                code
                for order_segment in orders
                if order_segment.name == "OBR"
                for code in each(concept, order_segment, 4, 31)
            ],
            period=without_empty(start=moment(txa, 4)),
        ),
    )


def attached_files(contents: Sequence[Segment]) -> Json | None:
    """Convert the OBX segments of one file that belongs to no report, or return None if they hold no data."""
    files = attachments(contents)
    if not files:
        return None
    return without_empty(
        resourceType="DocumentReference",
        status=IN_ERROR if lookup(contents[0], 11, STATUSES) == IN_ERROR else "current",
        type=concept(contents[0], 3),
        description=joined(note["text"] for note in notes_of(*contents)),
        content=[{"attachment": attachment} for attachment in files],
        context=without_empty(period=without_empty(start=moment(contents[0], 14))),
    )


def _addressee(txa: Segment, field: int, repetition: int) -> Json | None:
    """Convert an addressee. Its number stays an identifier even if the sender gives no name."""
    doctor, number = person(txa, field, repetition), txa.text(field, 1, repetition)
    return {"identifier": {"value": number}, **doctor} if doctor and number else doctor


def _identifier(txa: Segment, field: int) -> Json | None:
    if txa.peek(field) or not (number := document_number(txa, field)):
        return entity_identifier(txa, field)
    txa.use(field)
    return {"value": number}


def _lines(contents: Sequence[Segment]) -> Iterator[str]:
    """Yield a document's lines. If its sections have different names, each name precedes its section's text."""
    has_sections, previous_name = len({segment.peek(3, 2) for segment in contents} - {""}) > 1, ""
    for obx in contents:
        obx.use(2)
        name, text = obx.peek(3, 2), as_text(obx)
        if has_sections and name and text:
            obx.use(3, 2)
            if name != previous_name and not text.lower().startswith(name.lower()):
                yield f"{name}:"
            previous_name = name
        yield text
