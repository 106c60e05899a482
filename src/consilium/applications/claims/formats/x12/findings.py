"""Collect the errors and the notes of one transaction."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from msgspec.structs import replace

from consilium.applications.claims.formats.x12.model.envelopes import Problem
from consilium.applications.claims.formats.x12.syntax import Elements, element

ERRORS_MAX: Final = 100
NOTES_MAX: Final = 100
VALUE_CHARS_MAX: Final = 99
SEGMENT_ID: Final = re.compile(r"[A-Z][A-Z0-9]{1,2}")


def printable_id(segment_id: str) -> str:
    """Return a segment id that is safe to print. A malformed id might be patient data, so it becomes a placeholder."""
    return segment_id if SEGMENT_ID.fullmatch(segment_id) else "???"


class Findings:
    """The errors and notes of a transaction. An index counts segments from ST, which has the index 0."""

    def __init__(self, segments: Sequence[Elements]) -> None:
        self._segments = segments
        self._errors: dict[tuple[int, str, int, int], Problem] = {}
        self.notes: dict[str, None] = {}

    @property
    def errors(self) -> list[Problem]:
        """The errors in file order. Each position in the file has at most one error."""
        return [self._errors[position] for position in sorted(self._errors)]

    def note(self, text: str) -> None:
        """Record a note, which is a remark that does not cause the transaction to be rejected."""
        if len(self.notes) < NOTES_MAX:
            self.notes[text] = None

    def segment_error(self, index: int, segment_id: str, code: str, reason: str) -> None:
        """Record a segment error, which a 999 reports in IK3. For a missing segment, `index` is that of the next
        segment.
        """
        name = printable_id(segment_id)
        message = f"{name} at segment {index + 1} {reason}."
        self._add(
            index, Problem(reported_in="IK3", code=code, message=message, segment=name, position=index + 1)
        )

    def element_error(
        self, index: int, position: tuple[int, int], code: str, reason: str, value: str = ""
    ) -> None:
        """Record an error for IK4. `position` is the element and the component, or 0 for the whole element."""
        name, (number, component) = printable_id(self._segments[index][0]), position
        label = f"{name}{number:02}-{component}" if component else f"{name}{number:02}"
        problem = Problem(
            reported_in="IK4",
            code=code,
            message=f"{label} at segment {index + 1} {reason}.",
            segment=name,
            position=index + 1,
            element=number,
            component=component,
            value=value[:VALUE_CHARS_MAX],
        )
        if (index, name, number, 0) not in self._errors:
            self._add(index, problem)

    def _add(self, index: int, problem: Problem) -> None:
        position = (index, problem.segment, problem.element, problem.component)
        if position not in self._errors and len(self._errors) < ERRORS_MAX:
            is_missing = problem.reported_in == "IK3" and problem.code in ("3", "I7")
            self._errors[position] = replace(problem, claim_id=self._claim_id(index - is_missing))

    @property
    def is_full(self) -> bool:
        """Whether further errors are no longer recorded."""
        return len(self._errors) >= ERRORS_MAX

    def _claim_id(self, index: int) -> str:
        for earlier_index in range(min(index, len(self._segments) - 1), 0, -1):
            segment = self._segments[earlier_index]
            if segment[0] in ("CLM", "HL"):
                return element(segment, 1)[:VALUE_CHARS_MAX] if segment[0] == "CLM" else ""
        return ""
