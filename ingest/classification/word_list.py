"""The list of sensitive words (`sensitive_words.json`), ready to be found by the words of a text.

It has for each class and language phrases, and phrases that are ordinary although they hold such a word ("ST
depression"). They are compared without case, accents and small words ("interruption volontaire de la grossesse"):

- `word`: this word, or its plural in -s or -es;
- `word*`, `*word`, `*word*`: a word that begins so, ends so, or has it anywhere, as German compounds do;
- `=TOP`: written just so; in any case where the text is this word alone;
- `top!`: only where the text is this word alone;
- `one|other`: either; `<abuse>`: any word of that set;
- `self-harm`: with a hyphen, as two words, or as one;
- `one & other`: both, in any order, with a few words between.

Denials are written alike: `denials` stand before what they deny ("no history of"), `exclusions` behind it ("ruled
out"). Each denial holds for the phrases of its own language: "no psiquiatra" is Portuguese for "at the psychiatrist's".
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
from consilium.ledger import codec

SMALL_WORDS: Final = frozenset(
    {
        *("a", "al", "all", "alla", "alle", "and", "au", "aux", "d", "da", "das"),
        *("de", "degli", "dei", "del", "dell", "della", "delle", "dello", "dem", "den", "der"),
        *("des", "di", "do", "dos", "du", "e", "ed", "een", "el", "en", "et"),
        *("gli", "het", "i", "il", "l", "la", "las", "le", "les", "lo", "los"),
        *("o", "of", "the", "und", "van", "von", "y", "zum", "zur"),
    }
)
"""Articles, "of" and "and". No German "die": people wish to."""
ALONE: Final = "!"
"""What ends a phrase that counts only where it is all the text."""
ANY_LANGUAGE: Final = "names"
"""Where the file has the phrases that all languages share."""
_PLURAL_CHARS_MIN: Final = 4
_REMEMBERED_WORDS: Final = 65_536
_INVISIBLE: Final = re.compile("[\u0300-\u036f\u00ad\u200b-\u200d\u2060\ufeff]+")
_LETTERS: Final = str.maketrans({"œ": "oe", "æ": "ae", "ø": "o", "ł": "l", "ı": "i"})
_UMLAUTS: Final = str.maketrans({"ä": "ae", "ö": "oe", "ü": "ue"})


class WordsFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The shape of the file: sets of words by name; class name -> language -> phrases, three times."""

    sets: dict[str, list[str]]
    classes: dict[str, dict[str, list[str]]]
    ordinary: dict[str, list[str]]
    denials: dict[str, list[str]]
    exclusions: dict[str, list[str]]


class Kind(Enum):
    """What a phrase does."""

    SPEAKS = auto()
    """Of its class."""
    ORDINARY = auto()
    DENIES = auto()
    """What follows it."""
    EXCLUDES = auto()
    """What stands before it."""


class Phrase(NamedTuple):
    """Its places, each any of some words; whether they only have to stand near; its class, general if it has none."""

    places: tuple[int, ...]
    near: bool
    kind: Kind
    class_code: int
    language: str


Found = Mapping[int, str]
"""Place of a phrase -> the word of the list that a word of the text is."""
NOTHING: Final[Found] = {}


class Lexicon:
    """All phrases, ready to be found by their words."""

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
                self._add(phrases, Kind.SPEAKS, language, codes[name])
        others = {
            Kind.ORDINARY: listed.ordinary,
            Kind.DENIES: listed.denials,
            Kind.EXCLUDES: listed.exclusions,
        }
        for kind, by_language in others.items():
            for language, phrases in by_language.items():
                self._add(phrases, kind, language)
        self._any_part = re.compile("|".join(map(re.escape, self._parts)))
        self._start_chars = sorted({len(start) for start in self._starts})
        self._end_chars = sorted({len(end) for end in self._ends})
        self.places_of = lru_cache(_REMEMBERED_WORDS)(self._places_of)
        """The places of phrases that a word of a text can take, and which word of the list it is for each."""

    def single(self, place: int) -> list[Phrase]:
        """The phrases of one word that is this one."""
        return self._singles.get(place, [])

    def longer(self, first: int) -> dict[int, list[Phrase]]:
        """The phrases of several words that begin with this one, by their second."""
        return self._longer.get(first, {})

    def _places_of(self, word: str) -> Found:
        """The places of phrases that a word of a text can take."""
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

    def _add(self, phrases: list[str], kind: Kind, language: str, class_code: int = GENERAL) -> None:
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
        """The number of a place that any word of a choice can take."""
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
    """The text with plain letters, and without invisible marks."""
    return text if text.isascii() else _INVISIBLE.sub("", unicodedata.normalize("NFKD", text))


def _folded(word: str) -> str:
    return word.casefold().translate(_LETTERS)


def _singulars(word: str) -> Iterator[str]:
    yield word
    for ending in ("s", "es"):
        if word.endswith(ending) and len(word) - len(ending) >= _PLURAL_CHARS_MIN:
            yield word[: -len(ending)]


def _spellings(phrase: str) -> Iterator[list[str]]:
    """A phrase as lists of words: what has a hyphen is written as two words, and as one."""
    words = [word for word in phrase.split() if word not in SMALL_WORDS]
    for joints in product(*([" ", ""] if "-" in word else [""] for word in words)):
        yield " ".join(word.replace("-", joint) for word, joint in zip(words, joints, strict=True)).split()


@cache
def lexicon() -> Lexicon:
    """The list that the network has."""
    raw = files("consilium.ingest.classification").joinpath("sensitive_words.json").read_bytes()
    with codec.reading_types:
        words = msgspec.json.decode(raw, type=WordsFile)
    return Lexicon(words)
