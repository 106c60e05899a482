"""Resolve the encounter that an EHR names in a launch.

An EHR that writes an Encounter under its own id sees only that id, but the launched application needs the chart's.
"""

from __future__ import annotations

from consilium.gateway.core.requester import sender_of
from consilium.gateway.writes.pending_writes import LEDGER_ID
from consilium.gateway.writes.store import IDENTIFIER, OWN_ID, Name, WriteStore


def find_encounter(store: WriteStore, client: str, patient: bytes | None, text: str) -> str | None:
    """Return the chart's id for the client's own id, a `system|value` identifier or a chart's id. This blocks.

    Return None unless an own id or an identifier names exactly one of the patient's encounters. A chart's id is not
    looked up, because only an access decision reveals its type.
    """
    text = text.removeprefix("Encounter/")
    is_identifier = "|" in text.lstrip("|")
    name = Name("Encounter", IDENTIFIER if is_identifier else OWN_ID, text)
    known = store.named([name], None if is_identifier else sender_of(client)).get(name)
    if not known:
        return text if LEDGER_ID.fullmatch(text) else None
    found = {one.id for one in known if one.patient == patient}
    return found.pop() if len(found) == 1 else None
