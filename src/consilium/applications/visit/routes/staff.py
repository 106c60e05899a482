"""The portal actions with which clinicians manage visits on behalf of their clinic (`appkit.staff_actions`).

Clinicians sign on their own device: offers with their licence's key, and outcomes with their session key. The
clinic submits them. Each clinician can see and change only their own offers and visits.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final

import msgspec

from consilium.appkit import Desk, staff_actions
from consilium.applications.visit import client, contract
from consilium.ledger.api import OPERATION_BODY_BYTES_MAX, codec

LETTERS_MAX: Final = contract.PLACES_MAX
"""The maximum number of booking notes in one request."""

Id = Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]
Body = Annotated[str, msgspec.Meta(pattern=r"^([0-9a-f]{2})+\Z", max_length=2 * OPERATION_BODY_BYTES_MAX)]


class Offering(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with the hexadecimal body of a `visit.offer` that the practitioner co-signed."""

    body: Body


class OfOffer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one of the clinician's own offers."""

    offer: Id


class OfVisit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about one of the clinician's own visits."""

    visit: Id


class OfVisits(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request about several of the clinician's own visits."""

    visits: Annotated[list[Id], msgspec.Meta(max_length=LETTERS_MAX)]


class Ending(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request with a signed `visit.end` body and, if the patient signed too, a `visit.confirm` body."""

    end: Body
    confirm: Body | None = None


class Comes(msgspec.Struct, frozen=True):
    """A patient's booking details, which are empty if the note has not arrived or cannot be decrypted.

    `patient` is their account id in hexadecimal, if they want notes in their chart.
    """

    visit: str
    name: str = ""
    born: str = ""
    contact: str = ""
    reason: str = ""
    patient: str = ""


class Done(msgspec.Struct, frozen=True):
    """The response to a successful action, with the block time at which it was committed."""

    time_ms: int


async def offer(desk: Desk, asked: Offering) -> Done:
    """Submit an offer that the logged-in clinician signed."""
    body = codec.decode(bytes.fromhex(asked.body), contract.Offer, OPERATION_BODY_BYTES_MAX)
    if body.witness is None or body.witness.identity != desk.person:
        raise contract.NOT_LICENSED("the offer was not signed by the logged-in clinician")
    return Done((await client.offer_signed(desk.session, body)).time_ms)


async def withdraw(desk: Desk, asked: OfOffer) -> Done:
    """Close one of the clinician's offers to new bookings."""
    offered = await desk.session.state(contract.OFFERS, bytes.fromhex(asked.offer))
    _require_own(desk, offered)
    return Done((await client.withdraw(desk.session, bytes.fromhex(asked.offer))).time_ms)


async def cancel(desk: Desk, asked: OfVisit) -> Done:
    """Cancel one of the clinician's visits at no charge to the patient."""
    await _own_visit(desk, bytes.fromhex(asked.visit))
    return Done((await client.cancel(desk.session, bytes.fromhex(asked.visit))).time_ms)


async def end(desk: Desk, asked: Ending) -> Done:
    """Record a visit as completed or missed.

    With the patient's confirmation, the same transaction collects the fee.
    """
    body = codec.decode(bytes.fromhex(asked.end), contract.End, OPERATION_BODY_BYTES_MAX)
    await _own_visit(desk, body.visit)
    agreed = None
    if asked.confirm is not None:
        agreed = codec.decode(bytes.fromhex(asked.confirm), contract.Confirm, OPERATION_BODY_BYTES_MAX)
    return Done((await client.end_signed(desk.session, body, agreed)).time_ms)


async def comes(desk: Desk, asked: OfVisits) -> list[Comes]:
    """Return the booking details of these visits, in request order."""
    found = await client.load_visits(desk.session, [bytes.fromhex(visit) for visit in asked.visits])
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


async def _own_visit(desk: Desk, identifier: bytes) -> client.VisitDetails:
    """Return a visit after checking that it belongs to the logged-in clinician."""
    found = await client.show(desk.session, identifier)
    _require_own(desk, found.offer)
    return found


def _require_own(desk: Desk, offered: contract.Offered | None) -> None:
    if offered is None:
        raise contract.UNKNOWN("the offer")
    if (offered.clinic, offered.practitioner) != (desk.session.identity, desk.person):
        raise contract.NOT_THE_CLINIC("the offer belongs to another clinician")
