"""Infer the system of an identifier that a receptionist typed or scanned.

Its format decides whether it is a patient card, a one-time key or a national identifier with a scheme prefix
(`gb-nhs: 943 476 5919`). Anything else is treated as a medical record number.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from consilium.client.wallet import cards
from consilium.formats.fhir.values import parts, text
from consilium.formats.national_identifiers import SYSTEMS
from consilium.gateway.bulk.match.network_match import CARD_SYSTEM, KEY_SYSTEM
from consilium.ledger.errors import Refused

_SYSTEM_OF: Final = {scheme: system for system, scheme in reversed(SYSTEMS.items())}


def with_systems(patient: Mapping[str, Any], systems: Sequence[str]) -> dict[str, Any]:
    """Return the Patient with inferred identifier systems. `systems` are the medical record number systems."""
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
        cards.one_time_key_hash(typed)
    except Refused:
        return
    yield {"system": KEY_SYSTEM, "value": typed}


def _address(system: str) -> str:
    return f"urn:oid:{system}" if system[0].isdigit() else f"http://{system}"
