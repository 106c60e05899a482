"""Collect all faults of a document, so that its author can correct them in one pass."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.supply.errors import BAD_DOCUMENT
from consilium.ledger.api import Refused

FAULTS_MAX: Final = 1_000
"""The maximum number of faults for one document. A faulty exporter repeats its mistake in every event."""
FAULTS_IN_MESSAGE_MAX: Final = 12
"""The maximum number of faults in the message. `NotValid.faults` has all of them."""
QUOTED_CHARS_MAX: Final = 120
"""The maximum length of a value that a message quotes."""


class Fault(NamedTuple):
    """A fault's path, such as `eventList[3].action`, and its description."""

    path: str
    text: str

    def __str__(self) -> str:
        return f"{self.path}: {self.text}" if self.path else self.text


class NotValid(Refused):
    """The error for an invalid document, with all of its faults."""

    def __init__(self, faults: list[Fault]) -> None:
        self.faults = tuple(faults)
        descriptions = [str(fault) for fault in faults[:FAULTS_IN_MESSAGE_MAX]]
        if len(faults) > FAULTS_IN_MESSAGE_MAX:
            descriptions.append(f"and {len(faults) - FAULTS_IN_MESSAGE_MAX} more")
        super().__init__(BAD_DOCUMENT.code, "; ".join(descriptions))


class Faults:
    """The faults that have been found in a document so far."""

    def __init__(self) -> None:
        self.recorded: list[Fault] = []

    def add(self, path: str, description: str) -> None:
        """Record a fault. Raises NotValid when the limit is reached."""
        self.recorded.append(Fault(path, description))
        if len(self.recorded) >= FAULTS_MAX:
            raise NotValid(self.recorded)

    def require_none(self) -> None:
        """Raise NotValid if any fault has been recorded."""
        if self.recorded:
            raise NotValid(self.recorded)


def quote_value(value: object) -> str:
    """Quote a value for a message, truncating it if it is long."""
    text = value if isinstance(value, str) else str(value)
    return repr(text if len(text) <= QUOTED_CHARS_MAX else text[:QUOTED_CHARS_MAX] + "…")
