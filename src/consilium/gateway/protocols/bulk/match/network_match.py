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
from consilium.gateway.protocols.bulk.match.local_match import Hidden
from consilium.ledger.errors import Refused

CARD_SYSTEM: Final = "urn:consilium:card"
KEY_SYSTEM: Final = "urn:consilium:one-time-key"
NUMBERS_MAX: Final = 3
"""The maximum number of national identifiers per request. Each causes a query to all institutions."""


class ReachableInstitutions(NamedTuple):
    """The reachable institutions, and the number that did not respond."""

    members: Sequence[Member]
    unreachable_count: int = 0


Members = Callable[[], Awaitable[ReachableInstitutions]]

COMPARE_WARNING: Final = (
    "Matched by a national identifier, which does not prove identity: compare name and birth date with the "
    "records."
)
SEVERAL_MATCHES_WARNING: Final = (
    "Several accounts have this identifier. Confirm the correct account before you record anything."
)
UNVERIFIED_CARD_WARNING: Final = "The card does not prove that the patient is present:"
INCOMPLETE_WARNING: Final = "Not every institution answered."


async def no_institutions() -> ReachableInstitutions:
    """Return an empty set of institutions."""
    return ReachableInstitutions(())


@dataclass(frozen=True, slots=True)
class NetworkMatchResult:
    """The matched patient or None, with warnings for the requester."""

    patient: bytes | None = None
    notes: tuple[str, ...] = ()


async def find_on_network(
    patient_resource: Mapping[str, Any], session: Session, fetch_members: Members, find_hidden: Hidden
) -> NetworkMatchResult:
    """Find a patient by the identifiers of a valid Patient. A search by national identifier omits hidden accounts.

    Raises:
        Refused: `patients.*` or `genesis.wrong_network`.
    """
    numbers = []
    for identifier in parts(patient_resource.get("identifier")):
        system, value = text(identifier.get("system")), text(identifier.get("value"))
        if system == CARD_SYSTEM:
            return _card_match(await patients.read_card(session, value))
        if system == KEY_SYSTEM:
            return _card_match(await patients.take_card(session, value, (await fetch_members()).members))
        number = number_of_identifier(system, value) if value else None
        if number is not None:
            numbers.append(number)
    if len(numbers) > NUMBERS_MAX:
        raise Refused(
            "gateway.bad_request", f"{len(numbers)} national identifiers; the limit is {NUMBERS_MAX}"
        )
    warnings: dict[str, None] = {}
    matched_accounts: set[bytes] = set()
    reachable = await fetch_members() if numbers else ReachableInstitutions(())
    for number in numbers:
        lookup_result = await patients.find(session, number, reachable.members, partial=True)
        matched_accounts |= {match.patient for match in lookup_result.matches}
        if lookup_result.faults or reachable.unreachable_count:
            warnings[INCOMPLETE_WARNING] = None
    matched_accounts -= await find_hidden(matched_accounts)
    if len(matched_accounts) == 1:
        return NetworkMatchResult(matched_accounts.pop(), (COMPARE_WARNING, *warnings))
    return NetworkMatchResult(None, (*([SEVERAL_MATCHES_WARNING] if matched_accounts else []), *warnings))


def _card_match(presented_card: Shown) -> NetworkMatchResult:
    return (
        NetworkMatchResult(presented_card.patient)
        if presented_card.verified
        else NetworkMatchResult(None, (f"{UNVERIFIED_CARD_WARNING} {presented_card.why}.",))
    )
