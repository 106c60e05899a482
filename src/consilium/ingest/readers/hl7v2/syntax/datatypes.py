"""Convert HL7 v2 codes, identifiers, names and places to FHIR data types.

People, organisations and places become references with a display text, not resources of their own.

Sources: HL7 v2.5.1 chapter 2A; HL7 tables 0203 and 0396; the data type maps of HL7 Version 2 to FHIR.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from consilium.formats.fhir.oids import system_of, urn_of
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.validation.authorities import named_authority

TERMINOLOGY: Final = "http://terminology.hl7.org/CodeSystem"
IDENTIFIER_TYPES: Final = f"{TERMINOLOGY}/v2-0203"
UCUM: Final = "http://unitsofmeasure.org"
UNKNOWN: Final = {
    "extension": [
        {"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}
    ]
}
"""The content of an element that FHIR requires and the message does not give."""

CODE_WORDS_MAX: Final = 1_000
"""Spaces are normalised between this many words of a code. Each replacement takes memory."""

_URI: Final = re.compile(r"(?:https?://|urn:)\S+")
_SPACE: Final = re.compile(r"\s+")
_SYSTEMS: Final[Mapping[str, str]] = {
    "LN": "http://loinc.org",
    "LOINC": "http://loinc.org",
    "SCT": "http://snomed.info/sct",
    "SNOMED-CT": "http://snomed.info/sct",
    "SNOMEDCT": "http://snomed.info/sct",
    "I10": "http://hl7.org/fhir/sid/icd-10",
    "ICD10": "http://hl7.org/fhir/sid/icd-10",
    "ICD-10": "http://hl7.org/fhir/sid/icd-10",
    "I10C": "http://hl7.org/fhir/sid/icd-10-cm",
    "ICD-10-CM": "http://hl7.org/fhir/sid/icd-10-cm",
    "ICD10CM": "http://hl7.org/fhir/sid/icd-10-cm",
    "I9": "http://hl7.org/fhir/sid/icd-9",
    "I9C": "http://hl7.org/fhir/sid/icd-9-cm",
    "I9CDX": "http://hl7.org/fhir/sid/icd-9-cm",
    "RXNORM": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "RXN": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "NDC": "http://hl7.org/fhir/sid/ndc",
    "CVX": "http://hl7.org/fhir/sid/cvx",
    "C4": "http://www.ama-assn.org/go/cpt",
    "CPT": "http://www.ama-assn.org/go/cpt",
    "MVX": "http://hl7.org/fhir/sid/mvx",
    "NCIT": "http://ncicb.nci.nih.gov/xml/owl/EVS/Thesaurus.owl",
    "DCM": "http://dicom.nema.org/resources/ontology/DCM",
    "UNII": "http://fdasis.nlm.nih.gov",
    "UCUM": UCUM,
    "ATC": "http://www.whocc.no/atc",
    "WC": "http://www.whocc.no/atc",
}
"""Maps HL7 code system names (table 0396) and common variants to URIs."""
_TABLE: Final = re.compile(r"HL7(\d{4})")


def without_empty(**members: Any) -> Json:
    """Build a JSON object, omitting empty values."""
    return {name.rstrip("_"): value for name, value in members.items() if value not in (None, "", [], {})}


def present[T](*values: T | None) -> list[T]:
    """Return the values that are not empty."""
    return [value for value in values if value]


def each[T](
    convert: Callable[[Segment, int, int], T | None], segment: Segment | None, *fields: int
) -> list[T]:
    """Convert every repetition of the given fields, omitting empty results."""
    if segment is None:
        return []
    return present(
        *(
            convert(segment, field, repetition)
            for field in fields
            for repetition in segment.repetitions(field)
        )
    )


def joined(lines: Iterable[str | None], separator: str = "\n") -> str:
    """Join the non-empty texts."""
    return separator.join(line for line in lines if line)


def lookup[T](segment: Segment | None, field: int, table: Mapping[str, T], component: int = 1) -> T | None:
    """Translate a code with a table. A code that the table lacks stays unconverted."""
    translation = None if segment is None else table.get(segment.peek(field, component).upper())
    if segment is not None and translation is not None:
        segment.use(field, 0 if component == 1 else component)
    return translation


def coded(system: str, code: str | None) -> Json | None:
    """Return a CodeableConcept from one of HL7's own code systems, or None if there is no code."""
    return {"coding": [{"system": f"{TERMINOLOGY}/{system}", "code": code}]} if code else None


def concept(segment: Segment, field: int, repetition: int = 1, *, component: int = 0) -> Json | None:
    """Convert a CE or CWE to a CodeableConcept, or None if it is empty.

    If `component` is given, the code is that component of another data type.
    """

    def position(index: int) -> tuple[int, int, int, int]:
        return (field, component, repetition, index) if component else (field, index, repetition, 0)

    if not segment.peek(field, component, repetition):
        return None
    text = segment.text(*position(9))
    codings = []
    for first_component in (1, 4, 10):
        code, display = segment.text(*position(first_component)), segment.text(*position(first_component + 1))
        code = _SPACE.sub(" ", code, count=CODE_WORDS_MAX)
        system = code_system(segment.peek(*position(first_component + 2))) if code else None
        if system:
            segment.use(*position(first_component + 2))
        if " " in code and not (system or display):
            code, display = "", code  # A phrase in the place of a code is text, also for classification.
        if code or (text and display not in ("", text)):
            codings.append(without_empty(system=system, code=code, display=display))
        text = text or display
    return without_empty(coding=codings, text=text or (codings and codings[0].get("code"))) or None


def wording(segment: Segment, field: int, repetition: int = 1) -> str:
    """Return a field that senders fill with either text or a code, as text."""
    if not is_coded(segment, field, repetition):
        return segment.whole(field, repetition).strip(segment.conventions.delimiters.component)
    return joined(dict.fromkeys(segment.text(field, component, repetition) for component in (2, 5, 9)), "; ")


def is_coded(segment: Segment, field: int, repetition: int = 1) -> bool:
    """Return whether a text field holds a code and its name, instead of text with an unescaped caret."""
    code, name = (segment.peek(field, component, repetition) for component in (1, 2))
    is_word = code.isalpha() and not code.isupper()
    return " " not in code and not is_word and name[:1].isalpha()


def notes_of(*segments: Segment | None) -> list[Json]:
    """Convert the NTE segments that follow the given segments to one Annotation, or to none."""
    text = "\n".join(
        _comment(note) for segment in segments if segment is not None for note in segment.notes
    ).strip()
    return [{"text": text}] if text else []


def _comment(nte: Segment) -> str:
    """Return a comment's text. Some senders omit a field, so that the comment is in the field for its source."""
    return nte.lines(2 if not nte.source(3) and " " in nte.peek(2) else 3)


def code_system(name: str) -> str | None:
    """Return a code system's URI, or None for a local system."""
    normalised_name = name.strip().upper()
    table_match = _TABLE.fullmatch(normalised_name)
    if table_match is not None:
        return f"http://terminology.hl7.org/CodeSystem/v2-{table_match[1]}"
    return _SYSTEMS.get(normalised_name) or system_of(normalised_name)


def authority(segment: Segment, field: int, component: int, repetition: int = 1) -> str | None:
    """Convert an assigning authority (HD) to a URI, preferring its universal id to its local name."""
    name, universal_id = (segment.peek(field, component, repetition, part) for part in (1, 2))
    if not (name and universal_id) or universal_authority(universal_id):
        segment.use(field, component, repetition)
    return (
        universal_authority(universal_id)
        or universal_authority(name)
        or named_authority(name or universal_id)
    )


def universal_authority(name: str) -> str | None:
    """Return the URI of an assigning authority that is an OID, a UUID or a URI, or else None."""
    return urn_of(name) or (name if _URI.fullmatch(name) else None)


def identifier(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert a CX to an Identifier, or None if it is empty."""
    value = segment.text(field, 1, repetition, 1)
    if not value:
        return None
    is_typed = re.fullmatch(r"[A-Za-z0-9]{1,8}", segment.peek(field, 5, repetition, 1))
    identifier_type = segment.text(field, 5, repetition, 1).upper() if is_typed else None
    return without_empty(
        type=coded("v2-0203", identifier_type), system=authority(segment, field, 4, repetition), value=value
    )


def entity_identifier(segment: Segment | None, field: int, identifier_type: str = "") -> Json | None:
    """Convert an EI, such as an order number, to an Identifier of type `identifier_type`, or None if it is empty."""
    if segment is None or not segment.peek(field):
        return None
    system = universal_authority(segment.peek(field, 3))
    for component in (3, 4) if system else ():
        segment.use(field, component)
    return without_empty(
        type=coded("v2-0203", identifier_type),
        system=system or named_authority(segment.text(field, 2)),
        value=segment.text(field),
    )


def person(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert an XCN to a Reference with the person's name and number, or None if it is empty."""
    prefix, given_name, middle, suffix = (
        segment.text(field, component, repetition) for component in (6, 3, 4, 5)
    )
    name = joined((prefix, given_name, middle, segment.text(field, 2, repetition, 1), suffix), " ")
    number = segment.text(field, 1, repetition)
    if not name or not number:
        return without_empty(display=name or number) or None
    system = authority(segment, field, 9, repetition)
    return {"identifier": without_empty(system=system, value=number), "display": name}


def first_person(segment: Segment | None, field: int) -> Json | None:
    """Convert the first repetition of an XCN, for an element that does not repeat."""
    return None if segment is None else person(segment, field)


def organisation(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert an organisation's name (XON) to a Reference, or None if it is empty."""
    return without_empty(display=segment.text(field, 1, repetition)) or None


def location(segment: Segment, field: int, repetition: int = 1) -> Json | None:
    """Convert a PL to a Reference that names the place from the facility down to the bed, or None if it is empty."""
    parts = (segment.text(field, component, repetition, 1) for component in (4, 7, 8, 1, 2, 3, 9))
    return without_empty(display=joined(parts, ", ")) or None
