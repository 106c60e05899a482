"""Load the current listings, remove unlicensed clinicians, and attach each clinician's free slots."""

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
    """An institution's listing as the directory shows it. If its document is unreadable, `problem` gives the reason."""

    institution: bytes
    state_entry: contract.Listed
    resources: Resources
    schedules: list[Schedule]
    problem: str = ""


async def listings(session: Session) -> list[Listing]:
    """Load every current listing, so that the node cannot tell which one the caller is looking for.

    Returns:
        The listings of active institutions that have not lapsed.
    """
    time_ms = await session.tip_ms()

    def current_listings(state: StateReader) -> list[tuple[bytes, contract.Listed]]:
        listing_states = [
            (publisher, contract.LISTINGS.get(state, publisher)) for publisher in documents.publishers(state)
        ]
        return [
            (institution, listing_state)
            for institution, listing_state in listing_states
            if listing_state
            and time_ms < listing_state.until_ms
            and identity.standing(state, institution) is None
        ]

    return await in_parts(
        await CertifiedState(session.rpc).judge(current_listings), partial(_load_listing, session, time_ms)
    )


async def load_resources(
    session: Session, listing_state: contract.Listed, time_ms: int
) -> tuple[Resources, str]:
    """Return the resources of a listing that are in use, or else no resources and the reason why it is unreadable."""
    try:
        _, raw = await published_documents.fetch(session.rpc, listing_state.document)
        resources = await asyncio.to_thread(listing.read, raw)
    except Refused as refusal:
        if refusal.code not in _UNREADABLE:
            raise
        return {}, refusal.words
    return listing.in_use(resources, dates.format_instant(time_ms).partition("T")[0]), ""


async def _load_listing(
    session: Session, time_ms: int, institution_and_listing: tuple[bytes, contract.Listed]
) -> Listing:
    institution, listing_state = institution_and_listing
    resources, problem = await load_resources(session, listing_state, time_ms)
    if problem:
        return Listing(institution, listing_state, {}, [], problem)
    slots_by_region: dict[str, list[FreeSlot]] = {}
    for region in sorted({"", *map(listing.region_of, of_type(resources, "Location"))}):
        slots_by_region[region] = []
        for find_slots in hooks.FREE_SLOTS.providers():
            slots_by_region[region] += await find_slots(session, institution, time_ms + HORIZON_MS, region)
    practitioners, practitioners_with_slots = (
        of_type(resources, "Practitioner"),
        {slot.practitioner for slot in slots_by_region[""]},
    )

    async def is_shown(practitioner: Resource) -> bool:
        # Without the check for employment or slots, a listing could borrow any stranger's licence.
        practitioner_id = listing.identity_of(practitioner) or b""
        if not await credentials.is_licensed(session, practitioner_id):
            return False
        return (
            practitioner_id in practitioners_with_slots
            or (await session.identity_of(practitioner_id)).sponsor == institution
        )

    for practitioner, is_visible in zip(practitioners, await in_parts(practitioners, is_shown), strict=True):
        if not is_visible:
            del resources[listing.reference_to(practitioner)]
    for role in of_type(resources, "PractitionerRole"):
        if not linked(resources, role, "practitioner"):
            del resources[listing.reference_to(role)]
    return Listing(institution, listing_state, resources, build_schedules(resources, slots_by_region))


def build_schedules(resources: Resources, slots_by_region: dict[str, list[FreeSlot]]) -> list[Schedule]:
    """Return a schedule for each combination of a service, a clinician and a location."""
    schedules_by_key: dict[tuple[str, ...], Schedule] = {}
    for role in of_type(resources, "PractitionerRole"):
        if not (practitioners := linked(resources, role, "practitioner")):
            continue
        practitioner = practitioners[0]
        practitioner_id, role_locations = (
            listing.identity_of(practitioner),
            linked(resources, role, "location"),
        )
        for service in linked(resources, role, "healthcareService"):
            service_locations = linked(resources, service, "location")
            service_location_ids = {service_location["id"] for service_location in service_locations}
            schedule_locations: list[Resource | None] = [
                *(
                    [
                        role_location
                        for role_location in role_locations
                        if role_location["id"] in service_location_ids
                    ]
                    or role_locations
                    or service_locations
                )
            ]
            for location in schedule_locations or [None]:
                region = listing.region_of(location) if location else ""
                free_slots = [
                    slot for slot in slots_by_region.get(region, ()) if slot.practitioner == practitioner_id
                ]
                key = (service["id"], practitioner["id"], location["id"] if location else "")
                schedules_by_key[key] = Schedule(service, practitioner, location, free_slots)
    return list(schedules_by_key.values())
