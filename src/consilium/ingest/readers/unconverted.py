"""Content of a source document that a reader did not convert.

A reader either uses a value or reports it here. `consilium convert` lists every report, and clinical content also
sends the document to the review queue.
"""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Unconverted:
    """One segment, field or entry that is missing from the converted resources.

    Attributes:
        location: Its place in the source's own notation: `line 3, OBX[2]-17`, or an XPath.
        value: Its content as the source has it. This is patient data, and must not be logged.
        reason: Why it was not converted.
        is_clinical: Whether a clinician could miss it in the chart. Administrative details are not clinical.
    """

    location: str
    value: str = field(repr=False)
    reason: str
    is_clinical: bool = False
