"""Read the names of a FHIR Patient as comparable words, without case, accents, titles and punctuation."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Mapping
from functools import cache
from typing import Any, Final

NAMES_MAX: Final = 16
"""The maximum number of names compared per patient."""
WORDS_MAX: Final = 12
NEWBORN_WORDS: Final[Mapping[str, str]] = {
    **dict.fromkeys(("baby", "infant", "newborn", "twin", "triplet"), ""),
    **dict.fromkeys(("babygirl", "girl", "bg"), "female"),
    **dict.fromkeys(("babyboy", "boy", "bb"), "male"),
}
"""The words that stand in for the given name of a newborn, each with the sex that it states."""
BIRTH_ORDER_WORDS: Final[Mapping[str, int]] = {
    word: order
    for order, words in enumerate(("a 1 one", "b 2 two", "c 3 three", "d 4 four"), 1)
    for word in words.split()
}
"""The words that tell newborns of one birth apart, as in "Baby Girl B"."""
ALIASES: Final = ("trauma", "unidentified", "john doe", "jane doe")
"""The words of the names under which hospitals admit a patient whom nobody has identified yet."""
SUFFIX_WORDS: Final = ("jr", "jnr", "snr", "ii", "iii", "iv", "md", "rn", "dds", "esq")
"""The suffixes that senders append to a family name, or to a name that is only text."""
NO_NAMES: Final = frozenset(
    {
        *("unknown", "unk", "unbekannt", "inconnu", "inconnue", "desconocido", "desconocida", "sconosciuto"),
        *("sconosciuta", "onbekend", "desconhecido", "desconhecida", "noname", "anonymous"),
    }
)

_SPELLINGS: Final = str.maketrans(
    {"ø": "o", "œ": "o", "æ": "a", "ł": "l", "đ": "d", "ð": "d", "þ": "th", "ı": "i"}
    | dict.fromkeys("'’`ʼ´", "")
)
_VOWELS: Final = re.compile(r"(?<=[aou])e|(?<=a)a")
"""Removes the second vowel of transliterations, so that Müller, Mueller and Muller match."""
_ASCII_WORD: Final = re.compile(r"[a-z0-9]+")
_TITLES: Final = frozenset(
    {
        *("mr", "mrs", "ms", "miss", "mx", "sir", "dr", "prof", "professor", "med", "phd", "herr", "frau"),
        *("mme", "mlle", "sr", "sra", "srta", "sig", "dott", "dhr", "mevr"),
    }
)
_SAFE_NICKNAMES: Final = (
    "robert bob bobby rob, william bill billy, richard dick rick, james jim jimmy, thomas tom tommy, michael mike, "
    "david dave, joseph joe, charles chuck, edward ed eddie, anthony tony, kenneth ken, ronald ron, timothy tim, "
    "gregory greg, jeffrey jeff, matthew matt, benjamin ben, stephen steve, steven steve, douglas doug, "
    "margaret peggy, elizabeth liz betty, susan sue, deborah debbie deb, barbara barb, rebecca becky, pamela pam, "
    "jennifer jen, cynthia cindy, patricia patty trish, kimberly kim, victoria vicky"
)
"""Formal names with the nicknames that parents would not give to a sibling. Liam and William may be twins."""
_GENERATIONS: Final = {
    **dict.fromkeys(("sr", "snr", "senior"), 1),
    **dict.fromkeys(("jr", "jnr", "junior", "ii", "2nd"), 2),
    **dict.fromkeys(("iii", "3rd"), 3),
    **dict.fromkeys(("iv", "4th"), 4),
}


def words_of(text: str) -> list[str]:
    """Split a part of a name into words. Stored hashes depend on the result, so it must not change."""
    words = [_VOWELS.sub("", word) for word in _split(text)]
    return [word for word in words if word not in _TITLES] or words


def generation_of(patient: Mapping[str, Any]) -> int:
    """Return 1 for Sr, 2 for Jr or II, 3 for III and 4 for IV, or 0 if no name has such a suffix."""
    for name in patient.get("name", [])[:NAMES_MAX]:
        suffixes = [word for suffix in name.get("suffix", []) for word in _split(suffix or "")]
        for text in (name.get("family"), name.get("text"), " ".join(filter(None, name.get("given", [])))):
            suffixes += _split(text or "")[1:][-1:]
        for suffix in suffixes:
            if suffix in _GENERATIONS:
                return _GENERATIONS[suffix]
    return 0


def is_generation(suffix: str) -> bool:
    """Return whether the suffix of a name is one such as Jr or III."""
    return "".join(_split(suffix)) in _GENERATIONS


def without_generation(words: list[str]) -> list[str]:
    """Return the words of a part of a name without a final Jr or III."""
    return words[:-1] if len(words) > 1 and words[-1] in _GENERATIONS else words


def formal_names(given_name: str) -> frozenset[str]:
    """Return a given name and the English names for which it is a nickname, such as `robert` for `bob`."""
    return frozenset({given_name, *_formal_names_by_nickname().get(given_name, ())})


def safe_variants(given_name: str) -> set[str]:
    """Return the formal names of a nickname, or the nicknames of a formal name, if no twin would have them."""
    variants: set[str] = set()
    for formal_name, *nicknames in _safe_name_groups():
        if given_name == formal_name:
            variants.update(nicknames)
        elif given_name in nicknames:
            variants.add(formal_name)
    return variants


@cache
def _safe_name_groups() -> tuple[list[str], ...]:
    return tuple(map(words_of, _SAFE_NICKNAMES.split(",")))


@cache
def _formal_names_by_nickname() -> Mapping[str, frozenset[str]]:
    from nicknames import NickNamer

    return {
        _VOWELS.sub("", nickname): frozenset(_VOWELS.sub("", name) for name in names)
        for nickname, names in NickNamer().canonical_lookup.items()
    }


def _split(text: str) -> list[str]:
    if text.isascii():  # This gives the same words as the general case, several times faster.
        return _ASCII_WORD.findall(text.lower().replace("'", "").replace("`", ""))
    letters = unicodedata.normalize("NFKD", text.casefold())
    folded_text = "".join(letter for letter in letters if not unicodedata.combining(letter))
    return "".join(
        letter if unicodedata.category(letter)[0] in "LNM" else " "
        for letter in folded_text.translate(_SPELLINGS)
    ).split()
