"""Recognise the current diagnoses that the built-in rules name. The codes and names are model-labelled."""

from __future__ import annotations

import re
from collections.abc import Iterable
from datetime import date
from typing import Final

from consilium.formats.decision_support.cards import NAME_CHARS_MAX, ChartRecord
from consilium.formats.decision_support.results import date_of
from consilium.formats.terminology import ICD_10, LOINC, SNOMED, Code, Concept, Truth
from consilium.formats.terminology.statuses import is_current, occurred

PREGNANCY_DAYS_MAX: Final = 300
DIAGNOSES: Final = {
    "pregnancy": (
        "Z33|Z34|Z35|Z3A|O09",
        "77386006 72892002 47200007",
        r"^(normal |twin |high.risk |patient currently )?(pregnan(t|cy)|schwanger(schaft)?)($|,| \(| \d)",
    ),
    "asthma": ("J45|J46", "195967001 233678006", r"\basthma\b"),
    "heart failure": ("I50|I110", "84114007 88805009 42343007", "heart failure|herzinsuffizienz"),
    "angioedema": ("T783", "41291007", "angio-?(o?edema|ödem)"),
    "peptic ulcer or bleeding": (
        "K2[5-8]|K92[012]",
        "13200003 397825006 51868009 74474003",
        "(peptic|gastric|duodenal) ulcer|gastrointestinal (bleed|ha?emorrhage)",
    ),
    "epilepsy": ("G40", "84757009 128613002", "epileps|seizure disorder"),
    "Parkinson's disease": ("G20", "49049000", "parkinson.?s? disease|morbus parkinson"),
    "myasthenia gravis": ("G700", "91637004", "myasthenia gravis"),
    "long QT syndrome": ("I4581", "9651007", "long.qt"),
    "coronary disease": (
        "I2[0-5]",
        "53741008 22298006 414545008",
        "coronary (heart|artery) disease|myocardial infarction",
    ),
    "venous thrombosis": (
        "I26|I80[12]|I824",
        "128053003 59282003",
        "deep ve(in|nous) thrombosis|pulmonary embolism",
    ),
    "migraine with aura": ("G431", "4473006", "migraine with aura|migräne mit aura"),
    "severe kidney disease": (
        "N18[456]|Z992",
        "431857002 433146000 46177005",
        "kidney disease,? stage [45]|end.stage (renal|kidney)",
    ),
}
"""Each diagnosis has a pattern for its ICD-10 codes, its SNOMED CT codes, and a pattern for its names."""
_LASTING: Final = ("angioedema", "venous thrombosis", "coronary disease")
"""These diagnoses rule drugs out even after the episode has ended."""
_NEGATION: Final = re.compile(
    r"\b(?:no|not|without|family|screening|risk of|ruled? out|excluded|keine?|ausschluss)\b"
)
_PREGNANCY_STATUS: Final = Code(LOINC, "82810-3")


def current_diagnoses(
    conditions: Iterable[ChartRecord], observations: Iterable[ChartRecord], today: date
) -> dict[str, list[ChartRecord]]:
    """Return the records of each diagnosis that may apply today. The newest pregnancy status counts as a diagnosis."""
    concepts = {record: Concept.of(record.resource.get("code")) for record in conditions}
    statuses = [
        record
        for record in observations
        if "valueCodeableConcept" in record.resource
        and _PREGNANCY_STATUS in Concept.of(record.resource.get("code")).codes
        and occurred(record.resource) is not Truth.NO
    ]
    statuses.sort(key=lambda record: date_of(record, today).start)
    for record in {record.is_confirmed: record for record in statuses}.values():
        concepts[record] = Concept.of(record.resource["valueCodeableConcept"])
    records_by_diagnosis: dict[str, list[ChartRecord]] = {}
    for record, concept in concepts.items():
        for diagnosis in DIAGNOSES:
            if _is_named(diagnosis, concept) and _applies(diagnosis, record, today):
                records_by_diagnosis.setdefault(diagnosis, []).append(record)
    return records_by_diagnosis


def _is_named(diagnosis: str, concept: Concept) -> bool:
    icd_pattern, snomed_codes, name_pattern = DIAGNOSES[diagnosis]
    names = (name[:NAME_CHARS_MAX].casefold() for name in concept.names)
    return any(
        (code.system == ICD_10 and re.match(icd_pattern, code.code))
        or (code.system == SNOMED and code.code in snomed_codes.split())
        for code in concept.codes
    ) or any(re.search(name_pattern, name) and not _NEGATION.search(name) for name in names)


def _applies(diagnosis: str, record: ChartRecord, today: date) -> bool:
    if diagnosis == "pregnancy" and (today - date_of(record, today).start.date()).days > PREGNANCY_DAYS_MAX:
        return False
    truth = occurred(record.resource) if diagnosis in _LASTING else is_current(record.resource, today)
    return truth is not Truth.NO
