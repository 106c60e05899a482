"""Find the sensitivity categories that a DICOM instance's attributes reveal. Nothing examines its pixels.

A reader receives whole files, so the patient's history in a file counts as much as the name of the examination.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from consilium.contracts.kernel.classes import NAMES, REPRODUCTIVE, RESTRICTED, VIOLENCE
from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.attributes import Attributes, text_of
from consilium.ingest.classification.classifier import codings_of
from consilium.ingest.classification.links import ORDER_NUMBER, VISIT_NUMBER
from consilium.ingest.classification.table import Table
from consilium.ingest.classification.texts import names_allergy
from consilium.ingest.classification.word_list import letter_words
from consilium.ingest.classification.word_search import sensitive_words

_DESCRIPTIONS: Final = (
    *(tags.STUDY_DESCRIPTION, tags.SERIES_DESCRIPTION, tags.BODY_PART),
    *("00181030", "00321060", "00400007", "00400254"),  # The protocol, the requested procedure and its steps
)
_NOTES: Final = (
    *("00321030", "00321066", "00401002", "00402001", "00081080"),  # Reasons and diagnoses
    *("00102000", "001021B0", "00380062", "00380500"),  # Alerts, history, episode and state
    *("00104000", "00204000", "00324000", "00384000", "00400280", "00401400", "00402400"),  # Comments
    *("00185020", "00420010"),  # An ultrasound machine's preset, and a document's title
)
_DEPARTMENTS: Final = ("00081040", "00321033", "00380300")
_PROCEDURES: Final = (tags.PROCEDURE_CODES, "00082218", "00321064", "00400008", "00400260", "0040A043")
_DIAGNOSES: Final = ("00081084", "00321067", "0040100A", "00401012")
_PREGNANCY_STATUS, _CONFIDENTIALITY_CODE, _CONFIDENTIALITY_CONSTRAINT = "001021C0", "00401008", "00403001"
_POSSIBLY_OR_DEFINITELY_PREGNANT: Final = (2, 3)
_UNRESTRICTED: Final = ("", "U", "L", "M", "N", "NO", "NONE", "NORMAL", "USUAL", "UNRESTRICTED")

_EXAMINATIONS: Final = {
    REPRODUCTIVE: re.compile(
        r"\b(?:hsg|hycosy|hysterosalping\w*|pelvimetr\w*|trimest(?:er|re)|trimenon)\b", re.I
    ),
    VIOLENCE: re.compile(r"\bNAI\b|(?i:non.?accidental)"),
}
_OBSTETRIC_ULTRASOUND: Final = re.compile(
    r"\b(?:ob[1-3s]?|obst|obgyn|preg|gest|nt|bpp|afi|crl|ssw|biophysical|dating|viability|nuchal|twins?|amnio\w*"
    r"|(?:anomaly|anatomy|growth|morphology|\d+ ?weeks?) (?:scan|survey)|foll?i[ck]\w* ?(?:track|monitor|metr)\w*"
    r"|umbilical artery|cervical length|(?:1st|2nd|3rd) trim?)\b",
    re.I,
)
"""These words mean pregnancy or fertility only in an ultrasound. In an X-ray, "OB" is an oblique view."""
_SCANNER_TERMS: Final = re.compile(r"\b(?:std|prep|ect)\b", re.I)
"""In a description, these mean a standard kernel, a preparation scan and emission tomography."""
_SCANNED: Final = re.compile(
    r"\b(?:scanned|\w*gescannt\w*|do[ck]ument\w*|paperwork|requisition|request|referral|consent|questionnaire|forms?"
    r"|letter|worksheet|befund\w*|(?<!dose )report)\b",
    re.I,
)
_STORAGE: Final = "1.2.840.10008.5.1.4.1.1."
_REPORTS_WITHOUT_PROSE: Final = ("88.59", "88.67", "88.68", "88.76")
"""Key image selections and radiation dose reports."""
_LABELS: Final = {
    "psychiatry": "PSY",
    "substance-use": "SUD",
    "hiv": "HIV",
    "reproductive": "SEX",
    "genetics": "GDIS",
    "violence": "SDV",
    "adolescent-confidential": "ADOL",
    "restricted": "PDS",
}


def categories_of(attributes: Attributes, table: Table) -> set[int]:
    """Return the sensitive categories that an instance gives to its study."""
    requests = (attributes, *tags.items_of(attributes, tags.REQUESTS))
    descriptions, notes, departments = (
        [
            re.sub(r"[\^_]", " ", text)
            for request in requests
            for tag in group
            if (text := text_of(request, tag))
        ]
        for group in (_DESCRIPTIONS, _NOTES, _DEPARTMENTS)
    )
    descriptions = [_SCANNER_TERMS.sub("", text) for text in descriptions]
    categories: set[int] = set()
    for group, classes_of in ((_PROCEDURES, table.classes_of_code), (_DIAGNOSES, table.classes_of_diagnosis)):
        concepts = [
            concept for request in requests for tag in group for concept in tags.concepts_of(request, tag)
        ]
        descriptions += [concept["text"] for concept in concepts if "text" in concept]
        categories.update(*(classes_of(system, code) for system, code in codings_of(concepts)))
    is_ultrasound = text_of(attributes, tags.MODALITY) == "US"
    for text in (*descriptions, *notes, *departments):
        if (words := sensitive_words(text)) and not names_allergy(text):
            categories.update(words)
        categories.update(category for category, pattern in _EXAMINATIONS.items() if pattern.search(text))
        if is_ultrasound and _OBSTETRIC_ULTRASOUND.search(text):
            categories.add(REPRODUCTIVE)
    categories.update(
        filter(None, (letter_words().department_codes.get(name.upper()) for name in departments))
    )
    if tags.number_of(attributes, _PREGNANCY_STATUS) in _POSSIBLY_OR_DEFINITELY_PREGNANT:
        categories.add(REPRODUCTIVE)
    may_be_obstetric = (
        is_ultrasound and not (descriptions or categories) and text_of(attributes, tags.SEX) != "M"
    )
    markings = (
        text_of(attributes, tag).upper() for tag in (_CONFIDENTIALITY_CODE, _CONFIDENTIALITY_CONSTRAINT)
    )
    if may_be_obstetric or any(marking not in _UNRESTRICTED for marking in markings):
        categories.add(RESTRICTED)
    return categories


def is_document(attributes: Attributes) -> bool:
    """Return whether an instance may be a scanned page, a PDF file or a written report, which could say anything."""
    sop_class, modality = (
        text_of(attributes, tags.SOP_CLASS).removeprefix(_STORAGE),
        text_of(attributes, tags.MODALITY),
    )
    family, conversion = sop_class.partition(".")[0], text_of(attributes, tags.CONVERSION_TYPE)
    if modality == "DOC" or conversion in ("SD", "SI"):
        return True
    if family in ("7", "77"):  # Secondary captures and photographs
        description = text_of(attributes, tags.SERIES_DESCRIPTION).replace("_", " ")
        return modality in ("", "OT", "SC") or bool(_SCANNED.search(description))
    return family in ("88", "104") and sop_class not in _REPORTS_WITHOUT_PROSE


def linked_names(attributes: Attributes) -> set[str]:
    """Return the names under which an import has remembered the categories of an instance's order and visit."""
    names = {f"{ORDER_NUMBER}|{number}" for number in tags.order_numbers(attributes)}
    visit_number = text_of(attributes, tags.ADMISSION_ID)
    return names | {f"{VISIT_NUMBER}|{visit_number}"} if visit_number else names


def security_labels(categories: Collection[int], table: Table) -> list[dict[str, str]]:
    """Return the FHIR labels that put a resource into these sensitive categories."""
    if set(categories) == {RESTRICTED}:
        return [{"system": table.confidentiality_system, "code": "R"}]
    return [{"system": table.sensitivity_system, "code": _LABELS[NAMES[code]]} for code in sorted(categories)]
