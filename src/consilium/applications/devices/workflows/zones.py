"""Choose the time zone for times that have none, and report the choice to the user.

The device's configured zone is used if it has one. Otherwise the institution's zone is used.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from datetime import tzinfo
from zoneinfo import ZoneInfo

from consilium.applications.devices.database.device_zones import FormerZone
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.model.timestamps import AssumedZone
from consilium.applications.devices.workflows.hub import Gateway
from consilium.formats import local_zone, strict
from consilium.ledger.api import Refused

Received = list[Reading | ClockNote]
Reader = Callable[[tzinfo], Received]
"""A function that parses one input. Its argument is the time zone to assume for times that have none."""


async def read_in_device_zones(
    gateway: Gateway, readers: Sequence[Reader], institution_zone: tzinfo
) -> list[Received | Refused]:
    """Run each reader, and return its readings or its error.

    The devices are known only after parsing. An input that contains times without a zone is therefore parsed again if
    one of its devices has a configured zone.
    """
    results, zoneless_by_index = await asyncio.to_thread(_read_all, readers, institution_zone)
    senders = {message.device for received in zoneless_by_index.values() for message in received}
    zones_by_device, former_zones = await gateway.zones(senders), await gateway.former_zones(senders)

    def read_again() -> None:
        for index, received in zoneless_by_index.items():
            try:
                results[index] = _read_again(readers[index], received, zones_by_device, institution_zone)
            except Refused as refusal:
                results[index] = refusal

    if zoneless_by_index:
        await asyncio.to_thread(read_again)
    for index in zoneless_by_index if former_zones else ():
        if not isinstance(received := results[index], Refused):
            results[index] = await _with_stored_times(
                gateway, readers[index], received, former_zones, institution_zone
            )
    return results


async def _with_stored_times(
    gateway: Gateway,
    reader: Reader,
    received: Received,
    former_zones: Mapping[Names, Sequence[FormerZone]],
    institution_zone: tzinfo,
) -> Received:
    """Give each reading that was stored in an earlier zone its stored time, so that it counts as a repetition."""
    messages, senders = list(received), {message.device for message in received}
    for key in dict.fromkeys(zone.key for sender in senders for zone in former_zones.get(sender, ())):
        last_entries = {
            sender: zone.last_entry
            for sender in senders
            for zone in former_zones.get(sender, ())
            if zone.key == key
        }
        former_messages = await asyncio.to_thread(
            _read_quietly, reader, ZoneInfo(key) if key else institution_zone
        )
        candidates = {
            index: message
            for index, message in enumerate(former_messages)
            if isinstance(message, Reading) and message.device in last_entries
        }
        entries = await gateway.stored_entries(list(candidates.values()))
        for (index, reading), entry in zip(candidates.items(), entries, strict=True):
            # A later entry was read in another zone, so its equal time is a coincidence.
            if entry is not None and entry <= last_entries[reading.device]:
                messages[index] = reading
    if messages != received:
        strict.note(
            "Readings that were stored before the device's zone changed keep the times of the earlier zone."
        )
    return messages


def _read_quietly(reader: Reader, zone: tzinfo) -> Received:
    """Parse an input again without repeating its notes. If that zone makes it invalid, none of it was stored."""
    try:
        with strict.collect():
            return reader(zone)
    except Refused:
        return []


def _read_all(
    readers: Sequence[Reader], institution_zone: tzinfo
) -> tuple[list[Received | Refused], dict[int, Received]]:
    """Run each reader with the institution's zone.

    Return all results, and separately, by index, the results that contain times without a zone.
    """
    results: list[Received | Refused] = []
    zoneless_by_index: dict[int, Received] = {}
    for index, reader in enumerate(readers):
        assumed_zone = AssumedZone(institution_zone)
        try:
            results.append(messages := reader(assumed_zone))
        except Refused as refusal:
            results.append(refusal)
            continue
        if assumed_zone.was_used:
            zoneless_by_index[index] = messages
    return results, zoneless_by_index


def local_time_zone() -> str:
    """Return the institution's time zone or else this computer's, which determines where each day starts and ends."""
    configured_zone = strict.institution_zone()
    return (configured_zone if isinstance(configured_zone, ZoneInfo) else local_zone()).key


def note_zone(device_zone: tzinfo | None, institution_zone: tzinfo) -> None:
    """Tell the user which time zone was assumed for times that have none."""
    if device_zone is None:
        strict.note(f"Times without a zone were read in {institution_zone}, the institution's zone.")
    else:
        strict.zone(device_zone)


def _read_again(
    reader: Reader, messages: Received, zones_by_device: Mapping[Names, tzinfo], institution_zone: tzinfo
) -> Received:
    messages_by_zone: dict[tzinfo | None, Received] = {}
    for zone in dict.fromkeys(zones_by_device.get(message.device) for message in messages):
        note_zone(zone, institution_zone)
        messages_by_zone[zone] = messages if zone is None else reader(zone)
    return [
        messages_by_zone[zones_by_device.get(message.device)][index] for index, message in enumerate(messages)
    ]
