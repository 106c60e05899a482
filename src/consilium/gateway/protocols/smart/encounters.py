"""Resolve the encounter that an EHR names in a launch.

An EHR that writes an Encounter under its own id sees only that id, but the launched application needs the chart's.
"""

from __future__ import annotations

from consilium.gateway.protocols.writes.pending_writes import LEDGER_ID
from consilium.gateway.protocols.writes.store import IDENTIFIER, OWN_ID, Name, WriteStore
from consilium.gateway.shared.core.requester import sender_of


def find_encounter(
    store: WriteStore, client_id: str, patient: bytes | None, encounter_reference: str
) -> str | None:
    """Resolve an encounter to its id in the chart. This does blocking I/O.

    `encounter_reference` is an id that the client assigned, a `system|value` identifier, or already a chart
    id. The first two must match exactly one of the patient's encounters, or the result is None. A chart id is
    returned without a lookup, because only an access decision reveals its type.
    """
    encounter_reference = encounter_reference.removeprefix("Encounter/")
    is_identifier = "|" in encounter_reference.lstrip("|")
    name = Name("Encounter", IDENTIFIER if is_identifier else OWN_ID, encounter_reference)
    named_resources = store.resources_by_name([name], None if is_identifier else sender_of(client_id)).get(
        name
    )
    if not named_resources:
        return encounter_reference if LEDGER_ID.fullmatch(encounter_reference) else None
    encounter_ids = {resource.id for resource in named_resources if resource.patient == patient}
    return encounter_ids.pop() if len(encounter_ids) == 1 else None
