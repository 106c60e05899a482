"""What is wrong with a document, all of it at once: who corrects it does not want to send it ten times."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.supply.errors import BAD_DOCUMENT
from consilium.ledger.api import Refused

FAULTS_MAX: Final = 1_000
"""Of one document. A program that writes one thing wrong writes it wrong in every event."""
FAULTS_SAID_MAX: Final = 12
"""In the message; `NotValid.faults` has them all."""
SAID_CHARS_MAX: Final = 120
"""Of a value that a message repeats."""


class Fault(NamedTuple):
    """Where, as in `eventList[3].action`, and what is wrong there."""

    place: str
    text: str

    def __str__(self) -> str:
        return f"{self.place}: {self.text}" if self.place else self.text


class NotValid(Refused):
    """The refusal of a document, with each of its faults."""

    def __init__(self, faults: list[Fault]) -> None:
        self.faults = tuple(faults)
        said = [str(one) for one in faults[:FAULTS_SAID_MAX]]
        if len(faults) > FAULTS_SAID_MAX:
            said.append(f"and {len(faults) - FAULTS_SAID_MAX} more")
        super().__init__(BAD_DOCUMENT.code, "; ".join(said))


class Faults:
    """Those found so far."""

    def __init__(self) -> None:
        self.found: list[Fault] = []

    def add(self, place: str, text: str) -> None:
        """Raises NotValid where there are too many to go on."""
        self.found.append(Fault(place, text))
        if len(self.found) >= FAULTS_MAX:
            raise NotValid(self.found)

    def require_none(self) -> None:
        """Raises NotValid where there are any."""
        if self.found:
            raise NotValid(self.found)


def said(value: object) -> str:
    """A value as a message repeats it."""
    text = value if isinstance(value, str) else str(value)
    return repr(text if len(text) <= SAID_CHARS_MAX else text[:SAID_CHARS_MAX] + "…")
