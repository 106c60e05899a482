"""Normalise the texts of a registration for discovery, and recognise the placeholders among them.

Discovery keys depend on these results, and members must derive equal keys. A change therefore needs a new index.
"""

from __future__ import annotations

import re
from datetime import date
from typing import Final, NamedTuple

from consilium.formats.person_matching.names import ALIASES, NEWBORN_WORDS, safe_variants, words_of
from consilium.formats.person_matching.scoring import (
    NO_BIRTH_YEAR,
    PART_CHARS_MAX,
    PHONE_DIGITS,
    comparable_words,
)

UNIDENTIFIED: Final = "Unidentified"
"""The name that replaces one which its sender marked as an alias."""
BIRTH_YEAR_MAX: Final = 2200
STREET_CHARS_MIN: Final = 3

_DATE: Final = re.compile(r"[0-9]{4}(-[0-9]{2}){0,2}")
_ALIAS_WORDS: Final = tuple(frozenset(words_of(alias)) for alias in (*ALIASES, "test patient"))
_NEWBORN_COMPOUND: Final = re.compile(r"baby(girl|boy).*|.{2,}s(girl|boy)|(baby|twin|girl|boy|bg|bb)[0-9]")
"""Matches placeholders that are written as one word, such as Babygirlb, Mirelasgirl and Twin2."""
_NO_MIDDLE_NAME: Final = ("nmi", "nmn")
_NO_PLACES: Final = frozenset(
    "".join(words_of(text))
    for text in (
        *("", "none", "n/a", "null", "not known", "not given", "not provided", "address", "no address", "x"),
        *("xx", "xxx", "homeless", "no fixed abode", "no fixed address", "nfa", "general delivery"),
    )
)
_UNIT_WORDS: Final = frozenset({"apt", "apartment", "flat", "unit", "suite", "floor", "room", "box"})
_STREET_TYPES: Final = {
    abbreviation: "".join(words_of(street_type))
    for abbreviation, street_type in {
        "st": "street",
        "rd": "road",
        "ave": "avenue",
        "av": "avenue",
        "ln": "lane",
        "ct": "court",
        "pl": "place",
        "sq": "square",
        "blvd": "boulevard",
        "cres": "crescent",
        "hwy": "highway",
        "str": "strasse",
    }.items()
} | {"drive": ""}
"""The abbreviations of street types. "Drive" is dropped, because `words_of` drops "Dr" as a title."""


class Street(NamedTuple):
    """A line of an address: the house number, which may be empty, and the street's name without spaces."""

    house_number: str
    name: str


def compact(text: str) -> str:
    """Return a text without case, accents, punctuation and spaces."""
    return "".join(comparable_words(text))


def given_words(given: str) -> tuple[str, ...]:
    """Return the first and middle names, without the abbreviations for "no middle name"."""
    words = comparable_words(given)
    return (*words[:1], *(word for word in words[1:] if word not in _NO_MIDDLE_NAME))


def formal_name(first_name: str) -> str:
    """Return the formal name for a safe nickname, such as `robert` for `bob`, or else the name itself."""
    formal_names = [variant for variant in safe_variants(first_name) if len(variant) > len(first_name)]
    return min(formal_names, default=first_name)


def is_initial(word: str) -> bool:
    """Return whether a word is one letter of an alphabet. One Chinese character is a whole name."""
    return len(word) == 1 and word.upper() != word


def is_placeholder_name(given: str, family: str) -> bool:
    """Return whether a name is an alias, such as Jane Doe, or stands in for the name of a newborn."""
    first_words = comparable_words(given)
    words = {*first_words, *comparable_words(family)}
    return any(alias <= words for alias in _ALIAS_WORDS) or any(
        word in NEWBORN_WORDS or _NEWBORN_COMPOUND.fullmatch(word) for word in first_words or words
    )


def date_parts(text: str) -> tuple[str, ...]:
    """Return the known parts of a birth date, or nothing if the text is a placeholder or is not a date."""
    if not _DATE.fullmatch(text):
        return ()
    try:
        year = date.fromisoformat(f"{text}-01-01"[:10]).year
    except ValueError:
        return ()
    return tuple(text.split("-")) if NO_BIRTH_YEAR < year <= BIRTH_YEAR_MAX else ()


def telephone_digits(text: str) -> str:
    """Return the last digits of a telephone number without its extension, or nothing for a placeholder."""
    number = re.split(r"(?<=[0-9])[\s,;]*(?:x|ext|#)", text[:PART_CHARS_MAX].casefold())[0]
    digits = re.sub(r"[^0-9]", "", number)[-PHONE_DIGITS:]
    is_placeholder = len(set(digits)) < 2 or digits in "01234567890" or digits in "9876543210"
    return "" if "@" in text or len(digits) < PHONE_DIGITS or is_placeholder else digits


def is_real_place(text: str) -> bool:
    """Return whether a line of an address or a city is more than a placeholder such as "No fixed abode"."""
    return compact(text) not in _NO_PLACES


def postal_code(text: str) -> str:
    """Return a comparable postal code without a ZIP+4 extension, or nothing for a placeholder."""
    code = compact(re.sub(r"^([0-9]{5})-?[0-9]{4}$", r"\1", text.strip()))
    is_placeholder = code in _NO_PLACES or code.startswith("zz99") or set(code) in ({"0"}, {"9"})
    return "" if is_placeholder else code


def street(line: str) -> Street | None:
    """Return the street in a line of an address, or None if the line names only a flat or a post office box."""
    house_number, name_words = "", []
    words = iter(comparable_words(line))
    for word in words:
        if word in _UNIT_WORDS:
            next(words, None)
        elif not house_number and re.fullmatch(r"[0-9]+[a-z]?", word):
            house_number = word
        else:
            name_words.append(_STREET_TYPES.get(word, word))
    name = "".join(name_words)
    return Street(house_number, name) if len(name) >= STREET_CHARS_MIN and is_real_place(line) else None
