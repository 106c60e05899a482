"""Recognise a misspelt kind of attestation in a benefit plan or an agreement, which nothing would ever satisfy."""

from __future__ import annotations

from difflib import get_close_matches
from typing import Final

_KINDS: Final = (
    "claims.confirmed",
    "claims.freed",
    "prescription.filled",
    "vaccination.given",
    "visit.attended",
    "visit.kept",
    "visit.owed",
)
"""The attestations of these applications. Any other application's kind is doubtful only if it is a near miss."""
_TYPO_SIMILARITY: Final = 0.85


def attestation_problem(kind: str) -> str:
    """Return why a kind of attestation, such as `visits.kept`, is probably a mistake, or an empty string."""
    is_built_in = kind.partition(".")[0] in {known_kind.partition(".")[0] for known_kind in _KINDS}
    similarity = 0 if is_built_in else _TYPO_SIMILARITY
    matches = [] if kind in _KINDS else get_close_matches(kind, _KINDS, 1, similarity)
    return f"{kind} is unknown; did you mean {matches[0]}?" if matches else ""
