"""Decide whether unconverted content of an HL7 v2 message is clinical, and which values of its record it affects.

In a clinical segment, every field counts unless a table here lists it as harmless. An unknown field
therefore marks its record.

Source: the segment definitions of HL7 v2.5.1 to v2.9, chapters 3, 4, 4A, 6, 7 and 12.
"""

from __future__ import annotations

from typing import Final

from consilium.ingest.readers.hl7v2.syntax.segments import Leftover, Segment
from consilium.ingest.readers.unconverted import Aspect, Harm

_ADMINISTRATIVE: Final = frozenset(
    {
        *("MSH", "MSA", "ERR", "QAK", "QPD", "QRD", "QRF", "SFT", "UAC", "SGH", "SGT", "EVN"),
        *("PID", "PD1", "MRG", "NK1", "PV1", "PV2", "ARV", "ROL", "PRT", "PRD", "CTD", "CON", "DB1"),
        *("ACC", "GT1", "IN1", "IN2", "IN3", "UB1", "UB2", "FT1", "BLG", "DRG", "AUT", "ABS", "GP1", "GP2"),
        *("SAC", "INV", "TCD", "SID", "CTI", "IPC", "RGS", "AIG", "AIL", "AIP", "RQ1"),
    }
)
_ORDER_SEGMENTS: Final = frozenset({"ORC", "TQ1", "TQ2"})
"""These segments matter to an order. Beside a result or an administration, they only say what had been requested."""
_HARMLESS_FIELDS: Final = {
    "AL1": {1, 2, 6},
    "IAM": {1, 2, 7, 9, *range(11, 17), *range(18, 27), *range(28, 31)},
    "IAR": {3},
    "DG1": {1, 2, 5, *range(7, 21), *range(22, 27)},
    "PRB": {2, *range(4, 9), 11, 12, 15, 18, 23, 24, 25, 27, 28},
    "PR1": {1, 2, *range(6, 16), 17, 18, 19, *range(21, 26)},
    "OBR": {1, 2, 3, *range(5, 12), *range(14, 31), *range(32, 39), *range(40, 46), *range(48, 55)},
    "OBX": {*range(1, 5), 10, *range(12, 17), 18, 19, 21, *range(23, 34)},
    "SPM": {1, 2, 3, 6, 12, 13, 15, *range(17, 21), *range(25, 36)},
    "ORC": {2, 3, 4, 6, *range(8, 15), *range(16, 25), *range(26, 39)},
    "TQ1": {1},
    "TQ2": {1},
    "RXO": {4, *range(8, 17), 19, 22, 24, *range(26, 37)},
    "RXE": {5, *range(8, 19), 20, 24, 26, *range(28, 33), *range(34, 46)},
    "RXR": {3, 4},
    "RXC": {1, 4, 6, 7, 9},
    "RXD": {1, 5, 7, 8, 10, 11, 13, 14, *range(17, 21), *range(22, 28), *range(29, 36)},
    "RXA": {1, 2, 4, 7, 8, 10, 11, *range(14, 18), 19, 22, *range(24, 30)},
}
"""Numbers, people, places, billing and dispensing details, and units that are unused because their amount is."""
_CLINICAL_FIELDS: Final = {"NTE": {3}, "TXA": {19, 21}, "SCH": {7}, "AIS": {3}}
"""The only clinical fields of the segments that mostly describe a comment, a document or a booking."""
_CLINICAL_IF_REPORTED: Final = {
    "PID": {7, 29},
    "PV1": {44, 45},
    "ORC": {5, 7},
    "OBR": {7, 25, 26, 27},
    "OBX": {3, 14},
    "SPM": {17},
    "TQ1": {2, 3, 7, 8},
    "SCH": {11},
    "AIS": {4},
}
"""The fields that always count if a mapping needed them and could not convert them."""
_NEUTRAL_VALUES: Final = {
    **dict.fromkeys((("IAM", 6), ("DG1", 21), ("PR1", 20), ("RXA", 21)), "A U X"),
    ("DG1", 6): "A W F P S AD BD DD ED EL ND ADMITTING WORKING FINAL PRIMARY SECONDARY",
    ("PRB", 1): "AD UP CO UC LI UN",
    ("OBX", 22): "EVN",
    ("SPM", 11): "P",
    ("TXA", 19): "AV UN",
    ("TQ1", 9): "S A R",
    ("TQ1", 12): "S A",
    ("ORC", 1): "NW OK RE SC XO XX XR RO RF AF CH PA NA SN SR SS RL OE OR PY CN LI UN FU OF",
}
"""The codes that only confirm what a reader of the record assumes."""
_DOSAGE: Final = Aspect.DOSE | Aspect.TIMING
_MEANINGS: Final = {
    **dict.fromkeys((("RXE", 1), ("ORC", 7), ("OBR", 27)), ("Quantity and timing", _DOSAGE)),
    ("TQ1", 0): ("Quantity and timing", _DOSAGE),
    ("TQ1", 2): ("Quantity each time", Aspect.DOSE),
    ("TQ1", 3): ("Repeat pattern", Aspect.TIMING),
    **{("TQ1", field): ("Timing", Aspect.TIMING) for field in (4, 5, 6, 7, 8, 12, 13, 14)},
    ("TQ2", 0): ("Relation to another order", Aspect.TIMING),
    **dict.fromkeys((("RXO", 2), ("RXO", 3), ("RXE", 3), ("RXE", 4), ("RXA", 6)), ("Dose", Aspect.DOSE)),
    **dict.fromkeys((("RXO", 17), ("RXE", 22)), ("Time over which the dose is given", Aspect.DOSE)),
    **dict.fromkeys((("RXO", 21), ("RXE", 23)), ("Rate", Aspect.DOSE)),
    **dict.fromkeys((("RXO", 23), ("RXE", 19), ("RXD", 12)), ("Daily dose", Aspect.NONE)),
    **dict.fromkeys(
        (("ORC", 1), ("ORC", 5), ("ORC", 25), ("RXA", 20), ("RXA", 21)), ("Status", Aspect.STATUS)
    ),
    **dict.fromkeys(
        (("OBR", 25), ("OBX", 11), ("IAM", 17), ("PRB", 13), ("PRB", 14)), ("Status", Aspect.STATUS)
    ),
    **dict.fromkeys((("OBR", 7), ("OBX", 14), ("SPM", 17), ("RXA", 3), ("RXD", 3)), ("Time", Aspect.NONE)),
    **dict.fromkeys((("AL1", 4), ("IAM", 4), ("IAR", 2)), ("Severity", Aspect.NONE)),
    ("ORC", 15): ("Effective from", Aspect.NONE),
    ("OBX", 5): ("Value", Aspect.NONE),
    ("OBX", 22): ("Mood", Aspect.RESULT),
    ("RXR", 0): ("Route", Aspect.NONE),
    ("SPM", 11): ("Role of the specimen", Aspect.NONE),
    ("NTE", 0): ("Comment", Aspect.NONE),
}
"""The name of a field, or of a whole segment (0), and the values that mislead without it."""
_TIMING_FIELDS: Final = frozenset({("RXE", 1), ("ORC", 7), ("OBR", 27), ("TQ1", 3)})
"""The fields in which every component is clinical. Elsewhere, an unused component is a detail of a code or name."""
_HIGH_HARM: Final = ("AL1", "IA", "RX", "TQ", "ORC", "OBX", "OBR", "PDA", "PID", "CON", "ARV")
_LOW_HARM: Final = ("SCH", "AI", "PV1", "RF1", "RQD")
TOPICS: Final = {
    **dict.fromkeys(("AL1", "IAM"), "Allergy"),
    **dict.fromkeys(("RXO", "RXE", "RXD", "RXG", "RXA"), "Medication or vaccination"),
    **dict.fromkeys(("DG1", "PRB"), "Problem"),
    **dict.fromkeys(("ODS", "ODT"), "Diet order"),
    "OBX": "Result",
    "PR1": "Procedure",
    "PDA": "Death report",
}
"""The segments that state a fact of their own. If no record has or quotes one, a Flag with this topic does."""
_DAY_DIGITS: Final = 8


def is_clinical_segment(segment: Segment) -> bool:
    """Return whether a segment that was not converted at all is clinical. A local Z segment is not."""
    if segment.name in _ORDER_SEGMENTS:
        return segment.is_of_order
    return segment.name not in _ADMINISTRATIVE and not segment.name.startswith("Z")


def is_clinical_field(segment: Segment, leftover: Leftover, header: Segment) -> bool:
    """Return whether an unconverted value of a converted segment is clinical. `header` is the message's MSH."""
    name, position = segment.name, (segment.name, leftover.field)
    if leftover.reason and leftover.field in _CLINICAL_IF_REPORTED.get(name, ()):
        return True
    if (name in _ORDER_SEGMENTS or position == ("OBR", 27)) and not segment.is_of_order:
        return False
    if position in _TIMING_FIELDS:
        # The third component of a coded pattern is the name of its code system.
        return position != ("TQ1", 3) or leftover.component not in (1, 3)
    code = segment.peek(leftover.field, 1, leftover.repetition or 1).upper()
    if leftover.component or code in _NEUTRAL_VALUES.get(position, "").split():
        return False
    if position == ("OBX", 6):
        # A unit means nothing without a number, such as beside the name of an organism.
        return any(map(str.isdigit, segment.peek(5, 2) or segment.source(5)))
    if position == ("ORC", 15):
        # A change that has taken effect is expressed by the order's status.
        return code[:_DAY_DIGITS] > header.peek(7)[:_DAY_DIGITS]
    if name in _HARMLESS_FIELDS:
        return leftover.field not in _HARMLESS_FIELDS[name]
    return leftover.field in _CLINICAL_FIELDS.get(name, ())


def meaning(segment: Segment, field: int) -> tuple[str, Aspect]:
    """Return the name of a field, if it is known, and the values that it affects. Field 0 is the whole segment."""
    return _MEANINGS.get((segment.name, field), ("", Aspect.NONE))


def harm(segment: Segment) -> Harm:
    """Return a segment's rank. Allergies, medications, orders, results, deaths and opt-outs come first."""
    if segment.name.startswith(_HIGH_HARM):
        return Harm.HIGH
    return Harm.LOW if segment.name.startswith(_LOW_HARM) else Harm.MEDIUM
