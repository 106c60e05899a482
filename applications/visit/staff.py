"""What clinicians do about visits at the portal, in the name of their clinic (`appkit.staff_actions`).

They sign on their own device: hours with the key of their licence, and the end of a visit with the desk's key. The
clinic hands it in. Everybody sees and does what is about their own hours, and about nobody else's.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.appkit import Desk, staff_actions
from consilium.applications.visit import client, contract
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, codec

LETTERS_MAX: Final = contract.PLACES_MAX
"""That are asked for at a time."""

Id = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]
Body = Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{2})+\Z", max_length=2 * OPERATION_BODY_BYTES_MAX)]


class Offering(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a `visit.offer` (hexadecimal), which the practitioner attested."""

    body: Body


class OfOffer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Hours of one's own."""

    offer: Id


class OfVisit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A visit in one's own hours."""

    visit: Id


class OfVisits(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Visits in one's own hours."""

    visits: Annotated[list[Id], msgspec.Meta(max_length=LETTERS_MAX)]


class Ending(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The body of a `visit.end`, with the desk's word; and that of a `visit.confirm`, where the patient signed too."""

    end: Body
    confirm: Body | None = None


class Comes(msgspec.Struct, frozen=True):
    """Who comes, as they wrote it. `patient` is their account here (hexadecimal), if they want notes in their chart;
    all is empty where the letter is not there yet, or does not open."""

    visit: str
    name: str = ""
    born: str = ""
    contact: str = ""
    reason: str = ""
    patient: str = ""


class Done(msgspec.Struct, frozen=True):
    """It stands on the ledger, since that block time."""

    time_ms: int


async def offer(desk: Desk, asked: Offering) -> Done:
    """Offer hours that whoever is logged in signed."""
    body = codec.decode(bytes.fromhex(asked.body), contract.Offer, OPERATION_BODY_BYTES_MAX)
    if body.witness is None or body.witness.identity != desk.person:
        raise contract.NOT_LICENSED("somebody else is logged in")
    return Done((await client.offer_signed(desk.session, body)).time_ms)


async def withdraw(desk: Desk, asked: OfOffer) -> Done:
    """Let nobody book these hours any more."""
    offered = await desk.session.state(contract.OFFERS, bytes.fromhex(asked.offer))
    _require_own(desk, offered)
    return Done((await client.withdraw(desk.session, bytes.fromhex(asked.offer))).time_ms)


async def cancel(desk: Desk, asked: OfVisit) -> Done:
    """Call a visit off: nothing is owed for it."""
    await _own_visit(desk, bytes.fromhex(asked.visit))
    return Done((await client.cancel(desk.session, bytes.fromhex(asked.visit))).time_ms)


async def end(desk: Desk, asked: Ending) -> Done:
    """Say that a visit took place, or that nobody came. With the patient's word it is settled, and the fee the
    clinic's, in the same transaction."""
    body = codec.decode(bytes.fromhex(asked.end), contract.End, OPERATION_BODY_BYTES_MAX)
    await _own_visit(desk, body.visit)
    agreed = None
    if asked.confirm is not None:
        agreed = codec.decode(bytes.fromhex(asked.confirm), contract.Confirm, OPERATION_BODY_BYTES_MAX)
    return Done((await client.end_signed(desk.session, body, agreed)).time_ms)


async def comes(desk: Desk, asked: OfVisits) -> list[Comes]:
    """Who comes, and why, in the order in which it was asked."""
    found = await client.look(desk.session, [bytes.fromhex(visit) for visit in asked.visits])
    for one in found:
        _require_own(desk, one.offer)
    letters = await client.letters_of(desk.session, found)
    return [_comes(one.id, letters.get(one.id)) for one in found]


ACTS: Final[Mapping[str, staff_actions.Act]] = {
    "offer": staff_actions.Act(Offering, offer),
    "withdraw": staff_actions.Act(OfOffer, withdraw),
    "comes": staff_actions.Act(OfVisits, comes),
    "end": staff_actions.Act(Ending, end),
    "cancel": staff_actions.Act(OfVisit, cancel),
}


def _comes(visit: bytes, wrote: client.Letter | None) -> Comes:
    if wrote is None:
        return Comes(visit.hex())
    patient = "" if wrote.patient is None else wrote.patient.hex()
    return Comes(visit.hex(), wrote.name, wrote.born, wrote.contact, wrote.reason, patient)


async def _own_visit(desk: Desk, identifier: bytes) -> client.Found:
    """A visit in the hours of whoever is logged in."""
    found = await client.show(desk.session, identifier)
    _require_own(desk, found.offer)
    return found


def _require_own(desk: Desk, offered: contract.Offered | None) -> None:
    if offered is None:
        raise contract.UNKNOWN("the hours")
    if (offered.clinic, offered.practitioner) != (desk.session.identity, desk.person):
        raise contract.NOT_THE_CLINIC("these are somebody else's hours")
