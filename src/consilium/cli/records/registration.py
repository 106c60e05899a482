"""Register imported patients for discovery by the national identifiers in their files, with their agreement."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any, Final

from consilium.client.operations.identity import patients
from consilium.client.operations.identity.patients import Member
from consilium.client.rpc.patients import Agreed
from consilium.client.session import Session
from consilium.formats.national_identifiers import number_of_identifier
from consilium.ingest.validation.bundle import Bundle
from consilium.ledger.errors import Refused

_INACTIVE_USES: Final = frozenset({"old", "temp"})


async def register(
    session: Session, bundle: Bundle, patient: bytes, members: Sequence[Member], agreed: Agreed
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Register a bundle's patient for discovery, as the institution that enrolled them.

    Returns the identifier schemes that were registered and notes about any failures; neither contains an
    identifier. The records are already imported, so errors become notes and are not raised.
    """
    schemes: dict[str, None] = {}
    notes = []
    for identifier in _identifiers(json.loads(bundle.patient.raw)):
        system = str(identifier["system"])
        try:
            number = number_of_identifier(system, str(identifier["value"]))
            if number is not None:
                await patients.register(session, patient, number, members, agreed=agreed)
                schemes[number.scheme] = None
        except Refused as refusal:
            reason = f"{refusal.entry.cause.rstrip('.')} ({refusal.detail or refusal.code})"
            notes.append(f"the {system} identifier was not registered for patient discovery: {reason}")
    if not schemes and not notes:
        notes.append("it has no national identifier by which the patient could be found")
    return tuple(schemes), tuple(notes)


def _identifiers(patient: dict[str, Any]) -> list[dict[str, Any]]:
    return [
        identifier
        for identifier in patient.get("identifier", [])
        if identifier.get("system")
        and identifier.get("value")
        and identifier.get("use") not in _INACTIVE_USES
    ]
