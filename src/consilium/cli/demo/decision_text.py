"""Describe an access decision in plain words for the demo."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.contracts.access.access import UNKNOWN
from consilium.contracts.descriptions import BASES

REASONS_BY_BASIS: Final = {
    "break-glass": "it is an emergency, and two clinicians take responsibility",
    "consent": "{patient} has allowed it",
    "denied": "{patient} has forbidden it",
    "unlicensed": "the reader's licence has ended",
    "emergency-deny": "{patient} has forbidden it even in an emergency",
    "erased": "the records are erased",
    "no-basis": "{patient} has not allowed it",
    "representative": "{patient} may always read them",
    UNKNOWN: "there are no such records",
}
"""The plain-language reason for each basis of a decision. Other bases use the text in `BASES`."""


def describe_decision(allowed: bool, bases: Iterable[str], patient_name: str) -> str:
    """Summarise the decisions on one request in a sentence, such as `No: Ada has not allowed it`."""
    reasons = [
        REASONS_BY_BASIS.get(basis, BASES.get(basis, basis)).format(patient=patient_name)
        for basis in sorted(bases)
    ]
    return f"{'Yes' if allowed else 'No'}: {', and '.join(reasons)}"
