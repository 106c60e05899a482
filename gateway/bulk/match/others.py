"""Finds a patient who is new to the institution, as `consilium patients find` does: by a card or a one-time key that
the patient shows, or by an official number.

In a Patient these are identifiers: CARD_SYSTEM for the text of a card, KEY_SYSTEM for a one-time key, and HL7's systems
for official numbers. No institution learns a number, and each logs the question.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member, Shown
from consilium.client.session import Session
from consilium.formats.fhir.values import parts, text
from consilium.formats.national_identifiers import number_of_identifier
from consilium.ledger.errors import Refused

CARD_SYSTEM: Final = "urn:consilium:card"
KEY_SYSTEM: Final = "urn:consilium:one-time-key"
NUMBERS_MAX: Final = 3
"""Of one Patient: each is a question to all institutions."""


class Asked(NamedTuple):
    """The institutions that can be asked, and how many do not answer."""

    members: Sequence[Member]
    silent: int = 0


Members = Callable[[], Awaitable[Asked]]

COMPARE: Final = (
    "Found by an official number, which does not show who brings it: compare name and birth date with "
    "the records."
)
SEVERAL: Final = "Several accounts have this number. Find out whose is whose before you record anything."
NOT_SHOWN: Final = "The card does not show that the patient is there:"
MISSING: Final = "Not every institution answered."


async def nobody() -> Asked:
    """No institution."""
    return Asked(())


@dataclass(frozen=True, slots=True)
class Answer:
    """The patient, or None; and what whoever asks should know."""

    patient: bytes | None = None
    notes: tuple[str, ...] = ()


async def find_others(patient: Mapping[str, Any], session: Session, members: Members) -> Answer:
    """Whom the identifiers of a valid Patient name. Raises Refused `patients.*`, `genesis.wrong_network`."""
    numbers = []
    for one in parts(patient.get("identifier")):
        system, value = text(one.get("system")), text(one.get("value"))
        if system == CARD_SYSTEM:
            return _shown(await patients.read_card(session, value))
        if system == KEY_SYSTEM:
            return _shown(await patients.take_card(session, value, (await members()).members))
        number = number_of_identifier(system, value) if value else None
        if number is not None:
            numbers.append(number)
    if len(numbers) > NUMBERS_MAX:
        raise Refused("gateway.bad_request", f"{len(numbers)} official numbers; at most {NUMBERS_MAX}")
    notes: dict[str, None] = {}
    found: set[bytes] = set()
    asked = await members() if numbers else Asked(())
    for number in numbers:
        answer = await patients.find(session, number, asked.members, partial=True)
        found |= {one.patient for one in answer.matches}
        if answer.faults or asked.silent:
            notes[MISSING] = None
    if len(found) == 1:
        return Answer(found.pop(), (COMPARE, *notes))
    return Answer(None, (*([SEVERAL] if found else []), *notes))


def _shown(found: Shown) -> Answer:
    return Answer(found.patient) if found.verified else Answer(None, (f"{NOT_SHOWN} {found.why}.",))
