"""Recognise an imaging study, a pathology examination or a functional test by its order's codes and names.

Senders often leave out the service section of a report. The readers use this before they assume a laboratory.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, Literal

OrderKind = Literal["imaging", "pathology", "procedure"]

_LOINC_CODES: Final[dict[str, OrderKind]] = {
    **dict.fromkeys(("18748-4", "68604-8", "18726-0", "18782-3", "19005-8", "42148-7", "59281-6"), "imaging"),
    **dict.fromkeys(
        ("11526-1", "11529-5", "60567-5", "60568-3", "27898-6", "22637-3", "22634-0"), "pathology"
    ),
    **dict.fromkeys(("22635-7", "47527-7", "47528-5", "33717-0", "18743-5"), "pathology"),
    **dict.fromkeys(("11524-6", "34534-8", "11523-8", "18746-8", "18751-8"), "procedure"),
}
_CPT_RANGES: Final[dict[range, OrderKind]] = {
    range(70_010, 80_000): "imaging",
    range(88_000, 88_200): "pathology",
    range(88_300, 88_400): "pathology",
    range(93_000, 93_279): "procedure",
    range(93_303, 93_357): "imaging",
    range(93_880, 93_999): "imaging",
    range(94_010, 94_800): "procedure",
}
_CPT_SYSTEMS: Final = frozenset({"C4", "CPT", "CPT4", "CPT-4", "2.16.840.1.113883.6.12"})
_NAMES: Final[dict[OrderKind, re.Pattern[str]]] = {
    "pathology": re.compile(
        r"\b(?:(?<!chemical )(?<!clinical )(?:histo|cyto)?patholog(?:y|ie)|histolog|(?<!flow )[cz]ytolog|autopsy"
        r"|pap (?:smear|test)|surg(?:ical)? path)",
        re.IGNORECASE,
    ),
    # Abbreviations count only in capitals. `CT/NG` is a test for chlamydia, and `US-CRP` one for inflammation.
    "imaging": re.compile(
        r"(?:^(?:CT|CTA|MR|US|NM|PET)(?=[ -](?!NG\b|GC\b|CRP\b|(?i:value|pro(?:ADM|ANP|AVP))|[/+&]))"
        r"|\b(?:MRI|MRA|MRT|XR|CXR|DXA|DEXA|PET/CT|CT [Ss]can)\b|\b(?i:chest|head|brain|abdomen|pelvis|spine) CT\b)"
        r"|(?i:\b(?:x-?ray|radiograph|radiolog|röntgen|ultraso(?:und|nogra)|sonogra|mammogra|fluoroscop|angiogra"
        r"|scintigra|(?:computer)?tomogra|magnetic resonance|echo(?:[ck]ardiogra|\b(?! ?virus))|imaging|duplex"
        r"|doppler|mammo\b|bone density|[1-9] views?\b))"
    ),
    "procedure": re.compile(
        r"\b(?:ECG|EKG|EEG|EMG)\b|(?i:\b(?:ele[ck]tro(?:[ck]ardio|en[cz]ephalo|myo)gra|spirometr|pulmonary function"
        r"|audiometr|holter|(?:colono|endo|gastro|broncho)scop))"
    ),
}
_LABORATORY_TEST: Final = re.compile(
    r"\b(?:PCR|NAAT?|DNA|RNA|antigen|antibod\w+|cytometry|suppression test|creatinine|eGFR)\b", re.IGNORECASE
)
"""These words mark a laboratory test, even in a name such as `Creatinine before MRI` or `Duplex PCR`."""


def kind_of_order(codings: Iterable[tuple[str, str]], names: Iterable[str]) -> OrderKind | None:
    """Return an order's kind, or None if nothing shows it. Each coding is a code and its system's name or OID."""
    for code, system in codings:
        if code in _LOINC_CODES:
            return _LOINC_CODES[code]
        if system.upper() in _CPT_SYSTEMS and len(code) == 5 and code.isdecimal():
            return next((kind for codes, kind in _CPT_RANGES.items() if int(code) in codes), None)
    names = [name for name in names if not _LABORATORY_TEST.search(name)]
    return next((kind for name in names for kind, pattern in _NAMES.items() if pattern.search(name)), None)
