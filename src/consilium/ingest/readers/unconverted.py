"""Content of a source document that a reader did not convert.

A reader either uses a value or reports it here. `consilium convert` lists every report. Clinical content also sends the
document to the review queue, and marks the record that it belongs to (`marking.py`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Flag, StrEnum, auto


class Aspect(Flag):
    """The structured values of a record that would mislead without an unconverted part."""

    NONE = 0
    DOSE = auto()
    TIMING = auto()
    STATUS = auto()
    RESULT = auto()


class Harm(StrEnum):
    """How much a patient can be harmed while content waits for review. The most serious level comes first."""

    HIGH = "high"
    MEDIUM = "medium"
    LOW = "low"

    @property
    def rank(self) -> int:
        """The level's position, which is 0 for the most serious."""
        return list(Harm).index(self)


@dataclass(frozen=True, slots=True)
class Unconverted:
    """One segment, field or entry that is missing from the converted resources.

    Attributes:
        location: Its place in the source's own notation: `line 3, OBX[2]-17`, or an XPath.
        value: Its content as the source has it. This is patient data, and must not be logged.
        reason: Why it was not converted.
        is_clinical: Whether a clinician could miss it in the chart. Administrative details are not clinical.
        harm: Its rank in the review queue, if it is clinical.
    """

    location: str
    value: str = field(repr=False)
    reason: str
    is_clinical: bool = False
    harm: Harm = Harm.MEDIUM


@dataclass(frozen=True, slots=True)
class Quotation:
    """Unconverted clinical content, as the record that it belongs to shows it.

    Attributes:
        text: The source's content, with the name of its field.
        affects: The structured values that the record must omit.
        codings: The systems and codes in the content, which the classifier cannot find in a text.
    """

    text: str = field(repr=False)
    affects: Aspect = Aspect.NONE
    codings: tuple[tuple[str, str], ...] = field(default=(), repr=False)
