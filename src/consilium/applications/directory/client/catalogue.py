"""Load the current listings, without the clinicians who are unlicensed, and join them with free slots."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from consilium.appkit import FreeSlot, hooks
from consilium.applications.directory import contract
from consilium.applications.directory.formats import listing
from consilium.applications.directory.formats.listing import Resource, Resources, linked, of_type
from consilium.client import CertifiedState, Session, credentials, in_parts, published_documents
from consilium.contracts.api import DAY_MS, documents, identity
from consilium.formats import dates
from consilium.ledger.api import Refused, StateReader

HORIZON_MS: Final = 28 * DAY_MS
"""How far ahead the directory shows slots."""
_UNREADABLE: Final = ("directory.bad_listing", "documents.withdrawn")


class Schedule(NamedTuple):
    """One clinician's free slots for one service at one location. A virtual service may have no location."""

    service: Resource
    practitioner: Resource
    location: Resource | None
    slots: list[FreeSlot]


@dataclass(frozen=True, slots=True)
class Listing:
    """What the directory shows of an institution. If its document is unreadable, `problem` says why."""

    institution: bytes
    listed: contract.Listed
    resources: Resources
    schedules: list[Schedule]
    problem: str = ""


async def listings(session: Session) -> list[Listing]:
    """Load every current listing, so that the node cannot tell which one is of interest.

    Returns:
        The listings of active institutions that have not lapsed.
    """
    time_ms = await session.tip_ms()

    def current(state: StateReader) -> list[tuple[bytes, contract.Listed]]:
        found = [(one, contract.LISTINGS.get(state, one)) for one in documents.publishers(state)]
        return [
            (institution, listed)
            for institution, listed in found
            if listed and time_ms < listed.until_ms and identity.standing(state, institution) is None
        ]

    return await in_parts(await CertifiedState(session.rpc).judge(current), partial(_load, session, time_ms))


async def _load(session: Session, time_ms: int, entry: tuple[bytes, contract.Listed]) -> Listing:
    institution, listed = entry
    try:
        _, raw = await published_documents.fetch(session.rpc, listed.document)
        resources = await asyncio.to_thread(listing.read, raw)
    except Refused as refusal:
        if refusal.code not in _UNREADABLE:
            raise
        return Listing(institution, listed, {}, [], refusal.words)
    resources = listing.in_use(resources, dates.format_instant(time_ms).partition("T")[0])
    slots: dict[str, list[FreeSlot]] = {}
    for region in sorted({"", *map(listing.region_of, of_type(resources, "Location"))}):
        slots[region] = []
        for find in hooks.FREE_SLOTS.providers():
            slots[region] += await find(session, institution, time_ms + HORIZON_MS, region)
    practitioners, with_slots = of_type(resources, "Practitioner"), {one.practitioner for one in slots[""]}

    async def is_shown(practitioner: Resource) -> bool:
        # Without the check for employment or slots, a listing could borrow any stranger's licence.
        person = listing.identity_of(practitioner) or b""
        if not await credentials.is_licensed(session, person):
            return False
        return person in with_slots or (await session.identity_of(person)).sponsor == institution

    for practitioner, is_kept in zip(practitioners, await in_parts(practitioners, is_shown), strict=True):
        if not is_kept:
            del resources[listing.reference_to(practitioner)]
    for role in of_type(resources, "PractitionerRole"):
        if not linked(resources, role, "practitioner"):
            del resources[listing.reference_to(role)]
    return Listing(institution, listed, resources, _schedules(resources, slots))


def _schedules(resources: Resources, slots: dict[str, list[FreeSlot]]) -> list[Schedule]:
    found: dict[tuple[str, ...], Schedule] = {}
    for role in of_type(resources, "PractitionerRole"):
        (practitioner,) = linked(resources, role, "practitioner")
        person, own = listing.identity_of(practitioner), linked(resources, role, "location")
        for service in linked(resources, role, "healthcareService"):
            locations = linked(resources, service, "location")
            ids = {one["id"] for one in locations}
            places: list[Resource | None] = [*([one for one in own if one["id"] in ids] or own or locations)]
            for location in places or [None]:
                region = listing.region_of(location) if location else ""
                free = [one for one in slots.get(region, ()) if one.practitioner == person]
                key = (service["id"], practitioner["id"], location["id"] if location else "")
                found[key] = Schedule(service, practitioner, location, free)
    return list(found.values())
