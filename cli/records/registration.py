"""Letting imported patients be found by the official numbers in their files, where they agreed."""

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

_FORMER: Final = frozenset({"old", "temp"})


async def register(
    session: Session, bundle: Bundle, patient: bytes, members: Sequence[Member], agreed: Agreed
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Register a bundle's patient, as the institution that enrolled them. Returns the kinds of numbers by which they
    are found, and what a person should know of the others. A number is never repeated.

    The records stand by now, so nothing that goes wrong here is refused.
    """
    kinds: dict[str, None] = {}
    notes = []
    for identifier in _identifiers(json.loads(bundle.patient.raw)):
        system = str(identifier["system"])
        try:
            number = number_of_identifier(system, str(identifier["value"]))
            if number is not None:
                await patients.register(session, patient, number, members, agreed=agreed)
                kinds[number.scheme] = None
        except Refused as refusal:
            why = f"{refusal.entry.cause.rstrip('.')} ({refusal.detail or refusal.code})"
            notes.append(f"the patient is not found by the number of {system}: {why}")
    if not kinds and not notes:
        notes.append("it has no official number by which the patient could be found")
    return tuple(kinds), tuple(notes)


def _identifiers(patient: dict[str, Any]) -> list[dict[str, Any]]:
    return [
        one
        for one in patient.get("identifier", [])
        if one.get("system") and one.get("value") and one.get("use") not in _FORMER
    ]
