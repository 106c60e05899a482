"""Convert a PID segment to a FHIR Patient.

Sources: HL7 v2.5.1 chapter 3 (PID); FHIR R4 patient.html.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.fields import (
    IDENTIFIER_TYPES,
    Segment,
    day,
    each,
    identifier,
    joined,
    moment,
    without_empty,
)

_GENDERS: Final = {"M": "male", "F": "female", "O": "other", "A": "other", "N": "other", "U": "unknown"}
_NAME_USES: Final = {
    "L": "official",
    "D": "usual",
    "N": "nickname",
    "M": "maiden",
    "B": "old",
    "A": "anonymous",
}
_MEDICAL_RECORD, _INTERNAL = "MR", "PI"
_NUMBERS: Final = 3
_FORMER_NUMBERS: Final = (1,)
_OLDER_NUMBERS: Final = (2, 4)
"""The PID fields that hold the identifier before HL7 v2.3.1."""


def key(numbers: Sequence[Json]) -> tuple[str, str] | None:
    """Return the system and value of the medical record number, or else of the first identifier, or None."""
    best = next((one for one in numbers if _type(one) == _MEDICAL_RECORD), next(iter(numbers), None))
    return None if best is None else (str(best.get("system", "")), str(best["value"]))


def patient(pid: Segment, numbers: Sequence[Json]) -> Json:
    """Build a Patient from a PID segment and its identifiers."""
    names = [name for repetition in each(pid, 5) if (name := _name(pid, repetition))]
    died, when = pid.text(30).upper(), moment(pid.text(29))
    return without_empty(
        resourceType="Patient",
        identifier=list(numbers),
        name=names,
        telecom=[
            {"system": "phone", "value": said, "use": use}
            for field, use in ((13, "home"), (14, "work"))
            for repetition in each(pid, field)
            if (said := pid.text(field, 1, repetition) or pid.text(field, 12, repetition))
        ],
        gender=_GENDERS.get(pid.text(8).upper()),
        birthDate=day(pid.text(7)),
        deceasedDateTime=when,
        deceasedBoolean=True if died == "Y" and when is None else None,
        address=[one for repetition in each(pid, 11) if (one := _address(pid, repetition))],
    )


def numbers(segment: Segment, authority: str) -> list[Json]:
    """Return the identifiers in a PID or MRG segment.

    An untyped first identifier is taken as the medical record number, and `authority` as the URI of the default
    assigning authority.
    """
    fields = (
        _FORMER_NUMBERS
        if segment.name == "MRG"
        else (_NUMBERS,)
        if segment.text(_NUMBERS)
        else _OLDER_NUMBERS
    )
    found = [
        one
        for field in fields
        for repetition in each(segment, field)
        if (one := identifier(segment, field, repetition))
    ]
    found = [one for position, one in enumerate(found) if one not in found[:position]]
    if found and not any(_type(one) in (_MEDICAL_RECORD, _INTERNAL) for one in found) and not _type(found[0]):
        found[0] = {"type": {"coding": [{"system": IDENTIFIER_TYPES, "code": _MEDICAL_RECORD}]}, **found[0]}
    return [one if "system" in one or not authority else {**one, "system": authority} for one in found]


def _type(one: Json) -> str:
    codings = one.get("type", {}).get("coding", [{}])
    return str(codings[0].get("code", ""))


def _name(pid: Segment, repetition: int) -> Json:
    family, *given = (pid.text(5, component, repetition) for component in (1, 2, 3))
    prefix, suffix = pid.text(5, 5, repetition), pid.text(5, 4, repetition)
    return without_empty(
        use=_NAME_USES.get(pid.text(5, 7, repetition).upper()) if family or any(given) else None,
        family=family,
        given=[one for one in given if one],
        prefix=[prefix] if prefix else [],
        suffix=[suffix] if suffix else [],
    )


def _address(pid: Segment, repetition: int) -> Json:
    line = joined((pid.text(11, 1, repetition), pid.text(11, 2, repetition)))
    return without_empty(
        line=line.split("\n") if line else [],
        city=pid.text(11, 3, repetition),
        state=pid.text(11, 4, repetition),
        postalCode=pid.text(11, 5, repetition),
        country=pid.text(11, 6, repetition),
    )
