"""Recognise and normalise trial registry numbers.

`nct 04523987` and `https://clinicaltrials.gov/study/NCT04523987` are the same number. The patterns cover the
registries that the WHO lists, and those of the EU.

Source: WHO, International Clinical Trials Registry Platform, https://www.who.int/clinical-trials-registry-platform.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

REGISTRIES: Final = {
    "ACTRN": r"ACTRN[0-9]{14}P?",
    "ChiCTR": r"CHICTR(?:-[A-Z]+-)?[0-9]{8,10}",
    "ClinicalTrials.gov": r"NCT[0-9]{8}",
    "CRiS": r"KCT[0-9]{7}",
    "CTIS": r"[0-9]{4}-5[0-9]{5}-[0-9]{2}-[0-9]{2}",
    "CTRI": r"CTRI/[0-9]{4}/[0-9]{2,3}/[0-9]{6}",
    "DRKS": r"DRKS[0-9]{8}",
    "EudraCT": r"[0-9]{4}-[0-9]{6}-[0-9]{2}",
    "IRCT": r"IRCT[0-9]{8,14}N[0-9]{1,3}",
    "ISRCTN": r"ISRCTN[0-9]{8}",
    "JapicCTI": r"JAPICCTI-[0-9]{6}",
    "jRCT": r"JRCTS?[0-9]{9,10}",
    "LBCTR": r"LBCTR[0-9]{10}",
    "LTR": r"(?:NL|NTR)(?:-OMON)?[0-9]{2,6}",
    "PACTR": r"PACTR[0-9]{15,16}",
    "ReBec": r"RBR-[0-9A-Z]{6,8}",
    "REPEC": r"PER-[0-9]{3}-[0-9]{2}",
    "RPCEC": r"RPCEC[0-9]{8}",
    "SLCTR": r"SLCTR/[0-9]{4}/[0-9]{3}",
    "TCTR": r"TCTR[0-9]{11}",
    "UMIN": r"UMIN[0-9]{9}",
    "WHO": r"U[0-9]{4}-[0-9]{4}-[0-9]{4}",
}
"""The pattern of each registry's numbers, in upper case."""

_PREFIX: Final = re.compile(r"(?:EUCTR|EU ?CT(?: NUMBER)?|EUDRACT|JPRN|UTN)[ :-]*(?=[0-9A-Z])")
_ANY: Final = re.compile(
    "|".join(f"(?P<r{index}>{pattern})" for index, pattern in enumerate(REGISTRIES.values()))
)
_WITHIN: Final = re.compile(r"\b(?:NCT[0-9]{8}|ISRCTN[0-9]{8}|DRKS[0-9]{8})\b")


def number_of(text: str) -> str | None:
    """Return the canonical registry number in a text or URL, or None if there is none."""
    upper_text = " ".join(text.split()).upper()
    registry_number = _PREFIX.sub("", upper_text, count=1).replace(" ", "")
    if _ANY.fullmatch(registry_number):
        return registry_number
    match = _WITHIN.search(upper_text) if "/" in upper_text else None
    return match[0] if match else None


def registry_of(registry_number: str) -> str:
    """Return the name of the registry that issues this number, or an empty string."""
    match = _ANY.fullmatch(registry_number)
    return "" if match is None else list(REGISTRIES)[int(str(match.lastgroup)[1:])]


def numbers_in(texts: Iterable[str]) -> list[str]:
    """Return the distinct registry numbers among these texts."""
    return list(dict.fromkeys(number for text in texts if (number := number_of(text)) is not None))
