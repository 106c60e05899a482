"""Load the sensitive keyword list (`sensitive_words.json`) and index it by word.

The list has phrases for each category and language, and ordinary phrases that contain a keyword ("ST depression").
Matching ignores case, accents and stop words ("interruption volontaire de la grossesse"). The syntax is:

- `word`: this word, or its plural in -s or -es.
- `word*`, `*word`, `*word*`: a prefix, suffix or substring, for compounds such as German ones.
- `=TOP`: case-sensitive, unless the word is the whole text.
- `top!`: matches only if the word is the whole text.
- `one|other`: either word. `<abuse>`: any word of the named set.
- `self-harm`: hyphenated, as two words, or as one.
- `one & other`: both words, in any order, a few words apart.

Negations use the same syntax. `denials` precede a phrase ("no history of") and `exclusions` follow it ("ruled
out"). A denial applies only in its own language: "no psiquiatra" is Portuguese for "at the psychiatrist's".
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Mapping
from enum import Enum, auto
from functools import cache, lru_cache
from importlib.resources import files
from itertools import product
from typing import Final, NamedTuple

import msgspec

from consilium.contracts.kernel.classes import GENERAL, NAMES

SMALL_WORDS: Final = frozenset(
    {
        *("a", "al", "all", "alla", "alle", "and", "au", "aux", "d", "da", "das"),
        *("de", "degli", "dei", "del", "dell", "della", "delle", "dello", "dem", "den", "der"),
        *("des", "di", "do", "dos", "du", "e", "ed", "een", "el", "en", "et"),
        *("gli", "het", "i", "il", "l", "la", "las", "le", "les", "lo", "los"),
        *("o", "of", "the", "und", "van", "von", "y", "zum", "zur"),
    }
)
"""Stop words: articles, "of" and "and". The German "die" is omitted because it is a keyword in English."""
ALONE: Final = "!"
"""The suffix of a phrase that matches only the whole text."""
ANY_LANGUAGE: Final = "names"
"""The language key of the phrases that all languages share."""
_PLURAL_CHARS_MIN: Final = 4
_REMEMBERED_WORDS: Final = 65_536
_INVISIBLE: Final = re.compile("[\u0300-\u036f\u00ad\u200b-\u200d\u2060\ufeff]+")
_LETTERS: Final = str.maketrans({"œ": "oe", "æ": "ae", "ø": "o", "ł": "l", "ı": "i"})
_UMLAUTS: Final = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue"})


class WordsFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of the keyword file: named word sets, sensitive phrases by category, and other phrases by language."""

    sets: dict[str, list[str]]
    classes: dict[str, dict[str, list[str]]]
    ordinary: dict[str, list[str]]
    denials: dict[str, list[str]]
    exclusions: dict[str, list[str]]


class PhraseKind(Enum):
    """The role of a phrase in matching."""

    SPEAKS = auto()
    """Indicates a sensitivity category."""
    ORDINARY = auto()
    DENIES = auto()
    """Negates the phrase after it."""
    EXCLUDES = auto()
    """Negates the phrase before it."""


class Phrase(NamedTuple):
    """A compiled phrase. Each of its `places` is a slot that several words can fill.

    `near` allows gaps and any order.
    """

    places: tuple[int, ...]
    near: bool
    kind: PhraseKind
    class_code: int
    language: str


SlotMatches = Mapping[int, str]
"""Maps each slot that a word of the text can fill to the keyword that it matched."""
NOTHING: Final[SlotMatches] = {}


class Lexicon:
    """An index of all phrases by word."""

    def __init__(self, listed: WordsFile) -> None:
        self._sets = listed.sets
        self._places: dict[str, int] = {}
        self._singles: dict[int, list[Phrase]] = {}
        self._longer: dict[int, dict[int, list[Phrase]]] = {}
        self._exactly: dict[str, dict[int, str]] = {}
        self._whole: dict[str, dict[int, str]] = {}
        self._starts: dict[str, dict[int, str]] = {}
        self._ends: dict[str, dict[int, str]] = {}
        self._parts: dict[str, dict[int, str]] = {}
        self._words = {
            (False, False): self._whole,
            (False, True): self._starts,
            (True, False): self._ends,
            (True, True): self._parts,
        }
        codes = {name: code for code, name in NAMES.items()}
        for name, by_language in listed.classes.items():
            for language, phrases in by_language.items():
                self._add(phrases, PhraseKind.SPEAKS, language, codes[name])
        others = {
            PhraseKind.ORDINARY: listed.ordinary,
            PhraseKind.DENIES: listed.denials,
            PhraseKind.EXCLUDES: listed.exclusions,
        }
        for kind, by_language in others.items():
            for language, phrases in by_language.items():
                self._add(phrases, kind, language)
        self._any_part = re.compile("|".join(map(re.escape, self._parts)))
        self._start_chars = sorted({len(start) for start in self._starts})
        self._end_chars = sorted({len(end) for end in self._ends})
        self.places_of = lru_cache(_REMEMBERED_WORDS)(self._places_of)
        """Returns the slots that a word can fill, each with the matching keyword."""

    def single(self, place: int) -> list[Phrase]:
        """Return the one-word phrases for a slot."""
        return self._singles.get(place, [])

    def longer(self, first: int) -> dict[int, list[Phrase]]:
        """Return the multi-word phrases that start with a slot, keyed by their second slot."""
        return self._longer.get(first, {})

    def _places_of(self, word: str) -> SlotMatches:
        """Return the slots that a word can fill."""
        folded = _folded(word)
        found = dict(self._exactly.get(word, NOTHING))
        for whole in _singulars(folded):
            found.update(self._whole.get(whole, NOTHING))
        for length in self._start_chars:
            found.update(self._starts.get(folded[:length], NOTHING))
        for length in self._end_chars:
            found.update(self._ends.get(folded[-length:], NOTHING))
        if self._any_part.search(folded):
            for part, places in self._parts.items():
                if part in folded:
                    found.update(places)
        return found or NOTHING

    def _add(self, phrases: list[str], kind: PhraseKind, language: str, class_code: int = GENERAL) -> None:
        for written in phrases:
            near = " & " in written
            for words in _spellings(written.replace(" & ", " ")):
                places = tuple(self._place(word) for word in words)
                phrase = Phrase(places, near, kind, class_code, language)
                if len(places) == 1:
                    self._singles.setdefault(places[0], []).append(phrase)
                else:
                    self._longer.setdefault(places[0], {}).setdefault(places[1], []).append(phrase)

    def _place(self, choice: str) -> int:
        """Return the slot number for a set of alternative words, registering it if it is new."""
        if choice in self._places:
            return self._places[choice]
        place = self._places[choice] = len(self._places)
        for one in choice.split("|"):
            for word in self._sets[one[1:-1]] if one.startswith("<") else [one]:
                self._learn(word, place)
        return place

    def _learn(self, word: str, place: int) -> None:
        if word.startswith("="):
            self._exactly.setdefault(word[1:], {})[place] = word[1:]
            return
        if word.endswith(ALONE):
            self._whole.setdefault(word, {})[place] = word[:-1]
            return
        bare = word.strip("*")
        known = self._words[word.startswith("*"), word.endswith("*")]
        for spelling in {bare, bare.translate(_UMLAUTS)}:
            known.setdefault(_folded(without_accents(spelling)), {})[place] = bare


def without_accents(text: str) -> str:
    """Remove accents and invisible characters."""
    return text if text.isascii() else _INVISIBLE.sub("", unicodedata.normalize("NFKD", text))


def _folded(word: str) -> str:
    return word.casefold().translate(_LETTERS)


def _singulars(word: str) -> Iterator[str]:
    yield word
    for ending in ("s", "es"):
        if word.endswith(ending) and len(word) - len(ending) >= _PLURAL_CHARS_MIN:
            yield word[: -len(ending)]


def _spellings(phrase: str) -> Iterator[list[str]]:
    """Yield each spelling of a phrase as a word list. A hyphenated word is spelled both as two words and as one."""
    words = [word for word in phrase.split() if word not in SMALL_WORDS]
    for joints in product(*([" ", ""] if "-" in word else [""] for word in words)):
        yield " ".join(word.replace("-", joint) for word, joint in zip(words, joints, strict=True)).split()


@cache
def lexicon() -> Lexicon:
    """Return the network's keyword index."""
    raw = files("consilium.ingest.classification").joinpath("sensitive_words.json").read_bytes()
    words = msgspec.json.decode(raw, type=WordsFile)
    return Lexicon(words)
