"""The lists that decide which problems are major, and which records raise an alert in a chart's banner.

An institution replaces a built-in list by loading a value set with that list's name. The built-in lists are
model-labelled. They also match names, because SNOMED CT's hierarchy cannot be read from its codes.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import cache
from typing import Final, NamedTuple

from consilium.formats.terminology.codes import Code, Concept
from consilium.formats.terminology.tables import Tables
from consilium.formats.terminology.truth import Truth

MAJOR_PROBLEMS: Final = "major-problems"
BANNER_ALERTS: Final = "banner-alerts"
_NAME_CHARS_MAX: Final = 300
_DENIAL: Final = re.compile(r"\b(?:no|not|without|family|screening|risk|keine?|ohne|familien\w*|risiko)\b")


class _Rule(NamedTuple):
    """Codes as `SYSTEM CODE CODE …; SYSTEM …`, each with its descendants, and a pattern for names in lower case."""

    codes: str
    names: str

    def matches(self, concept: Concept) -> bool:
        if any(_codes_in(self.codes).intersection(code.lineage()) for code in concept.codes):
            return True
        names = (name[:_NAME_CHARS_MAX].casefold() for name in concept.names)
        return any(re.search(self.names, name) and not _DENIAL.search(name) for name in names)


_MAJOR: Final = _Rule(
    "icd-10 B20 C D57 D66 E10 E11 E84 F00 F01 F02 F03 F20 F31 G20 G30 G35 G40 I20 I21 I22 I25 I26 I42 I48 I50 I60 I61 "
    "I63 I64 I69 I71 J43 J44 J45 K74 N18 Z94; icd-9 042 250 290 295 345 410 412 414 4273 428 431 434 493 496 585; "
    "snomed 230690007 422504002 84114007 88805009 42343007 49436004 22298006 53741008 414545008 44054006 46635009 "
    "709044004 433144002 46177005 13645005 195967001 26929004 52448006 84757009 363346000 19943007 59282003",
    r"(?<!heat )\bstroke\b|cerebrovascular accident|infar[ck]t|heart failure|atrial fibrillation|coronary|cardiomyopath"
    r"|(?<!pre)(?<!pre-)diabetes|chronic kidney|renal (?:disease|failure)|\bcopd\b|chronic obstructive|emphysema|asthma"
    r"|cancer|[ck]ar[cz]inom|malign|lymphom|leuk[aä]?e?mi|myelom|dement|demenz|alzheimer|epilep|parkinson|[cz]irrhos"
    r"|pulmonary embol|angina pectoris|(?:stable|induced) angina|^angina"
    r"|schizophren|transplant|schlaganfall|(?:herz|nieren)insuffizienz|vorhofflimmern|lungenembolie",
)
_MEDICINE_ALERTS: Final = {
    "anticoagulant": _Rule(
        "atc B01AA B01AE B01AF B01AB04 B01AB05 B01AB10 B01AX05",
        r"warfarin|coumadin|phenprocoumon|acenocoumarol|xaban\b|dabigatran|(?:enoxa|dalte|tinza)parin|fondaparinux",
    ),
    "insulin": _Rule("atc A10A", r"\binsulin\b(?!.*(?:syringe|needle))"),
    "immunosuppressant": _Rule("atc L04A", r"methotrexat|azathioprin|c[iy]closporin|mycophenol|sirolimus"),
}
_PROBLEM_ALERTS: Final = {
    "pacemaker": _Rule("icd-10 Z950; snomed 441509002", r"pacemaker in situ"),
    "dialysis": _Rule("icd-10 Z992; snomed 105502003", r"dependence on (?:renal |hemo)?dialysis"),
    "transplant": _Rule("icd-10 Z940 Z941 Z942 Z943 Z944", r"transplant recipient"),
}


@cache
def _codes_in(text: str) -> frozenset[Code]:
    groups = (group.split() for group in text.split(";"))
    return frozenset(Code.of(system, code) for system, *codes in groups for code in codes)


def is_major(problem: Concept, tables: Tables) -> bool:
    """Return whether a problem is on the list of major problems."""
    value_set = tables.value_set(MAJOR_PROBLEMS)
    return value_set.contains(problem.codes) is Truth.YES if value_set else _MAJOR.matches(problem)


def alert_of(concepts: Iterable[Concept], tables: Tables, *, is_medicine: bool) -> str:
    """Return the alert that a problem or a medicine raises, or an empty string.

    A built-in alert is a key, such as `anticoagulant`. An institution's alert is the name of its row, or else the code.
    """
    concepts = [concept._replace(codes=tables.drug_codes(concept.codes)) for concept in concepts]
    if (value_set := tables.value_set(BANNER_ALERTS)) is None:
        rules = _MEDICINE_ALERTS if is_medicine else _PROBLEM_ALERTS
        return next((key for key, rule in rules.items() if any(map(rule.matches, concepts))), "")
    codes = [
        code for concept in concepts for code in concept.codes if value_set.contains([code]) is Truth.YES
    ]
    return next(filter(None, map(value_set.name_of, codes)), codes[0].printed()) if codes else ""
