"""Decide whether unconverted content of a CDA entry is clinical, and which values of its record it affects.

All content of an entry counts unless a rule here shows that it is harmless. An unknown element therefore
marks its record.
"""

from __future__ import annotations

from typing import Final
from xml.etree.ElementTree import Element

from consilium.ingest.readers.cda.concepts import CONTEXT_QUALIFIERS
from consilium.ingest.readers.cda.elements import Source, local_name
from consilium.ingest.readers.cda.statements import STATEMENTS
from consilium.ingest.readers.unconverted import Aspect, Harm

ALLERGIES: Final = "48765-2"
"""The code of the section that lists allergies."""
_ADMINISTRATIVE: Final = frozenset(
    {
        *(
            "id",
            "author",
            "performer",
            "informant",
            "participant",
            "encounter",
            "addr",
            "telecom",
            "templateId",
        ),
        *("manufacturerOrganization", "languageCode", "sequenceNumber"),
    }
)
"""Parts of an entry that say who recorded it and where, but not what happened to the patient."""
_USUAL_STATUSES: Final = ("", "completed", "active", "new", "ordered", "final", "normal")
_STATUS_OBSERVATION: Final = "33999-4"
_EMPTY_CODES: Final = frozenset(
    {
        *("ASSERTION", "CONC", _STATUS_OBSERVATION, "48765-2", "11450-4", "26436-6", "73639000", "55607006"),
        *(
            "64572001",
            "404684003",
            "419511003",
            "420134006",
            "418038007",
            "74964007",
            "261665006",
            "266927001",
            "419199007",
            "416098002",
        ),
    }
)
"""Codes that name only a kind of entry, such as "problem", or that say "other" or "unknown"."""
STRUCTURAL_ATTRIBUTES: Final = frozenset(
    {
        *("classCode", "typeCode", "determinerCode", "contextConductionInd", "contextControlCode"),
        *("inversionInd", "type", "schemaLocation", "ID", "operator", "mediaType", "representation"),
        *("codeSystemName", "codeSystemVersion", "valueSet", "nullFlavor", "institutionSpecified"),
    }
)
_FRAME_ATTRIBUTES: Final = STRUCTURAL_ATTRIBUTES | {
    *("code", "displayName", "value", "codeSystem", "unit", "use", "moodCode", "negationInd")
}
"""The attributes that say nothing without a code or a value."""
_DOSAGE_ASPECTS: Final = {
    **dict.fromkeys(("effectiveTime", "precondition"), Aspect.TIMING),
    **dict.fromkeys(("doseQuantity", "rateQuantity"), Aspect.DOSE),
}
_SECTION_HARMS: Final = {
    # Allergies, medications, results and advance directives
    **dict.fromkeys(("48765-2", "10160-0", "10183-2", "75311-1", "29549-3", "42346-7"), Harm.HIGH),
    **dict.fromkeys(("30954-2", "19146-0", "42348-3"), Harm.HIGH),
    # Encounters, family and social history, goals and payers
    **dict.fromkeys(("46240-8", "10157-6", "29762-2", "61146-7", "48768-6"), Harm.LOW),
}
_SECTION_TOPICS: Final = {
    ALLERGIES: "Allergy",
    **dict.fromkeys(("10160-0", "10183-2", "75311-1", "29549-3", "42346-7"), "Medication"),
    **dict.fromkeys(("30954-2", "19146-0"), "Result"),
    "42348-3": "Advance directive",
    "11450-4": "Problem",
    "11369-6": "Vaccination",
    "46264-8": "Device",
}


def is_administrative(source: Source, element: Element) -> bool:
    """Return whether a part of a statement cannot change what the statement says."""
    name = local_name(element.tag)
    if name in ("entryRelationship", "component"):
        return any(local_name(child.tag) == "encounter" for child in element)
    if name == "statusCode":
        return element.get("code", "").lower() in _USUAL_STATUSES
    if name == "reference":
        # A reference to another document is a source. One into the narrative is the content itself.
        target = element.get("value", "")
        is_external = not target.startswith("#") and ("." in target or ":" in target)
        return not (is_external or source.has_narrative(target))
    return name in _ADMINISTRATIVE and element.get("typeCode") not in ("CSM", "DEV", "PRD")


def is_placeholder(source: Source, element: Element, *, is_null: bool = False) -> bool:
    """Return whether a statement or a relationship names nothing: it has only a kind, a status and a time.

    `is_null` says that the sender marks an enclosing statement as unknown, whose narrative then says the same.
    """
    name = local_name(element.tag)
    is_null = is_null or (name in STATEMENTS and bool(element.get("nullFlavor")))
    code = element.get("code", "")
    has_own_content = (
        (code not in ("", element.get("nullFlavor")) and code not in _EMPTY_CODES)
        or (element.get("displayName") and code not in _EMPTY_CODES)
        or (element.get("value") and not (name == "reference" and is_null))
        or any(local_name(key) not in _FRAME_ATTRIBUTES for key in element.attrib)
        or (element.text or "").strip()
        or any((child.tail or "").strip() for child in element)
    )
    # The details of an unknown observation, such as the severity of no allergy, only fill a template.
    frame_names = (
        "effectiveTime",
        "statusCode",
        *(["entryRelationship"] if is_null and name == "observation" else []),
    )
    return not has_own_content and all(
        local_name(child.tag) in frame_names
        or (
            local_name(child.tag) not in ("entryRelationship", "encounter")
            and is_administrative(source, child)
        )
        or is_placeholder(source, child, is_null=is_null)
        for child in element
    )


def affected(statement: Element, part: Element) -> Aspect:
    """Return the values of a statement's record that mislead if one of the statement's own parts is not converted."""
    name = local_name(part.tag)
    if name == "statusCode" or _has_code(part, "code", {_STATUS_OBSERVATION}):
        return Aspect.STATUS
    if name in ("code", "value") and _has_code(part, "name", CONTEXT_QUALIFIERS):
        return Aspect.STATUS | Aspect.RESULT
    if local_name(statement.tag) != "substanceAdministration":
        return Aspect.NONE
    is_step = any(
        child.tag == statement.tag and child.get("moodCode") == statement.get("moodCode") for child in part
    )
    return Aspect.DOSE | Aspect.TIMING if is_step else _DOSAGE_ASPECTS.get(name, Aspect.NONE)


def section_harm(source: Source, section: Element) -> Harm:
    """Return the rank of a section's unconverted entries."""
    return _SECTION_HARMS.get(_section_code(source, section), Harm.MEDIUM)


def section_topic(source: Source, section: Element) -> str:
    """Return the name of a section's entries, for the title of a Flag."""
    return _SECTION_TOPICS.get(_section_code(source, section), "Entry")


def _section_code(source: Source, section: Element) -> str:
    return next((code.get("code", "") for code in source.children(section, "code")), "")


def _has_code(element: Element, name: str, codes: set[str] | frozenset[str]) -> bool:
    """Return whether a grandchild with this name has one of the codes."""
    return any(
        local_name(part.tag) == name and part.get("code") in codes for child in element for part in child
    )
