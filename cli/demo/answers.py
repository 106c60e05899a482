"""What the ledger decides about a question, in the words of whoever asked."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from consilium.contracts.access.access import UNKNOWN
from consilium.contracts.words import BASES

WORDS: Final = {
    "break-glass": "it is an emergency, and two persons answer for that",
    "consent": "{patient} has allowed it",
    "denied": "{patient} has forbidden it",
    "emergency-deny": "{patient} has forbidden it even in an emergency",
    "erased": "the records are erased",
    "no-basis": "{patient} has not allowed it",
    "representative": "{patient} may always read them",
    UNKNOWN: "there are no such records",
}
"""Each basis of a verdict, as the reason behind a yes or no. One that is missing here reads as in `BASES`."""


def answer(allowed: bool, bases: Iterable[str], patient: str) -> str:
    """The verdicts of one question in a sentence: `No: Ada has not allowed it`."""
    reasons = [WORDS.get(basis, BASES.get(basis, basis)).format(patient=patient) for basis in sorted(bases)]
    return f"{'Yes' if allowed else 'No'}: {', and '.join(reasons)}"
