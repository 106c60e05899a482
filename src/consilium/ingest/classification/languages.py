"""Decide whether a letter is written in the languages that the keyword lists cover.

For example, a Polish letter about depression matches no keyword, and must not pass as ordinary. The check needs
evidence of a supported language in each long paragraph, and accepts no sentence with evidence of another one.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from consilium.ingest.classification.word_list import letter_words

SUPPORTED: Final = ("en", "de", "fr", "es", "it", "nl", "pt")
KNOWN_SHARE_MIN: Final = 0.1
"""The share of a text's words that must be common words of a supported language."""
TEXT_WORDS_MIN: Final = 4
PARAGRAPH_WORDS_MIN: Final = 12
FOREIGN_WORDS_MIN: Final = 2

_WORD: Final = re.compile(r"[^\W\d_]{2,}")
_PARAGRAPH_END: Final = re.compile(r"\n[ \t\r]*\n")
_SENTENCE_END: Final = re.compile(r"[.!?\n]")
_OTHER_SCRIPT: Final = re.compile(
    r"[\u0370-\u03ff]{4}|[\u0400-\u1dff\u2e80-\ud7ff\ufb1d-\ufdff\ufe70-\ufefc]{2}"
)
_OTHER_LETTER: Final = re.compile(r"[åæøðþýąćčďđęěğıłľńňőřśşšșťţțůűźżžăơưāēīūėįųļņķģ\u1ea0-\u1ef9]")
_KNOWN_ENDING: Final = re.compile(
    r".{3}(tions?|[^n]ing|[^m]ed|ly|ness|ous|itis|ology|omy|pathy|ght|ung|ungen|keit|lich|isch|ción|zione|ção|ique|heid)$"
)


def is_supported_tag(language_tag: str) -> bool:
    """Return whether a BCP 47 tag such as `en-GB` names a supported language."""
    return re.split("[-_]", language_tag.lower())[0] in SUPPORTED


def is_supported_text(text: str, *, is_prose: bool = True) -> bool:
    """Return whether all of a text seems to be in supported languages. Only prose must contain common words."""
    text = unicodedata.normalize("NFC", text)
    if _OTHER_SCRIPT.search(text) or (is_prose and _lacks_known_words(text, TEXT_WORDS_MIN)):
        return False
    # A list of drugs or results has few common words in any language, so only prose counts as a paragraph.
    paragraphs = (paragraph for paragraph in _PARAGRAPH_END.split(text) if not re.search(r"\d", paragraph))
    return not any(
        _lacks_known_words(paragraph, PARAGRAPH_WORDS_MIN) for paragraph in paragraphs
    ) and not any(map(_is_foreign, _SENTENCE_END.split(text)))


def _is_known(word: str) -> bool:
    return word in letter_words().common_words or _KNOWN_ENDING.search(word[-12:]) is not None


def _lacks_known_words(text: str, words_min: int) -> bool:
    words = _WORD.findall(text.lower())
    return len(words) >= words_min and sum(map(_is_known, words)) < KNOWN_SHARE_MIN * len(words)


def _is_foreign(sentence: str) -> bool:
    """Return whether a sentence has more foreign than known words. A name such as Wałęsa is not a foreign word."""
    words = _WORD.findall(sentence)
    foreign_count = sum(
        word.lower() in letter_words().foreign_words or bool(word.islower() and _OTHER_LETTER.search(word))
        for word in words
    )
    return foreign_count >= FOREIGN_WORDS_MIN and foreign_count > sum(
        _is_known(word.lower()) for word in words
    )
