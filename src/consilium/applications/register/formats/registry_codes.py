"""Convert between the labels of ClinicalTrials.gov's legacy formats and the codes of its API.

code("Single Group Assignment")        SINGLE_GROUP
text("SINGLE_GROUP")                   Single Group Assignment
"""

from __future__ import annotations

import re
from typing import Final

_TEXTS: Final = {
    "CASE_CONTROL": "Case-Control",
    "CASE_CROSSOVER": "Case-Crossover",
    "CROSSOVER": "Crossover Assignment",
    "EARLY_PHASE1": "Early Phase 1",
    "FACTORIAL": "Factorial Assignment",
    "FED": "U.S. Fed",
    "NA": "N/A",
    "NIH": "NIH",
    "NONE": "None (Open Label)",
    "NON_PROBABILITY_SAMPLE": "Non-Probability Sample",
    "NON_RANDOMIZED": "Non-Randomized",
    "PARALLEL": "Parallel Assignment",
    "PHASE1": "Phase 1",
    "PHASE2": "Phase 2",
    "PHASE3": "Phase 3",
    "PHASE4": "Phase 4",
    "SEQUENTIAL": "Sequential Assignment",
    "SINGLE_GROUP": "Single Group Assignment",
}
"""The labels that are not simply the code's words, capitalised."""
_CODES: Final = {
    **{text.casefold(): code for code, text in _TEXTS.items()},
    "accepts healthy volunteers": "YES",
    "anticipated": "ESTIMATED",
    "both": "ALL",
    "caregiver": "CARE_PROVIDER",
    "double blind": "DOUBLE",
    "double-blind": "DOUBLE",
    "estimate": "ESTIMATED",
    "no masking": "NONE",
    "open label": "NONE",
    "phase 0": "EARLY_PHASE1",
    "single blind": "SINGLE",
    "single-blind": "SINGLE",
    "subject": "PARTICIPANT",
    "unknown status": "UNKNOWN",
}
_LOWER: Final = frozenset({"of", "or"})
_NO_LETTERS: Final = re.compile(r"[^A-Z0-9]+")


def code(label: str) -> str:
    """Return the registry's code for a label, or an empty string for an empty label."""
    normalised_label = " ".join(label.split())
    return _CODES.get(normalised_label.casefold()) or _NO_LETTERS.sub("_", normalised_label.upper()).strip(
        "_"
    )


def text(code: str) -> str:
    """Return the registry's label for a code."""
    return _TEXTS.get(code) or " ".join(
        word.lower() if word.lower() in _LOWER else word.capitalize() for word in code.split("_")
    )
