"""Remember which resources staff have moved out of a chart, so that their sender cannot put them back.

The write store keeps each such resource's ids and identifiers under the wrong patient, and erases them with her.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.gateway.protocols.writes.sender_ids import identifier_names
from consilium.gateway.protocols.writes.store import OWN_ID, Name, NamedResource, WriteStore
from consilium.gateway.shared.charts.chart import Entry
from consilium.gateway.shared.core.requester import sender_of
from consilium.ingest.matching.moved_copies import STAFF_CLIENT

NOT_RETURNED: Final = (
    "The resource was not stored, because staff have moved it from this patient's chart to another. Correct its "
    "patient in your system."
)
_MISFILED: Final = "misfiled"
_SENDER: Final = sender_of(STAFF_CLIENT)


def misfiled_names(entry: Entry, new_id: str, now_ms: int) -> list[NamedResource]:
    """Return the names that mark an entry as misfiled. `new_id` is its id in the right chart, or empty."""
    tokens = [
        name.text for name in identifier_names(entry.type, entry.resource) if "|" in name.text.lstrip("|")
    ]
    return [
        NamedResource(Name(entry.type, _MISFILED, key), _SENDER, entry.patient, entry.id, at_ms=now_ms)
        for key in filter(None, (entry.id, new_id, *tokens))
    ]


def was_misfiled(store: WriteStore, patient: bytes, resource_type: str, keys: Iterable[str]) -> bool:
    """Return whether staff have moved a resource with one of these ids or identifiers from a chart. This blocks."""
    found = store.resources_by_name([Name(resource_type, _MISFILED, key) for key in keys], _SENDER)
    return any(resource.patient == patient for resources in found.values() for resource in resources)


def destination_of(store: WriteStore, entry: Entry) -> bytes | None:
    """Return the account to which staff have moved an entry, or None if they have not. This blocks.

    The result is empty for an entry that has left its chart without a copy.
    """
    if not was_misfiled(store, entry.patient, entry.type, [entry.id]):
        return None
    name = Name(entry.type, OWN_ID, entry.id)
    return next((moved.patient for moved in store.resources_by_name([name], _SENDER).get(name, ())), b"")
