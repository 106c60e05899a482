"""Find the national numbers among a Patient's identifiers, in the forms in which feeds send them.

A feed may name the issuer by URL, by OID, by a well-known HL7 v2 authority such as `SSA`, or by a type code that
includes a country, such as `NNNLD`. The type codes `SS` and `NH` and the field PID-19 name no country, and are used in
many. Such a number gets the scheme `unstated`, because a guess would apply another country's check digits to it.

Sources: HL7 v2 tables 0203 (identifier type) and 0363 (assigning authority).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from consilium.formats.national_identifiers import (
    NEVER_ISSUED,
    OfficialNumber,
    number_of_identifier,
    official_number,
)
from consilium.ledger.errors import Refused

UNSTATED: Final = "unstated"
"""The scheme of a national number whose issuer the sender did not name. A family may share such a number."""
PID_19_SYSTEM: Final = "urn:hl7v2:field:PID-19"
"""The identifier system of PID-19. No assigning authority has this URI, so the field never selects a chart."""
IDENTIFIERS_READ_MAX: Final = 64
UNSTATED_DIGITS_MIN: Final = 7

_SCHEMES_BY_OID: Final = {
    "urn:oid:1.2.276.0.76.4.8": "de-kvnr",
    "urn:oid:1.2.36.1.2001.1003.0": "au-ihi",
    "urn:oid:2.16.840.1.113883.2.1.3.2.4.16.53": "gb-chi",
    "urn:oid:2.16.840.1.113883.2.18.2": "nz-nhi",
    "urn:oid:2.16.840.1.113883.3.4424.1.1.616": "pl-pesel",
}
"""The OIDs that `number_of_identifier` does not know."""
_SCHEMES_BY_AUTHORITY: Final = {
    ("urn:hl7v2:ssa", "SS"): "us-ssn",
    ("urn:hl7v2:ssa", ""): "us-ssn",
    ("urn:hl7v2:usssa", "SS"): "us-ssn",
    ("urn:hl7v2:usssa", ""): "us-ssn",
    ("urn:hl7v2:nhs", "NH"): "gb-nhs",
    ("urn:hl7v2:nhs", ""): "gb-nhs",
    ("urn:hl7v2:nlminbiza", ""): "nl-bsn",
    ("urn:hl7v2:aushic", "NI"): "au-ihi",
}
"""The schemes by authority and type code. The code matters, because a hospital may also call itself SSA."""
_SCHEMES_BY_TYPE: Final = {
    "NNBEL": "be-nn",
    "NNDNK": "dk-cpr",
    "NNESP": "es-dni",
    "NNFIN": "fi-hetu",
    "NNITA": "it-cf",
    "NNNLD": "nl-bsn",
    "NNNOR": "no-fnr",
    "NNPOL": "pl-pesel",
    "NNSWE": "se-personnummer",
    "SS": UNSTATED,
    "NH": UNSTATED,
    "NI": UNSTATED,
}
_TYPE_SYSTEMS: Final = (None, "http://terminology.hl7.org/CodeSystem/v2-0203", "http://hl7.org/fhir/v2/0203")
_MASK: Final = re.compile(r"XXX|^([0-9])\1{4}")
"""Matches a number of which the sender shows only the end, such as XXX-XX-1010 or 000-00-1010."""


def numbers_of_patient(patient: Mapping[str, Any]) -> list[OfficialNumber]:
    """Return the valid national numbers among a Patient's current identifiers, those with a known issuer first."""
    numbers: dict[OfficialNumber, None] = {}
    for identifier in patient.get("identifier", [])[:IDENTIFIERS_READ_MAX]:
        if identifier.get("use") != "old" and (number := _number(identifier)):
            numbers[number] = None
    stated_numbers = [number for number in numbers if number.scheme != UNSTATED]
    stated_texts = {number.text for number in stated_numbers}
    return [*stated_numbers, *(number for number in numbers if number.text not in stated_texts)]


def unstated_number(written: str) -> OfficialNumber | None:
    """Normalise a number of an unknown country. Return None if it is too short, masked or a placeholder."""
    try:
        text = official_number("zz-national-id", written).text
    except Refused:
        return None
    is_too_short = sum(map(str.isdigit, text)) < UNSTATED_DIGITS_MIN
    is_placeholder = _MASK.search(text) or f"us-ssn:{text}" in NEVER_ISSUED
    return None if is_too_short or is_placeholder else OfficialNumber(UNSTATED, text)


def _number(identifier: Mapping[str, Any]) -> OfficialNumber | None:
    system, written = identifier.get("system") or "", identifier.get("value") or ""
    codings = identifier.get("type", {}).get("coding", [])
    type_code = next(
        (coding.get("code", "") for coding in codings if coding.get("system") in _TYPE_SYSTEMS), ""
    )
    scheme = (
        _SCHEMES_BY_OID.get(system)
        or _SCHEMES_BY_AUTHORITY.get((system.casefold(), type_code))
        or _SCHEMES_BY_TYPE.get(type_code)
    )
    try:
        number = number_of_identifier(system, written)
        if number is not None or scheme is None:
            return number
        return unstated_number(written) if scheme == UNSTATED else official_number(scheme, written)
    except Refused:
        return None
