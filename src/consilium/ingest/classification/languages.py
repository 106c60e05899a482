"""Decide whether a letter is written in the languages that the keyword lists cover.

For example, a Polish letter about depression matches no keyword, and must not pass as ordinary. The detector py3langid
judges each sentence and paragraph. It is unsure about lists of drugs and results, so it needs a clear lead.
"""

from __future__ import annotations

import re
import unicodedata
from functools import cache
from typing import TYPE_CHECKING, Final

from consilium.ingest.classification.word_list import letter_words

if TYPE_CHECKING:
    from py3langid.langid import LanguageIdentifier  # type: ignore[import-untyped]

SUPPORTED: Final = ("en", "de", "fr", "es", "it", "nl", "pt")
LEAD_MIN: Final = 20
"""The lead in log-likelihood by which another language must beat all supported ones."""
LEAD_WITHOUT_KNOWN_WORDS_MIN: Final = 15
LEAD_PER_WORD_MIN: Final = 2.5
KNOWN_SHARE_MIN: Final = 0.1
"""A text with a smaller share of common words may be garbled, so a small lead suffices."""
GARBLED_LEAD_PER_WORD_MIN: Final = 0.5
SENTENCE_WORDS_MIN: Final = 3
NAME_WORDS_MAX: Final = 6
TEXT_WORDS_MIN: Final = 4
PARAGRAPH_WORDS_MIN: Final = 12

_ACCEPTED: Final = frozenset({*SUPPORTED, "la", "lb"})
"""The detector takes medical terms for Latin, and terse German for Luxembourgish."""
_WORD: Final = re.compile(r"[^\W\d_]{2,}")
_PARAGRAPH_END: Final = re.compile(r"\n[ \t\r]*\n")
_SENTENCE_END: Final = re.compile(r"[.!?\n]")
_OTHER_SCRIPT: Final = re.compile(
    r"[\u0370-\u03ff]{4}|[\u0400-\u1dff\u2e80-\ud7ff\ufb1d-\ufdff\ufe70-\ufefc]{2}"
)


def is_supported_tag(language_tag: str) -> bool:
    """Return whether a BCP 47 tag such as `en-GB` names a supported language."""
    return re.split("[-_]", language_tag.lower())[0] in SUPPORTED


def is_supported_text(text: str, *, is_prose: bool = True) -> bool:
    """Return whether all of a text seems to be in supported languages. Only prose must show one of them."""
    text = unicodedata.normalize("NFC", text)
    if _OTHER_SCRIPT.search(text) or (is_prose and _is_garbled(text, TEXT_WORDS_MIN)):
        return False
    paragraphs = dict.fromkeys(_PARAGRAPH_END.split(text))
    # A list of drugs or results has few common words in any language, so only prose can be garbled.
    return not any(
        _is_garbled(paragraph, PARAGRAPH_WORDS_MIN)
        for paragraph in paragraphs
        if not re.search(r"\d", paragraph)
    ) and not any(map(_is_foreign, {*paragraphs, *_SENTENCE_END.split(text)}))


@cache
def _detector() -> LanguageIdentifier:
    """Load the model, which takes half a second."""
    from py3langid.langid import MODEL_FILE, LanguageIdentifier

    return LanguageIdentifier.from_model_file(MODEL_FILE)


def _foreign_lead(words: list[str]) -> float:
    """Return how much more likely the best language is than the best accepted one."""
    ranking = _detector().rank(" ".join(words).lower())
    return float(ranking[0][1] - next(score for language, score in ranking if language in _ACCEPTED))


def _known_share(words: list[str]) -> float:
    return sum(word.lower() in letter_words().common_words for word in words) / len(words)


def _is_garbled(text: str, words_min: int) -> bool:
    words = _WORD.findall(text)
    return (
        len(words) >= words_min
        and _known_share(words) < KNOWN_SHARE_MIN
        and _foreign_lead(words) > GARBLED_LEAD_PER_WORD_MIN * len(words)
    )


def _is_foreign(passage: str) -> bool:
    """Return whether a passage is clearly in another language. Names such as Wałęsa and abbreviations do not count."""
    all_words = _WORD.findall(passage)
    is_in_capitals = passage.isupper() or (passage.istitle() and len(all_words) > NAME_WORDS_MAX)
    words = [*all_words[:1], *(word for word in all_words[1:] if is_in_capitals or word.islower())]
    if len(words) < SENTENCE_WORDS_MIN or (known_share := _known_share(words)) > 1 / 2:
        return False
    lead_min = LEAD_MIN if known_share else LEAD_WITHOUT_KNOWN_WORDS_MIN
    return _foreign_lead(words) > max(lead_min, LEAD_PER_WORD_MIN * len(words))
