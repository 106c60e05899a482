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
from consilium.gateway.protocols.bulk.match.network_match import CARD_SYSTEM, KEY_SYSTEM
from consilium.ledger.errors import Refused

_SYSTEM_OF: Final = {scheme: system for system, scheme in reversed(SYSTEMS.items())}


def with_systems(patient: Mapping[str, Any], systems: Sequence[str]) -> dict[str, Any]:
    """Return the Patient with inferred identifier systems. `systems` are the medical record number systems."""
    identifiers = [
        inferred_identifier
        for identifier in parts(patient.get("identifier"))
        for inferred_identifier in (
            [identifier]
            if identifier.get("system") or not identifier.get("value")
            else _possible_identifiers(text(identifier["value"]), systems)
        )
    ]
    return {**patient, "identifier": identifiers} if identifiers else dict(patient)


def _possible_identifiers(input_text: str, systems: Sequence[str]) -> Iterator[dict[str, Any]]:
    scheme, colon, number = input_text.partition(":")
    if colon and (system := _SYSTEM_OF.get(scheme.strip().lower())) is not None:
        yield {"system": _system_uri(system), "value": number.strip()}
        return
    try:
        cards.read_card(input_text)
    except Refused:
        pass
    else:
        yield {"system": CARD_SYSTEM, "value": input_text}
        return
    record_number_type = {"coding": [{"code": "MR"}]}
    yield from (
        {"type": record_number_type, "system": record_system, "value": input_text.strip()}
        for record_system in systems
    )
    try:
        cards.one_time_key_hash(input_text)
    except Refused:
        return
    yield {"system": KEY_SYSTEM, "value": input_text}


def _system_uri(system: str) -> str:
    return f"urn:oid:{system}" if system[0].isdigit() else f"http://{system}"
