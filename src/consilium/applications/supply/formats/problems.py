"""Collect all faults of a document, so that its author can correct them in one pass."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.supply.errors import BAD_DOCUMENT
from consilium.ledger.api import Refused

FAULTS_MAX: Final = 1_000
"""The maximum number of faults for one document. A faulty exporter repeats its mistake in every event."""
FAULTS_SAID_MAX: Final = 12
"""The maximum number of faults in the message. `NotValid.faults` has all of them."""
SAID_CHARS_MAX: Final = 120
"""The maximum length of a value that a message quotes."""


class Fault(NamedTuple):
    """A fault's path, such as `eventList[3].action`, and its description."""

    place: str
    text: str

    def __str__(self) -> str:
        return f"{self.place}: {self.text}" if self.place else self.text


class NotValid(Refused):
    """The error for an invalid document, with all of its faults."""

    def __init__(self, faults: list[Fault]) -> None:
        self.faults = tuple(faults)
        said = [str(one) for one in faults[:FAULTS_SAID_MAX]]
        if len(faults) > FAULTS_SAID_MAX:
            said.append(f"and {len(faults) - FAULTS_SAID_MAX} more")
        super().__init__(BAD_DOCUMENT.code, "; ".join(said))


class Faults:
    """The faults that have been found in a document so far."""

    def __init__(self) -> None:
        self.found: list[Fault] = []

    def add(self, place: str, text: str) -> None:
        """Record a fault. Raises NotValid when the limit is reached."""
        self.found.append(Fault(place, text))
        if len(self.found) >= FAULTS_MAX:
            raise NotValid(self.found)

    def require_none(self) -> None:
        """Raise NotValid if any fault has been recorded."""
        if self.found:
            raise NotValid(self.found)


def said(value: object) -> str:
    """Quote a value for a message, truncating it if it is long."""
    text = value if isinstance(value, str) else str(value)
    return repr(text if len(text) <= SAID_CHARS_MAX else text[:SAID_CHARS_MAX] + "…")
