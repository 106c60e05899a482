"""Read a time without a zone in its device's configured zone, or else in the institution's, and say which."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import tzinfo
from zoneinfo import ZoneInfo

from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.model.timestamps import AssumedZone
from consilium.applications.devices.workflows.hub import Gateway
from consilium.formats import local_zone, strict
from consilium.ledger.api import Refused

Received = list[Reading | ClockNote]
Reader = Callable[[tzinfo], Received]
"""A function that parses one input, given the zone of times without one."""


async def read_in_device_zones(
    gateway: Gateway, readers: Sequence[Reader], institution: tzinfo
) -> list[Received | Refused]:
    """Return what each reader finds, or its error.

    Only the parsed input names its devices. An input that needed a zone is therefore parsed again if one of them has
    its own.
    """
    results, without_zone = await asyncio.to_thread(_read_all, readers, institution)
    zones = await gateway.zones({one.device for found in without_zone.values() for one in found})

    def read_again() -> None:
        for place, found in without_zone.items():
            try:
                results[place] = _read_again(readers[place], found, zones, institution)
            except Refused as refusal:
                results[place] = refusal

    if without_zone:
        await asyncio.to_thread(read_again)
    return results


def _read_all(
    readers: Sequence[Reader], institution: tzinfo
) -> tuple[list[Received | Refused], dict[int, Received]]:
    """Return each reader's result, and by position those results for which the institution's zone was assumed."""
    results: list[Received | Refused] = []
    without_zone: dict[int, Received] = {}
    for place, read in enumerate(readers):
        assumed = AssumedZone(institution)
        try:
            results.append(found := read(assumed))
        except Refused as refusal:
            results.append(refusal)
            continue
        if assumed.was_used:
            without_zone[place] = found
    return results, without_zone


def local_time_zone() -> str:
    """Return the institution's time zone or else this computer's, which determines where each day starts and ends."""
    configured = strict.institution_zone()
    return (configured if isinstance(configured, ZoneInfo) else local_zone()).key


def note_zone(device_zone: tzinfo | None, institution: tzinfo) -> None:
    """Tell the user in which zone the times without one were read."""
    if device_zone is None:
        strict.note(f"Times without a zone were read in {institution}, the institution's zone.")
    else:
        strict.zone(device_zone)


def _read_again(
    read: Reader, found: Received, zones: Mapping[Names, tzinfo], institution: tzinfo
) -> Received:
    by_zone: dict[tzinfo | None, Received] = {}
    for zone in dict.fromkeys(zones.get(one.device) for one in found):
        note_zone(zone, institution)
        by_zone[zone] = found if zone is None else read(zone)
    return [by_zone[zones.get(one.device)][place] for place, one in enumerate(found)]
