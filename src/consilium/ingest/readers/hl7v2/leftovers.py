"""List the content of a message that its conversion did not use."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from consilium.ingest.readers.hl7v2 import significance
from consilium.ingest.readers.hl7v2.syntax.datatypes import code_system
from consilium.ingest.readers.hl7v2.syntax.segments import Leftover, Segment
from consilium.ingest.readers.marking import QUOTED_CHARS_MAX
from consilium.ingest.readers.unconverted import Quotation, Unconverted

FIELDS_LISTED_MAX: Final = 2_000
"""After this many entries, each further segment with unconverted content is listed once, as a whole."""

_CONTENT_FIELDS: Final = {
    **dict.fromkeys(("AL1", "IAM"), (3, 4, 5)),
    **dict.fromkeys(("DG1", "PRB", "PR1"), (3, 4)),
    **dict.fromkeys(("OBX", "RXA"), (5,)),
}
_NO_ELEMENT: Final = "it has no mapping to FHIR, or its value does not fit the mapping"
_NO_RESOURCE: Final = "the segment has no mapping to FHIR in this message, or lacks a required field"


def unconverted(segments: Sequence[Segment], location: str = "") -> Iterator[Unconverted]:
    """Yield each unconverted segment, field and component. `location` is the message's position in its file."""
    prefix = f"{location}, " if location else ""
    listed_count = 0
    for segment in segments:
        label, harm = prefix + segment.label, significance.harm(segment)
        leftovers = _leftovers(segment, segments[0])
        if listed_count >= FIELDS_LISTED_MAX and _is_converted(segment):
            flags = {is_clinical for _, is_clinical in leftovers}
            whole_segment = Leftover(0, 0, 0, segment.source(), "parts of it were not converted")
            leftovers = iter([(whole_segment, any(flags))] if flags else [])
        for leftover, is_clinical in leftovers:
            listed_count += 1
            reason = leftover.reason or _NO_ELEMENT
            yield Unconverted(label + _position(leftover), leftover.value, reason, is_clinical, harm)


def quotations(segments: Iterable[Segment], header: Segment) -> list[Quotation]:
    """Return the unconverted clinical content of a record's segments and their notes. `header` is the MSH."""
    return [
        _quotation(segment, leftover)
        for source in segments
        for segment in (source, *source.notes)
        for leftover, is_clinical in _leftovers(segment, header)
        if is_clinical
    ]


def lost_entries(segments: Iterable[Segment], header: Segment) -> Iterator[tuple[Segment, Quotation]]:
    """Yield each segment that states a fact and was not converted at all, with its quotation."""
    for segment in segments:
        if segment.name in significance.TOPICS and not _is_converted(segment):
            for leftover, is_clinical in _leftovers(segment, header):
                if is_clinical and _states_something(segment):
                    yield segment, _quotation(segment, leftover)


def _states_something(segment: Segment) -> bool:
    """Return whether a segment has more than a frame, such as the type and date of an empty diagnosis."""
    fields = _CONTENT_FIELDS.get(segment.name, range(1, len(segment) + 1))
    return any(segment.has_content(segment.source(field)) for field in fields)


def _is_converted(segment: Segment) -> bool:
    return segment.dropped is None and (segment.is_used or segment.name == "MSH")


def _leftovers(segment: Segment, header: Segment) -> Iterator[tuple[Leftover, bool]]:
    """Yield each unconverted value, and whether it is clinical. Field 0 stands for the whole segment."""
    if _is_converted(segment):
        for leftover in segment.leftovers():
            yield leftover, significance.is_clinical_field(segment, leftover, header)
        return
    reason, is_clinical = segment.dropped or (_NO_RESOURCE, significance.is_clinical_segment(segment))
    if segment.dropped is None and segment.name == "ORC":
        # An order's ORC may have nothing to convert, such as `ORC|XO`.
        is_clinical = any(
            significance.is_clinical_field(segment, part, header) for part in segment.leftovers()
        )
    # A segment that has only its set ID is empty.
    first_field = 2 if segment.source(1).isdigit() else 1
    if any(segment.has_content(segment.source(field)) for field in range(first_field, len(segment) + 1)):
        yield Leftover(0, 0, 0, segment.source(), reason), is_clinical


def _position(leftover: Leftover) -> str:
    repetition = f"[{leftover.repetition}]" if leftover.repetition else ""
    component = f".{leftover.component}" if leftover.component else ""
    return f"-{leftover.field}{repetition}{component}" if leftover.field else ""


def _quotation(segment: Segment, leftover: Leftover) -> Quotation:
    name, affects = significance.meaning(segment, leftover.field)
    label, value = segment.name + _position(leftover), leftover.value[: QUOTED_CHARS_MAX + 1]
    delimiters = segment.conventions.delimiters
    for separator in (delimiters.field, delimiters.repetition, delimiters.subcomponent):
        value = value.replace(separator, delimiters.component)
    pieces = value.split(delimiters.component)
    codings = tuple(
        (system, code)
        for code, system_name in zip(pieces, pieces[2:], strict=False)
        if code and system_name and (system := code_system(system_name))
    )
    text = segment.unescaped(leftover.value[: QUOTED_CHARS_MAX + 1])
    return Quotation(f"{name} ({label}): {text}" if name else f"{label}: {text}", affects, codings)
