"""Read and build attributes in the DICOM JSON model.

Sources: DICOM PS3.18, annex F; PS3.6 for the tags.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from datetime import date
from typing import Any, Final, TypeAlias

Attributes: TypeAlias = Mapping[str, Any]

SOP_CLASS: Final = "00080016"
INSTANCE_UID: Final = "00080018"
STUDY_DATE: Final = "00080020"
STUDY_TIME: Final = "00080030"
ACCESSION_NUMBER: Final = "00080050"
MODALITY: Final = "00080060"
CONVERSION_TYPE: Final = "00080064"
REFERRING_PHYSICIAN: Final = "00080090"
TIME_ZONE: Final = "00080201"
STUDY_DESCRIPTION: Final = "00081030"
PROCEDURE_CODES: Final = "00081032"
SERIES_DESCRIPTION: Final = "0008103E"
RETRIEVE_URL: Final = "00081190"
PATIENT_NAME: Final = "00100010"
PATIENT_ID: Final = "00100020"
PATIENT_ID_ISSUER: Final = "00100021"
BIRTH_DATE: Final = "00100030"
SEX: Final = "00100040"
BODY_PART: Final = "00180015"
STUDY_UID: Final = "0020000D"
SERIES_UID: Final = "0020000E"
STUDY_ID: Final = "00200010"
SERIES_NUMBER: Final = "00200011"
INSTANCE_NUMBER: Final = "00200013"
FRAME_COUNT: Final = "00280008"
ROWS: Final = "00280010"
COLUMNS: Final = "00280011"
BITS_ALLOCATED: Final = "00280100"
ADMISSION_ID: Final = "00380010"
REQUESTS: Final = "00400275"
PIXEL_TAGS: Final = ("7FE00010", "7FE00008", "7FE00009")
GENDERS: Final = {"F": "female", "M": "male"}
"""Devices also send "O" if the sex is unknown, so that value is left out."""
DICOM_CODES: Final = "http://dicom.nema.org/resources/ontology/DCM"

_ORDER_NUMBERS: Final = (ACCESSION_NUMBER, "00402016", "00402017")
_CODE_VALUE, _CODE_SCHEME, _CODE_MEANING = "00080100", "00080102", "00080104"
_CODE_SYSTEMS: Final = {
    "DCM": DICOM_CODES,
    **dict.fromkeys(("SCT", "SNOMED", "SNOMEDCT"), "http://snomed.info/sct"),
    **dict.fromkeys(("LN", "LOINC"), "http://loinc.org"),
    "I10": "http://hl7.org/fhir/sid/icd-10",
    "I10C": "http://hl7.org/fhir/sid/icd-10-cm",
    "I9C": "http://hl7.org/fhir/sid/icd-9-cm",
    **dict.fromkeys(("C4", "CPT", "CPT4"), "http://www.ama-assn.org/go/cpt"),
}


def element(representation: str, *values: Any) -> dict[str, Any]:
    """Build an attribute from its value representation and its values. Empty values are left out."""
    present_values = [value for value in values if value not in (None, "")]
    return {"vr": representation, "Value": present_values} if present_values else {"vr": representation}


def values_of(attributes: Attributes, tag: str) -> list[Any]:
    """Return an attribute's values."""
    return [value for value in attributes.get(tag, {}).get("Value", ()) if value is not None]


def items_of(attributes: Attributes, tag: str) -> list[Attributes]:
    """Return a sequence's items."""
    return values_of(attributes, tag) if attributes.get(tag, {}).get("vr") == "SQ" else []


def text_of(attributes: Attributes, tag: str) -> str:
    """Return an attribute's values as one line of printable text."""
    if tag not in attributes:
        return ""
    values = (
        value.get("Alphabetic", "") if isinstance(value, dict) else value
        for value in values_of(attributes, tag)
    )
    return _printable(" ".join(map(str, values)))


def number_of(attributes: Attributes, tag: str) -> int | None:
    """Return an attribute's first value if it is an integer that FHIR accepts as unsigned, and otherwise None."""
    first_value = next(iter(values_of(attributes, tag)), None)
    return first_value if isinstance(first_value, int) and 0 <= first_value < 2**31 else None


def date_of(attributes: Attributes, tag: str) -> str:
    """Return a date in ISO 8601, or an empty text if it is missing or invalid."""
    try:
        return date.fromisoformat(text_of(attributes, tag).replace(".", "")).isoformat()
    except ValueError:
        return ""


def selected(attributes: Attributes, tags: Iterable[str]) -> dict[str, Any]:
    """Return those of the given attributes that are present."""
    return {tag: attributes[tag] for tag in tags if tag in attributes}


def concepts_of(attributes: Attributes, tag: str) -> list[dict[str, Any]]:
    """Convert a code sequence to CodeableConcepts. A local scheme gets the system `urn:dicom:scheme:NAME`."""
    concepts = []
    for code_item in items_of(attributes, tag):
        code, meaning = text_of(code_item, _CODE_VALUE), text_of(code_item, _CODE_MEANING)
        scheme = "".join(filter(str.isalnum, text_of(code_item, _CODE_SCHEME)))
        system = _CODE_SYSTEMS.get(scheme.upper(), f"urn:dicom:scheme:{scheme}")
        concept = {"coding": code and [{"system": system, "code": code}], "text": meaning}
        concepts.append({name: value for name, value in concept.items() if value})
    return list(filter(None, concepts))


def order_numbers(attributes: Attributes) -> list[str]:
    """Return an instance's distinct accession, placer and filler numbers."""
    requests = (attributes, *items_of(attributes, REQUESTS))
    numbers = (text_of(request, tag) for request in requests for tag in _ORDER_NUMBERS)
    return list(dict.fromkeys(filter(None, numbers)))


def issuers_of(attributes: Attributes) -> tuple[str, ...]:
    """Return the universal id and the local name of the authority that has issued the Patient ID, if they are given."""
    universal_ids = (text_of(qualifiers, "00400032") for qualifiers in items_of(attributes, "00100024"))
    return tuple(filter(None, (*universal_ids, text_of(attributes, PATIENT_ID_ISSUER))))


def demographics_of(attributes: Attributes) -> dict[str, Any]:
    """Return an instance's patient name, birth date and sex as elements of a FHIR Patient."""
    names: list[dict[str, Any]] = []
    for person_name in values_of(attributes, PATIENT_NAME):
        for spelling in person_name.values() if isinstance(person_name, dict) else (person_name,):
            family, given, middle, _, suffix = [*map(_printable, str(spelling).split("^")), *[""] * 4][:5]
            if given_names := list(filter(None, (given, middle))):
                name_parts = {"family": family, "given": given_names, "suffix": suffix.split()}
                names.append({part: value for part, value in name_parts.items() if value})
            elif family:
                names.append({"text" if " " in family else "family": family})
    gender = GENDERS.get(text_of(attributes, SEX).upper())
    elements = {"name": names, "birthDate": date_of(attributes, BIRTH_DATE), "gender": gender}
    return {name: value for name, value in elements.items() if value}


def _printable(text: str) -> str:
    with suppress(UnicodeError):  # Some devices copy UTF-8 from a worklist, but declare Latin-1 or nothing.
        text = text.encode("latin-1").decode()
    if not text.isprintable():
        text = "".join(character if character.isprintable() else " " for character in text)
    return " ".join(text.split())
