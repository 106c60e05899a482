"""Find the sensitivity categories that a DICOM instance's attributes reveal. Nothing examines its pixels.

A reader receives whole files, so the patient's history in a file counts as much as the name of the examination.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from consilium.contracts.kernel.classes import (
    NAMES,
    PSYCHIATRY,
    REPRODUCTIVE,
    RESTRICTED,
    SUBSTANCE_USE,
    VIOLENCE,
)
from consilium.formats.dicom import attributes as tags
from consilium.formats.dicom.attributes import Attributes, text_of
from consilium.formats.fhir.code_systems import ICD_10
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
_REASONS: Final = ("00321030", "00321066", "00401002", "00402001", "00081080", "001021B0")
"""The reasons for the study and the visit, the admitting diagnoses, and the patient's history."""
_NOTES: Final = (
    *_REASONS,
    *("00102000", "00380062", "00380500"),  # Alerts, episode and state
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
        r"\b(?:hsg|hycosy|\w*hysterosalping\w*|sonohystero\w*|pelvimetr\w*|\w*trimest(?:er|re)\w*|\w*trimenon\w*"
        r"|ssw|eug|rpoc|ob.?gyn ultrasound)\b",
        re.I,
    ),
    VIOLENCE: re.compile(
        r"(?<!131 )(?<!123 )\bNAI\b(?!.?1[23])"  # Beside an isotope, NAI is sodium iodide.
        r"|(?i:non.?accidental|survey\W+(?:for )?(?:nat|spa)\b|\bipv\b|shaken baby|sch(?:ü|ue)tteltrauma)"
    ),
    SUBSTANCE_USE: re.compile(r"\bbody.?(?:pack|stuff)(?:er|ing)", re.I),
    PSYCHIATRY: re.compile(r"\Bpsychose", re.I),
}
_OBSTETRIC_ULTRASOUND: Final = re.compile(
    r"\b(?:(?:us)?ob(?:s|st|us|gyn)?|preg|gest|nt|bpp|afi|crl|efw|iugr|fgr|edd|cvs|epa?u|mfm|biophysical|dating"
    r"|viability|nuchal|twins?|gemini|zwilling\w*|amnio\w*|chorion\w*|ectopic|pul|maternal|breech|liquor volume"
    r"|(?:anomaly|anatomy|growth|morphology|\d+ (?:week|wk)s?) (?:scan|survey)|foll?i[ck]\w* ?(?:track|monitor|metr)\w*"
    r"|umb(?:ilical)? art\w*|a\w*\.? umbilicalis|cervical length|[cz]ervixl\w+|[123] (?:st|nd|rd) trim?"
    r"|fein(?:diagnostik|ultraschall)|organ(?:screening|ultraschall)|fehlbildungs\w+|nacken(?:transparenz|falte)\w*"
    r"|fetometr\w*|mutterschaft\w*|fruchtwasser\w*|nabelschnur\w*)\b",
    re.I,
)
"""These words mean pregnancy or fertility only in an ultrasound. In an X-ray, "OB" is an oblique view."""
_OTHER_ULTRASOUND_MEANINGS: Final = re.compile(
    r"(?:frage|kl(?:ä|ae)r\w+|unklar)\W+ob\b|(?:r/o|bowel|biliary|renal|outlet) obst\b|\bnt.?pro|myocardial viability"
    r"|ectopic (?:kidney|beat|test|thyroid|ureter)|\bgest\. (?:abend|morgen|nacht)|\bhips?\b.{0,20}weeks? scan",
    re.I,
)
_UNSPECIFIC_WORDS: Final = re.compile(
    r"\b(?:uss?|ultras\w+|sono(?:gra\w+)?|extern\w*|outside|import\w*|fremd\w+|images?|study|exam\w*|series|general"
    r"|unknown|default|free ?form|\d+ d)\b|[\W\d]",
    re.I,
)
"""A description that has only these words does not say what was examined."""
_SAFETY_CHECK: Final = re.compile(
    r"\b(?:(?:not|non).?pregnant|denies pregnancy|pregnancy (?:denied|excluded|questionnaire|(?:status )?form)"
    r"|nicht schwanger|keine schwangerschaft"
    r"|schwanger(?:schaft)?:? (?:ausgeschlossen|verneint|nein)|pregnant[:?] no)\b",
    re.I,
)
"""Radiographers note this before every X-ray of a young woman."""
_SCANNER_TERMS: Final = re.compile(r"\b(?:std|prep|ect|gad|top|fetal (?:type |origin )?pca)\b", re.I)
"""In a description, these mean a standard kernel, a preparation scan, emission tomography, gadolinium, a view from
above and a variant of a cerebral artery.
"""
_WORD_JOINTS: Final = re.compile(r"(?<=\d)(?=[^\W\d])|(?<=[^\W\d])(?=\d)")
_ICD_CODE: Final = re.compile(r"\b(?!(?:F18|O15|Y90)(?!\.\d))[A-Z]\d\d(?:\.\d{1,4})?(?![\d.]*[a-z\d])")
"""Without a decimal place, F18, O15 and Y90 are isotopes."""
_OBSTETRIC_CODES: Final = {("http://loinc.org", "11525-3"), ("http://snomed.info/sct", "268445003")}
_SCANNED: Final = re.compile(
    r"\b(?:scanned|\w*gescannt\w*|\w*do[ck]ument\w*|docs?|paperwork|requisition|request|referral|consent|questionnaire"
    r"|forms?|letter|worksheet|notes?|history|orders?|report|\w*(?:befund|brief|bericht|formular|fragebogen)\w*"
    r"|(?:aufkl(?:ä|ae)rung|einwilligung|einverst|(?:ü|ue)berweisung|zuweisung|anforderung|anamnese)\w*)\b",
    re.I,
)
_DOSE_SCREEN: Final = re.compile(
    r"dos(?:e|is).?(?:report|info|record|summary|bericht|protokoll)|patient(?:en)?.?proto[ck]oll?", re.I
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
    is_ultrasound = text_of(attributes, tags.MODALITY) == "US"
    categories: set[int] = set()
    for group, classes_of in ((_PROCEDURES, table.classes_of_code), (_DIAGNOSES, table.classes_of_diagnosis)):
        concepts = [
            concept for request in requests for tag in group for concept in tags.concepts_of(request, tag)
        ]
        descriptions += [concept["text"] for concept in concepts if "text" in concept]
        for system, code in codings_of(concepts):
            categories.update(classes_of(system, code))
            if (system, code) in _OBSTETRIC_CODES or (is_ultrasound and _is_obstetric(code)):
                categories.add(REPRODUCTIVE)
    # A series is not searched for diagnosis codes, because "B20" is also the name of a CT kernel.
    for text in (
        text_of(request, tag) for request in requests for tag in (*_REASONS, tags.STUDY_DESCRIPTION)
    ):
        categories.update(*(table.classes_of_code(ICD_10, code) for code in _ICD_CODE.findall(text)))
    for text in (*descriptions, *notes, *departments):
        categories |= _categories_in(text, is_ultrasound)
    categories.update(
        filter(None, (letter_words().department_codes.get(name.upper()) for name in departments))
    )
    if tags.number_of(attributes, _PREGNANCY_STATUS) in _POSSIBLY_OR_DEFINITELY_PREGNANT:
        categories.add(REPRODUCTIVE)
    is_described = any(_UNSPECIFIC_WORDS.sub("", _WORD_JOINTS.sub(" ", text)) for text in descriptions)
    may_be_obstetric = (
        is_ultrasound and not (is_described or categories) and text_of(attributes, tags.SEX) != "M"
    )
    markings = (
        text_of(attributes, tag).upper() for tag in (_CONFIDENTIALITY_CODE, _CONFIDENTIALITY_CONSTRAINT)
    )
    if may_be_obstetric or any(marking not in _UNRESTRICTED for marking in markings):
        categories.add(RESTRICTED)
    return categories


def _categories_in(text: str, is_ultrasound: bool) -> set[int]:
    text = text if is_ultrasound else _SAFETY_CHECK.sub("", text)
    categories = set(words) if (words := sensitive_words(text)) and not names_allergy(text) else set()
    spaced_text = _WORD_JOINTS.sub(" ", text)
    categories.update(category for category, pattern in _EXAMINATIONS.items() if pattern.search(spaced_text))
    return categories | {REPRODUCTIVE} if is_ultrasound and _is_obstetric(text) else categories


def _is_obstetric(text: str) -> bool:
    spaced_text = _WORD_JOINTS.sub(" ", text.replace("_", " "))
    return bool(_OBSTETRIC_ULTRASOUND.search(_OTHER_ULTRASOUND_MEANINGS.sub("", spaced_text)))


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
        if _DOSE_SCREEN.fullmatch(description):
            return False
        description = _DOSE_SCREEN.sub("", description)
        return modality in ("", "OT", "SC") or bool(_SCANNED.search(description))
    return family in ("88", "104") and sop_class not in _REPORTS_WITHOUT_PROSE


def linked_names(attributes: Attributes) -> set[str]:
    """Return the names under which an import has remembered the categories of an instance's order and visit."""
    numbers = (*tags.order_numbers(attributes), f"urn:oid:{text_of(attributes, tags.STUDY_UID)}")
    names = {f"{ORDER_NUMBER}|{number}" for number in numbers}
    visit_number = text_of(attributes, tags.ADMISSION_ID)
    return names | {f"{VISIT_NUMBER}|{visit_number}"} if visit_number else names


def security_labels(categories: Collection[int], table: Table) -> list[dict[str, str]]:
    """Return the FHIR labels that put a resource into these sensitive categories."""
    if set(categories) == {RESTRICTED}:
        return [{"system": table.confidentiality_system, "code": "R"}]
    return [{"system": table.sensitivity_system, "code": _LABELS[NAMES[code]]} for code in sorted(categories)]
