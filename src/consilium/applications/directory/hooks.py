"""The hook through which other applications read an institution's own listing (`appkit.hooks`)."""

from __future__ import annotations

from typing import Any

from consilium.appkit import hooks
from consilium.applications.directory import contract
from consilium.applications.directory.client import catalogue
from consilium.applications.directory.formats import listing
from consilium.applications.directory.formats.listing import PLAN_NET, Resource
from consilium.client import Session


@hooks.LISTED_SERVICES.implement
async def listed_services(session: Session) -> list[hooks.ListedService]:
    """Return each service once for each of its clinicians and places. A lapsed listing still names them."""
    listing_state = await session.state(contract.LISTINGS, session.identity)
    if listing_state is None:
        return []
    resources, _ = await catalogue.load_resources(session, listing_state, session.clock_ms)
    return [_describe(schedule) for schedule in catalogue.build_schedules(resources, {})]


def _describe(schedule: catalogue.Schedule) -> hooks.ListedService:
    """Describe a service with the same texts as the portal's page (`portal/listing.ts`)."""
    service, location = schedule.service, schedule.location or {}
    methods = {
        coding.get("code")
        for method in service.get("extension", ())
        if method.get("url") == f"{PLAN_NET}/StructureDefinition/delivery-method"
        for part in method.get("extension", ())
        for coding in part.get("valueCodeableConcept", {}).get("coding", ())
    }
    name = service.get("name") or _title([*service.get("type", ()), *service.get("specialty", ())])
    person: dict[str, Any] = next(iter(schedule.practitioner.get("name", ())), {})
    address = location.get("address", {})
    state_and_code = _join(" ", address.get("state"), address.get("postalCode"))
    price = listing.price_of(service)
    system, _, code = price.code.rpartition("|") if price else ("", "", "")
    return hooks.ListedService(
        id=service["id"],
        name=name,
        clinician=listing.identity_of(schedule.practitioner) or b"",
        clinician_name=person.get("text")
        or _join(" ", *person.get("prefix", ()), *person.get("given", ()), person.get("family")),
        place=location.get("name", ""),
        address=address.get("text")
        or _join(", ", *address.get("line", ()), address.get("city"), state_and_code),
        region=listing.region_of(location),
        is_in_person="physical" in methods or (not methods and bool(location)),
        is_by_video="virtual" in methods or not (methods or location),
        billing_code=hooks.Coding(system, code, name[:200].strip()) if price else None,
        price=price.units if price else None,
        currency=price.currency if price else "",
    )


def _title(concepts: list[Resource]) -> str:
    titles = (
        title
        for concept in concepts
        for title in (concept.get("text"), *(coding.get("display") for coding in concept.get("coding", ())))
    )
    return next(filter(None, titles), "")


def _join(separator: str, *texts: Any) -> str:
    return separator.join(filter(None, texts))
