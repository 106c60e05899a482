"""List the content of a message that its conversion did not use, and tell clinical content from administrative.

Only clinical content sends a message to the review queue. A segment is clinical unless it is listed as administrative
or is a local Z segment. In a converted segment, a field is clinical only if it is listed here.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from consilium.ingest.readers.hl7v2.syntax.segments import Leftover, Segment
from consilium.ingest.readers.unconverted import Unconverted

FIELDS_LISTED_MAX: Final = 2_000
"""After this many entries, each further segment with unconverted content is listed once, as a whole."""

_ADMINISTRATIVE: Final = frozenset(
    {
        *("MSH", "MSA", "ERR", "QAK", "QPD", "QRD", "QRF", "SFT", "UAC", "SGH", "SGT", "EVN"),
        *("PID", "PD1", "MRG", "NK1", "PV1", "PV2", "ARV", "ROL", "PRT", "PRD", "CTD", "CON", "DB1"),
        *("ACC", "GT1", "IN1", "IN2", "IN3", "UB1", "UB2", "FT1", "BLG", "DRG", "AUT", "ABS", "GP1", "GP2"),
        *("SAC", "INV", "TCD", "SID", "CTI", "IPC", "RGS", "AIG", "AIL", "AIP", "ORC", "TQ1", "TQ2", "RQ1"),
    }
)
_CLINICAL_FIELDS: Final = {
    "AL1": {3, 4, 5},
    "IAM": {3, 4, 5, 8, 10, 17, 27},
    "IAR": {1, 2, 4},
    "DG1": {3, 4},
    "PRB": {3, 9, 10, 13, 14, 16, 17, 21, 22, 26},
    "PR1": {3, 4, 5, 16},
    "OBR": {4, 12, 13, 31, 39},
    "OBX": {5, 6, 7, 8, 9, 11, 17, 20},
    "NTE": {3},
    "SPM": {4, 8, 14, 21, 24},
    "TXA": {19, 21},
    "TQ1": {2, 3, 4, 5, 6, 7, 8, 10, 11, 13, 14},
    "RXO": {1, 2, 3, 6, 7, 17, 18, 20, 21},
    "RXE": {1, 2, 3, 4, 7, 21, 22, 23, 25, 27},
    "RXR": {1, 2},
    "RXC": {2, 3, 5},
    "RXD": {2, 3, 4, 9, 12, 15},
    "RXA": {3, 5, 6, 9, 18, 20},
    "SCH": {7},
    "AIS": {3},
}
_CLINICAL_IF_REPORTED: Final = {
    "PID": {7, 29},
    "PV1": {44, 45},
    "ORC": {5, 7},
    "OBR": {7, 25, 26, 27},
    "OBX": {3, 14},
    "SPM": {17},
    "SCH": {11},
    "AIS": {4},
}
"""The fields that count as clinical content only if a mapping needed them and could not convert them."""
_NO_ELEMENT: Final = "it has no mapping to FHIR, or its value does not fit the mapping"
_NO_RESOURCE: Final = "the segment has no mapping to FHIR in this message, or lacks a required field"


def unconverted(segments: Sequence[Segment], location: str = "") -> Iterator[Unconverted]:
    """Yield each unconverted segment, field and component. `location` is the message's position in its file."""
    prefix = f"{location}, " if location else ""
    listed_count = 0
    for segment in segments:
        for leftover in _of_segment(
            segment, prefix + segment.label, is_brief=listed_count >= FIELDS_LISTED_MAX
        ):
            listed_count += 1
            yield leftover


def _of_segment(segment: Segment, location: str, *, is_brief: bool) -> Iterator[Unconverted]:
    if segment.dropped is not None or not (segment.is_used or segment.name == "MSH"):
        is_clinical = segment.name not in _ADMINISTRATIVE and not segment.name.startswith("Z")
        reason, is_clinical = segment.dropped or (_NO_RESOURCE, is_clinical)
        # A segment that has only its set ID is empty.
        first_field = 2 if segment.source(1).isdigit() else 1
        if any(segment.has_content(segment.source(field)) for field in range(first_field, len(segment) + 1)):
            yield Unconverted(location, segment.source(), reason, is_clinical)
    elif is_brief:
        clinical_flags = {_is_clinical(segment, leftover) for leftover in segment.leftovers()}
        if clinical_flags:
            yield Unconverted(
                location, segment.source(), "parts of it were not converted", any(clinical_flags)
            )
    else:
        for leftover in segment.leftovers():
            repetition = f"[{leftover.repetition}]" if leftover.repetition else ""
            component = f".{leftover.component}" if leftover.component else ""
            yield Unconverted(
                f"{location}-{leftover.field}{repetition}{component}",
                leftover.value,
                leftover.reason or _NO_ELEMENT,
                _is_clinical(segment, leftover),
            )


def _is_clinical(segment: Segment, leftover: Leftover) -> bool:
    if leftover.reason and leftover.field in _CLINICAL_IF_REPORTED.get(segment.name, ()):
        return True
    if leftover.component or leftover.field not in _CLINICAL_FIELDS.get(segment.name, ()):
        return False
    if (segment.name, leftover.field) == ("OBX", 6):
        # A unit means nothing without a number, such as beside the name of an organism.
        return any(map(str.isdigit, segment.peek(5, 2) or segment.source(5)))
    return (segment.name, leftover.field) != ("TXA", 19) or leftover.value.upper() not in ("AV", "UN")
