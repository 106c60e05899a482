"""Split names into the words by which a search finds a patient.

For example, `Müller-O'Brien` is found by the beginnings of `muller`, `mueller`, `obrien` and `brien`. Names are not
transliterated, so a name in Cyrillic is found only in Cyrillic.
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from consilium.formats.text_search import folded

NAME_CHARS_MAX: Final = 128
WORD_CHARS_MAX: Final = 12
"""Only the beginning of a longer word is compared."""
_SHORTENED_CHARS_MIN: Final = 4
"""The shortest result of dropping a vowel from a typed word. Otherwise `Joe` would find every John."""

_APOSTROPHES: Final = re.compile("['`\u00b4\u2018\u2019\u02b9\u02bb\u02bc\u02be\u02bf]")
_DIGRAPHS: Final = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue", "ø": "oe", "å": "aa", "đ": "dj"})
_SECOND_VOWEL: Final = re.compile(r"(?<=[aou])e|(?<=a)a")
_EQUIVALENTS: Final = {
    **str.maketrans({"ð": "d", "þ": "th", "ħ": "h", "ى": "ي", "ی": "ي", "ک": "ك", "ة": "ه", "ـ": ""}),
    # Katakana has the same syllables as hiragana, 0x60 code points later.
    **{code_point: chr(code_point - 0x60) for code_point in range(0x30A1, 0x30F7)},
}


def stored_words(name: str) -> list[str]:
    """Return every spelling under which a part of a patient's name is indexed.

    Each word is also joined to the words after it, so that `van der Berg` is found by `vanderberg`.
    """
    words = _split(_APOSTROPHES.sub(" ", name), splits_capitals=True)
    joined_words = [
        "".join(words[start:]) for start in range(len(words) - 1) if not _is_wide(words[start][0])
    ]
    return [spelling for word in (*words, *joined_words) for spelling in _spellings(word, 1)]


def typed_words(text: str) -> list[list[str]]:
    """Return the possible spellings of each word that a person has typed."""
    words = _split(_APOSTROPHES.sub("", text), splits_capitals=False)
    return [spellings for word in words if (spellings := _spellings(word, _SHORTENED_CHARS_MIN))]


def _split(name: str, *, splits_capitals: bool) -> list[str]:
    """Split a name at punctuation and spaces, and with `splits_capitals` also inside `McCullough`.

    Chinese, Japanese and Korean names have no spaces, so each of their characters is a word.
    """
    characters, previous = [], ""
    for character in unicodedata.normalize("NFKC", name[:NAME_CHARS_MAX]):
        category = unicodedata.category(character)
        if category == "Cf":  # An invisible character, such as a soft hyphen.
            continue
        if category[0] not in "LMN":
            characters.append(" ")
        elif _is_wide(character):
            characters.append(f" {character} ")
        else:
            starts_word = splits_capitals and character.isupper() and previous.islower()
            characters.append(f" {character}" if starts_word else character)
        previous = character
    return "".join(characters).split()


def _is_wide(character: str) -> bool:
    return unicodedata.east_asian_width(character) == "W"


def _spellings(word: str, shortened_chars_min: int) -> list[str]:
    """Return a word without accents, with digraphs for its umlauts, and with its digraphs shortened to one vowel."""
    word = word.casefold().translate(_EQUIVALENTS)
    spellings = [folded(word), folded(word.translate(_DIGRAPHS))]
    if len(shortened := _SECOND_VOWEL.sub("", spellings[0])) >= shortened_chars_min:
        spellings.append(shortened)
    return list(dict.fromkeys(spelling[:WORD_CHARS_MAX] for spelling in spellings if spelling))
