"""Normalise strings for searches that ignore case and accents."""

from __future__ import annotations

import unicodedata
from typing import Final

_WHOLE_LETTERS: Final = str.maketrans(
    {
        "ø": "o",
        "Ø": "O",
        "ł": "l",
        "Ł": "L",
        "đ": "d",
        "Đ": "D",
        "æ": "ae",
        "Æ": "AE",
        "œ": "oe",
        "Œ": "OE",
        "ı": "i",
    }
)
"""Letters that Unicode normalisation does not decompose."""


def folded(text: str) -> str:
    """Normalise a string's case, accents and whitespace."""
    decomposed_text = unicodedata.normalize("NFKD", text.translate(_WHOLE_LETTERS).casefold())
    return " ".join("".join(char for char in decomposed_text if not unicodedata.combining(char)).split())
