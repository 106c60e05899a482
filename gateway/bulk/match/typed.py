"""A number as somebody types or scans it at a desk, who does not know what FHIR calls its system.

An identifier without a system is what it looks like: a patient's card, a one-time key, an official number with its
scheme (`gb-nhs: 943 476 5919`), else a record number of the institution.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from consilium.client.wallet import cards
from consilium.formats.fhir.values import parts, text
from consilium.formats.national_identifiers import SYSTEMS
from consilium.gateway.bulk.match.others import CARD_SYSTEM, KEY_SYSTEM
from consilium.ledger.errors import Refused

_SYSTEM_OF: Final = {scheme: system for system, scheme in reversed(SYSTEMS.items())}


def with_systems(patient: Mapping[str, Any], systems: Sequence[str]) -> dict[str, Any]:
    """A valid Patient whose identifiers have their systems. `systems` are those of the institution's record numbers."""
    found = [
        meant
        for one in parts(patient.get("identifier"))
        for meant in (
            [one] if one.get("system") or not one.get("value") else _meanings(text(one["value"]), systems)
        )
    ]
    return {**patient, "identifier": found} if found else dict(patient)


def _meanings(typed: str, systems: Sequence[str]) -> Iterator[dict[str, Any]]:
    scheme, colon, number = typed.partition(":")
    if colon and (system := _SYSTEM_OF.get(scheme.strip().lower())) is not None:
        yield {"system": _address(system), "value": number.strip()}
        return
    try:
        cards.read_card(typed)
    except Refused:
        pass
    else:
        yield {"system": CARD_SYSTEM, "value": typed}
        return
    record_number = {"coding": [{"code": "MR"}]}
    yield from ({"type": record_number, "system": one, "value": typed.strip()} for one in systems)
    try:
        cards.place_of(typed)
    except Refused:
        return
    yield {"system": KEY_SYSTEM, "value": typed}


def _address(system: str) -> str:
    return f"urn:oid:{system}" if system[0].isdigit() else f"http://{system}"
