"""Combine all listings into one set of FHIR resources, with Schedules and Slots for SMART Scheduling Links."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from typing import Any, Final

from consilium.applications.directory.client.catalogue import Listing, Schedule
from consilium.applications.directory.formats import listing
from consilium.applications.directory.formats.listing import Resource, reference_to
from consilium.client import IDENTITY_SYSTEM
from consilium.formats import dates

TYPES: Final = (*listing.TYPES, "Schedule", "Slot")
DEEP_LINK: Final = "http://fhir-registry.smarthealthit.org/StructureDefinition/booking-deep-link"
SLOTS_MAX: Final = 20_000
"""The Slot resources of one listing. A slot is repeated for each of its clinician's services and locations."""


def resources_of(found: Listing, portal_url: str) -> Iterator[Resource]:
    """Yield a listing's resources under ids that no other institution can take."""

    def rename(target: str) -> str | None:
        if target in found.resources:
            return f"{target.partition('/')[0]}/{_id(found, target)}"
        return target if "://" in target else None

    meta = {
        "lastUpdated": dates.format_instant(found.listed.confirmed_ms),
        "source": f"{IDENTITY_SYSTEM}:{found.institution.hex()}",
    }
    for reference, one in found.resources.items():
        profiles = {key: value for key, value in one.get("meta", {}).items() if key == "profile"}
        yield listing.with_references(one, rename) | {"id": _id(found, reference), "meta": profiles | meta}
    share = _slots_per_schedule(found.schedules)
    for schedule in found.schedules:
        slots = sorted(schedule.slots, key=lambda one: one.start_ms)
        actors = [
            reference_to(one) for one in (schedule.location, schedule.service, schedule.practitioner) if one
        ]
        identifier = _id(found, *actors)
        yield {
            "resourceType": "Schedule",
            "id": identifier,
            **_service_types(schedule),
            "actor": [{"reference": rename(one)} for one in actors],
            **({"planningHorizon": _until(slots[share].start_ms)} if len(slots) > share else {}),
        }
        # The part after `#` stays in the browser, so the portal's node does not learn the service.
        link = f"{portal_url}#/care/{found.institution.hex()}/{schedule.service['id']}"
        for slot in slots[:share]:
            extension = {"url": DEEP_LINK, "valueUrl": f"{link}/{slot.id}"}
            yield {
                "resourceType": "Slot",
                "id": _id(found, identifier, slot.id),
                **({"extension": [extension]} if portal_url else {}),
                "schedule": {"reference": f"Schedule/{identifier}"},
                "status": "free",
                "start": dates.format_instant(slot.start_ms),
                "end": dates.format_instant(slot.end_ms),
            }


def _slots_per_schedule(schedules: Sequence[Schedule]) -> int:
    """Return how many slots each schedule may serve, so that all of them stay within `SLOTS_MAX`."""
    if sum(len(one.slots) for one in schedules) <= SLOTS_MAX:
        return SLOTS_MAX
    return SLOTS_MAX // sum(1 for one in schedules if one.slots)


def _until(time_ms: int) -> dict[str, str]:
    return {"end": dates.format_instant(time_ms)}


def _service_types(schedule: Schedule) -> dict[str, Any]:
    service = schedule.service
    types = service.get("type") or service.get("specialty") or [{"text": service.get("name", service["id"])}]
    return {"serviceType": types, **({"specialty": service["specialty"]} if "specialty" in service else {})}


def _id(found: Listing, *parts: str) -> str:
    return hashlib.sha256(found.institution + " ".join(parts).encode()).hexdigest()[:32]


def capabilities(base: str, time_ms: int) -> Resource:
    """Return the CapabilityStatement of the directory's FHIR base."""
    interactions = [{"code": "read"}, {"code": "search-type"}]
    return {
        "resourceType": "CapabilityStatement",
        "status": "active",
        "date": dates.format_instant(time_ms),
        "kind": "instance",
        "implementation": {"description": "The network's directory of care", "url": base},
        "fhirVersion": "4.0.1",
        "format": ["json"],
        "rest": [
            {"mode": "server", "resource": [{"type": one, "interaction": interactions} for one in TYPES]}
        ],
    }
