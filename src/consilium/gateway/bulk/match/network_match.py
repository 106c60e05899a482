"""Find a patient on the network by card, one-time key or national identifier, as `consilium patients find` does.

Each is given as a Patient identifier, with CARD_SYSTEM, KEY_SYSTEM or the HL7 system of the national identifier.
The other institutions log each lookup but do not learn the identifier.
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
from consilium.gateway.bulk.match.local_match import Hidden
from consilium.ledger.errors import Refused

CARD_SYSTEM: Final = "urn:consilium:card"
KEY_SYSTEM: Final = "urn:consilium:one-time-key"
NUMBERS_MAX: Final = 3
"""The maximum number of national identifiers per request. Each causes a query to all institutions."""


class ReachableInstitutions(NamedTuple):
    """The reachable institutions, and the number that did not respond."""

    members: Sequence[Member]
    silent: int = 0


Members = Callable[[], Awaitable[ReachableInstitutions]]

COMPARE: Final = (
    "Matched by a national identifier, which does not prove identity: compare name and birth date with the "
    "records."
)
SEVERAL: Final = (
    "Several accounts have this identifier. Confirm the correct account before you record anything."
)
NOT_SHOWN: Final = "The card does not prove that the patient is present:"
MISSING: Final = "Not every institution answered."


async def nobody() -> ReachableInstitutions:
    """Return an empty set of institutions."""
    return ReachableInstitutions(())


@dataclass(frozen=True, slots=True)
class NetworkMatchResult:
    """The matched patient or None, with warnings for the requester."""

    patient: bytes | None = None
    notes: tuple[str, ...] = ()


async def find_others(
    patient: Mapping[str, Any], session: Session, members: Members, hidden: Hidden
) -> NetworkMatchResult:
    """Find a patient by the identifiers of a valid Patient. A national identifier finds no hidden account.

    Raises:
        Refused: `patients.*` or `genesis.wrong_network`.
    """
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
        raise Refused(
            "gateway.bad_request", f"{len(numbers)} national identifiers; the limit is {NUMBERS_MAX}"
        )
    notes: dict[str, None] = {}
    found: set[bytes] = set()
    asked = await members() if numbers else ReachableInstitutions(())
    for number in numbers:
        answer = await patients.find(session, number, asked.members, partial=True)
        found |= {one.patient for one in answer.matches}
        if answer.faults or asked.silent:
            notes[MISSING] = None
    found -= await hidden(found)
    if len(found) == 1:
        return NetworkMatchResult(found.pop(), (COMPARE, *notes))
    return NetworkMatchResult(None, (*([SEVERAL] if found else []), *notes))


def _shown(found: Shown) -> NetworkMatchResult:
    return (
        NetworkMatchResult(found.patient)
        if found.verified
        else NetworkMatchResult(None, (f"{NOT_SHOWN} {found.why}.",))
    )
