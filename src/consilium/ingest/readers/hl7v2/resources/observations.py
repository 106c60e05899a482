"""Convert a result (OBX) to an Observation."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.formats.results.flags import CRITICAL, flag_in_words
from consilium.ingest.classification.file_text import plain_text
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.values import NARRATIVE, kind_of, values
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    coded,
    concept,
    each,
    entity_identifier,
    lookup,
    notes_of,
    organisation,
    person,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment

IN_ERROR: Final = "entered-in-error"
STATUSES: Final = {
    **dict.fromkeys("FUV", "final"),
    **dict.fromkeys("AB", "amended"),
    "C": "corrected",
    **dict.fromkeys("PRS", "preliminary"),
    **dict.fromkeys("IO", "registered"),
    **dict.fromkeys("XN", "cancelled"),
    **dict.fromkeys("DW", IN_ERROR),
}
"""Maps OBX-11 (table 0085) to the status of an Observation."""
_PRECEDENCE: Final = (
    "unknown",
    "registered",
    "cancelled",
    "final",
    "amended",
    "preliminary",
    "corrected",
    IN_ERROR,
)
_INTERPRETATIONS: Final = frozenset(
    "L H LL HH LU HU N A AA U D B W S R I MS VS NS SDD SYN-R SYN-S IE < > POS NEG IND DET ND RR NR WR E EX".split()  # noqa: SIM905
)
_SUB_ID: Final = "http://hl7.org/fhir/StructureDefinition/observation-v2-subid"


def status_of(obx: Segment) -> str:
    """Return a result's status without marking it as converted."""
    return STATUSES.get(obx.peek(11).upper(), "unknown")


def continues(first_obx: Segment, obx: Segment, *, is_culture: bool) -> bool:
    """Return whether an OBX is the next line of the text that `first_obx` begins.

    Some senders number the lines in OBX-4. In a culture, that field numbers the organisms instead.
    """
    is_narrative = kind_of(obx) in NARRATIVE
    return (
        (is_narrative or (kind_of(obx) == "ST" and not obx.peek(8)))
        and not (obx.peek(6, 0) or first_obx.peek(6, 0))
        and all(obx.source(field) == first_obx.source(field) for field in (2, 3, 14))
        and (obx.source(4) == first_obx.source(4) or (is_narrative and not is_culture))
        and (status_of(obx) == IN_ERROR) == (status_of(first_obx) == IN_ERROR)
    )


def observation(obx_segments: Sequence[Segment]) -> Json | None:
    """Convert one OBX, or several that are the lines of one text. Return None if there is no code."""
    obx = obx_segments[0]
    code = concept(obx, 3)
    if code is None:
        return None
    obx.use(2)
    result_values = values(obx) if len(obx_segments) == 1 else _text(obx_segments)
    statuses = {lookup(line_obx, 11, STATUSES) or "unknown" for line_obx in obx_segments}
    absent_reason = (
        None
        if result_values
        else concept(obx, 32) or (coded("data-absent-reason", "not-asked") if obx.peek(11) == "N" else None)
    )
    sub_id = obx.whole(4)
    return without_empty(
        resourceType="Observation",
        extension=sub_id
        and [{"url": _SUB_ID, "extension": [{"url": "original-sub-identifier", "valueString": sub_id}]}],
        identifier=present(entity_identifier(obx, 21, "FILL")),
        status=max(statuses, key=_PRECEDENCE.index),
        code=code,
        effectiveDateTime=moment(obx, 14),
        performer=[*each(person, obx, 16), *each(organisation, obx, 23)],
        **(result_values[0] if len(result_values) == 1 else {}),
        dataAbsentReason=absent_reason,
        interpretation=interpretations(obx_segments),
        note=notes_of(*obx_segments),
        bodySite=concept(obx, 20),
        method=concept(obx, 17),
        referenceRange=present(without_empty(text=obx.lines(7).strip())),
        component=[{"code": code, **value_fields} for value_fields in result_values]
        if len(result_values) > 1
        else [],
    )


def interpretations(obx_segments: Sequence[Segment]) -> list[Json]:
    """Convert the flags (OBX-8) of some segments."""
    return _distinct([flag for obx in obx_segments for flag in each(_interpretation, obx, 8)])


def mark_repeated(first_obx: Segment, continuation_obx: Segment) -> None:
    """Mark a continuation line's fields as converted if they only repeat the text's first line."""
    for field in range(2, len(continuation_obx) + 1):
        if field != 5 and continuation_obx.source(field) == first_obx.source(field):
            continuation_obx.use_field(field)


def _text(obx_segments: Sequence[Segment]) -> list[Json]:
    for line_obx in obx_segments[1:]:
        mark_repeated(obx_segments[0], line_obx)
    text = plain_text("\n".join(line_obx.lines(5) for line_obx in obx_segments).strip())
    return [{"valueString": text}] if text else []


def _interpretation(obx: Segment, field: int, repetition: int) -> Json | None:
    code = obx.peek(field, 1, repetition).strip().upper()
    if mapped_flag := obx.conventions.own_flags.get(("", code.lower())):
        obx.whole(field, repetition)
        return coded("v3-ObservationInterpretation", mapped_flag)
    # A standard code must not hide a critical text or alternate code, as in `H^Critical high`.
    hides_critical = code not in CRITICAL and any(
        flag_in_words(obx.peek(field, component, repetition)) in CRITICAL for component in (2, 4, 5, 9)
    )
    if code in _INTERPRETATIONS and not hides_critical:
        obx.use(field, 1, repetition)
        return coded("v3-ObservationInterpretation", code)
    if hides_critical or any(
        obx.peek(field, component, repetition) for component in ((2,) if code else (2, 4, 5))
    ):
        return concept(obx, field, repetition)
    return without_empty(text=obx.text(field, 1, repetition)) or None


def _distinct(concepts: Sequence[Json]) -> list[Json]:
    return list({str(interpretation): interpretation for interpretation in concepts}.values())
