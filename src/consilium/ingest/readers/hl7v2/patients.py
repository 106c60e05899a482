"""Convert a PID segment to a FHIR Patient.

Sources: HL7 v2.5.1 chapter 3 (PID); FHIR R4 patient.html.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    IDENTIFIER_TYPES,
    each,
    identifier,
    lookup,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import day, moment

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
    is_dead, when = lookup(pid, 30, {"Y": True}), moment(pid, 29)
    return without_empty(
        resourceType="Patient",
        identifier=list(numbers),
        name=each(_name, pid, 5),
        telecom=[
            {"system": "phone", "value": said, "use": use}
            for field, use in ((13, "home"), (14, "work"))
            for repetition in pid.repetitions(field)
            if (said := pid.text(field, 1, repetition) or pid.text(field, 12, repetition))
        ],
        gender=lookup(pid, 8, _GENDERS),
        birthDate=day(pid, 7),
        deceasedDateTime=when,
        deceasedBoolean=is_dead if when is None else None,
        address=each(_address, pid, 11),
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
        if segment.peek(_NUMBERS, part=1)
        else _OLDER_NUMBERS
    )
    found = list({str(one): one for one in each(identifier, segment, *fields)}.values())
    if found and not any(_type(one) in (_MEDICAL_RECORD, _INTERNAL) for one in found) and not _type(found[0]):
        found[0] = {"type": {"coding": [{"system": IDENTIFIER_TYPES, "code": _MEDICAL_RECORD}]}, **found[0]}
    return [one if "system" in one or not authority else {**one, "system": authority} for one in found]


def _type(one: Json) -> str:
    codings = one.get("type", {}).get("coding", [{}])
    return str(codings[0].get("code", ""))


def _name(pid: Segment, field: int, repetition: int) -> Json:
    family = pid.text(field, 1, repetition, 1)
    first, middle, suffix, prefix = (pid.text(field, one, repetition) for one in (2, 3, 4, 5))
    use = _NAME_USES.get(pid.peek(field, 7, repetition).upper()) if family or first or middle else None
    if use:
        pid.use(field, 7, repetition)
    return without_empty(
        use=use, family=family, given=present(first, middle), prefix=present(prefix), suffix=present(suffix)
    )


def _address(pid: Segment, field: int, repetition: int) -> Json:
    street = pid.text(field, 1, repetition, 1)
    other, city, state, code, country = (pid.text(field, one, repetition) for one in range(2, 7))
    return without_empty(
        line=present(street, other), city=city, state=state, postalCode=code, country=country
    )
