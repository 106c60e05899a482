"""Convert a PID segment and its NK1 segments to a FHIR Patient.

Sources: HL7 v2.5.1 chapter 3 (PID, NK1); FHIR R4 patient.html.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from consilium.formats.patient_numbers import PID_19_SYSTEM, numbers_of_patient, unstated_number
from consilium.formats.us_core import origins
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import (
    IDENTIFIER_TYPES,
    concept,
    each,
    identifier,
    lookup,
    present,
    without_empty,
)
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import day, moment, time_ms

_GENDERS: Final = {"M": "male", "F": "female", "O": "other", "A": "other", "N": "other", "U": "unknown"}
_NAME_USES: Final = {
    "L": "official",
    "D": "usual",
    "N": "nickname",
    "M": "maiden",
    "B": "old",
    "A": "anonymous",
}
_EQUIPMENT: Final = {"FX": "fax", "BP": "pager"}
"""The devices of table 0202 that take no voice calls."""
_CDC_CODE: Final = re.compile(r"[12][0-9]{3}-[0-9]")
_CDC_SYSTEMS: Final = ("CDCREC", "HL70005", "HL70189")
_ETHNIC_GROUPS: Final = {"H": ("2135-2", "Hispanic or Latino"), "N": ("2186-5", "Not Hispanic or Latino")}
"""The CDC's equivalents of the codes in table 0189."""
_MEDICAL_RECORD, _INTERNAL = "MR", "PI"
_NUMBERS: Final = 3
_NATIONAL_NUMBER: Final = 19
_FORMER_NUMBERS: Final = (1,)
_OLDER_NUMBERS: Final = (2, 4)
"""The PID fields that hold the identifier before HL7 v2.3.1."""


def key(numbers: Sequence[Json]) -> tuple[str, str] | None:
    """Return the system and value of the medical record number, or else of the first identifier, or None."""
    best_number = next(
        (number for number in numbers if _type(number) == _MEDICAL_RECORD), next(iter(numbers), None)
    )
    return None if best_number is None else (str(best_number.get("system", "")), str(best_number["value"]))


def patient(pid: Segment, numbers: Sequence[Json], next_of_kin: Sequence[Segment] = ()) -> Json:
    """Build a Patient from a PID segment, its identifiers and its NK1 segments."""
    is_dead, death_time = lookup(pid, 30, {"Y": True, "N": False}), moment(pid, 29)
    return without_empty(
        resourceType="Patient",
        extension=present(_origin(pid, 10, origins.RACE), _origin(pid, 22, origins.ETHNICITY)),
        identifier=[*numbers, *_national_number(pid, numbers)],
        name=each(_name, pid, 5),
        telecom=_phones(pid, home_field=13, work_field=14),
        gender=lookup(pid, 8, _GENDERS),
        birthDate=day(pid, 7),
        deceasedDateTime=death_time,
        deceasedBoolean=is_dead if death_time is None else None,
        address=each(_address, pid, 11),
        **_multiple_birth(pid),
        contact=present(*map(_contact, next_of_kin)),
    )


def is_protected(nk1: Segment) -> bool:
    """Return whether NK1-23 restricts access to a contact, whom every reader of the Patient would otherwise see."""
    return nk1.peek(23).upper() == "Y"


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
    identifiers = list({str(number): number for number in each(identifier, segment, *fields)}.values())
    if (
        identifiers
        and not any(_type(number) in (_MEDICAL_RECORD, _INTERNAL) for number in identifiers)
        and not _type(identifiers[0])
    ):
        identifiers[0] = {
            "type": {"coding": [{"system": IDENTIFIER_TYPES, "code": _MEDICAL_RECORD}]},
            **identifiers[0],
        }
    return [
        number if "system" in number or not authority else {**number, "system": authority}
        for number in identifiers
    ]


def _contact(nk1: Segment) -> Json | None:
    """Convert an NK1 segment. A protected contact stays in the original message, and so does an organisation."""
    if is_protected(nk1) or not (nk1.peek(2, 1, part=1) or nk1.peek(2, 2)):
        return None
    start_ms, end_ms = time_ms(nk1, 8), time_ms(nk1, 9)
    # FHIR forbids a period that ends before it starts, so such a start stays unconverted.
    is_reversed = start_ms is not None and end_ms is not None and start_ms > end_ms
    return without_empty(
        relationship=present(concept(nk1, 3), concept(nk1, 7)),
        name=_name(nk1, 2, 1),
        telecom=_phones(nk1, home_field=5, work_field=6),
        address=_address(nk1, 4, 1),
        gender=lookup(nk1, 15, _GENDERS),
        period=without_empty(start=None if is_reversed else moment(nk1, 8), end=moment(nk1, 9)),
    )


def _phones(segment: Segment, *, home_field: int, work_field: int) -> list[Json]:
    return [
        {
            "system": _EQUIPMENT.get(segment.peek(field, 3, repetition).upper(), "phone"),
            "value": phone_number,
            "use": use,
        }
        for field, use in ((home_field, "home"), (work_field, "work"))
        for repetition in segment.repetitions(field)
        if (phone_number := _phone_number(segment, field, repetition))
    ]


def _phone_number(segment: Segment, field: int, repetition: int) -> str:
    """Return a telephone number, which HL7 v2.5 splits into a country code, area code, local number and extension."""
    whole_number = segment.text(field, 1, repetition) or segment.text(field, 12, repetition)
    if whole_number or not segment.peek(field, 7, repetition):
        return whole_number
    country, area, local_number, extension = (segment.text(field, part, repetition) for part in (5, 6, 7, 8))
    return " ".join(
        present(country and f"+{country.lstrip('+')}", area, local_number, extension and f"ext. {extension}")
    )


def _national_number(pid: Segment, numbers: Sequence[Json]) -> list[Json]:
    """Convert PID-19, unless it is a placeholder or repeats a national number in PID-3. It never identifies a chart."""
    number = unstated_number(pid.peek(_NATIONAL_NUMBER, part=1)) if numbers else None
    known_numbers = numbers_of_patient({"identifier": numbers}) if number else []
    if number is None or any(known.text == number.text for known in known_numbers):
        return []
    return [
        {
            "type": {"coding": [{"system": IDENTIFIER_TYPES, "code": "SS"}]},
            "system": PID_19_SYSTEM,
            "value": pid.text(_NATIONAL_NUMBER, 1, 1, 1),
        }
    ]


def _multiple_birth(pid: Segment) -> Json:
    """Convert PID-24 and PID-25. Many senders give every single child the birth order 1, which says nothing."""
    indicator, order = pid.peek(24).upper(), pid.peek(25)
    has_order = order in tuple("123456789")
    if indicator != "Y" and (indicator or not has_order or order == "1"):
        return {}
    pid.text(24)
    return {"multipleBirthInteger": int(pid.text(25))} if has_order else {"multipleBirthBoolean": True}


def _origin(pid: Segment, field: int, url: str) -> Json | None:
    """Convert a race or an ethnic group that has a standard code. A local code stays unconverted."""
    codings = []
    for repetition in pid.repetitions(field):
        for component in (1, 4):
            code, name, system = (pid.peek(field, component + offset, repetition) for offset in range(3))
            group = _ETHNIC_GROUPS.get(code) if url == origins.ETHNICITY else None
            if group and (
                system == "HL70189" or (not system and name.casefold() in ("", group[1].casefold()))
            ):
                code, name = group
            if _CDC_CODE.fullmatch(code):
                for offset in range(3 if system.upper() in _CDC_SYSTEMS else 2):
                    pid.use(field, component + offset, repetition)
                codings.append(without_empty(system=origins.CDC_CODES, code=code, display=name))
                break
    names = dict.fromkeys(str(coding.get("display", coding["code"])) for coding in codings)
    return origins.origin(url, codings, ", ".join(names)) if codings else None


def _type(number: Json) -> str:
    codings = number.get("type", {}).get("coding", [{}])
    return str(codings[0].get("code", ""))


def _name(segment: Segment, field: int, repetition: int) -> Json:
    family = segment.text(field, 1, repetition, 1)
    first, middle, suffix, prefix = (segment.text(field, component, repetition) for component in (2, 3, 4, 5))
    use = _NAME_USES.get(segment.peek(field, 7, repetition).upper()) if family or first or middle else None
    if use:
        segment.use(field, 7, repetition)
    return without_empty(
        use=use, family=family, given=present(first, middle), prefix=present(prefix), suffix=present(suffix)
    )


def _address(segment: Segment, field: int, repetition: int) -> Json:
    street = segment.text(field, 1, repetition, 1)
    second_line, city, state, postal_code, country = (
        segment.text(field, component, repetition) for component in range(2, 7)
    )
    return without_empty(
        line=present(street, second_line), city=city, state=state, postalCode=postal_code, country=country
    )
