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
    """A compiled keyword phrase. Each of its `slots` is the id of a set of alternative words, any of which may occur at
    that position.

    If `allows_gaps` is set, the words may be apart and in any order.
    """

    slots: tuple[int, ...]
    allows_gaps: bool
    kind: PhraseKind
    class_code: int
    language: str


SlotMatches = Mapping[int, str]
"""The keyword matches of one word in a text. Each key is the id of a set of alternative keywords (a slot), and its
value is the keyword that matched.
"""
NO_MATCHES: Final[SlotMatches] = {}


class Lexicon:
    """An index of all phrases by word."""

    def __init__(self, words_file: WordsFile) -> None:
        self._sets = words_file.sets
        self._slot_by_choice: dict[str, int] = {}
        self._singles: dict[int, list[Phrase]] = {}
        self._longer: dict[int, dict[int, list[Phrase]]] = {}
        self._case_sensitive: dict[str, dict[int, str]] = {}
        self._whole_words: dict[str, dict[int, str]] = {}
        self._prefixes: dict[str, dict[int, str]] = {}
        self._suffixes: dict[str, dict[int, str]] = {}
        self._substrings: dict[str, dict[int, str]] = {}
        self._words = {
            (False, False): self._whole_words,
            (False, True): self._prefixes,
            (True, False): self._suffixes,
            (True, True): self._substrings,
        }
        codes = {name: code for code, name in NAMES.items()}
        for name, phrases_by_language in words_file.classes.items():
            for language, phrases in phrases_by_language.items():
                self._add(phrases, PhraseKind.SPEAKS, language, codes[name])
        phrases_by_kind = {
            PhraseKind.ORDINARY: words_file.ordinary,
            PhraseKind.DENIES: words_file.denials,
            PhraseKind.EXCLUDES: words_file.exclusions,
        }
        for kind, phrases_by_language in phrases_by_kind.items():
            for language, phrases in phrases_by_language.items():
                self._add(phrases, kind, language)
        self._substring_pattern = re.compile("|".join(map(re.escape, self._substrings)))
        self._prefix_lengths = sorted({len(prefix) for prefix in self._prefixes})
        self._suffix_lengths = sorted({len(suffix) for suffix in self._suffixes})
        self.slots_of = lru_cache(_REMEMBERED_WORDS)(self._slots_of)
        """Returns the ids of the keyword sets (slots) that a word matches, each with the matching keyword."""

    def single(self, slot: int) -> list[Phrase]:
        """Return the one-word phrases that consist of this set of alternative keywords (slot)."""
        return self._singles.get(slot, [])

    def longer(self, first_slot: int) -> dict[int, list[Phrase]]:
        """Return the multi-word phrases that start with this set of alternative keywords (slot), keyed by the slot of
        their second word.
        """
        return self._longer.get(first_slot, {})

    def _slots_of(self, word: str) -> SlotMatches:
        """Return the ids of the keyword sets (slots) that a word matches, each with the matching keyword."""
        folded_word = _folded(word)
        matches = dict(self._case_sensitive.get(word, NO_MATCHES))
        for singular in _singulars(folded_word):
            matches.update(self._whole_words.get(singular, NO_MATCHES))
        for length in self._prefix_lengths:
            matches.update(self._prefixes.get(folded_word[:length], NO_MATCHES))
        for length in self._suffix_lengths:
            matches.update(self._suffixes.get(folded_word[-length:], NO_MATCHES))
        if self._substring_pattern.search(folded_word):
            for substring, slot_matches in self._substrings.items():
                if substring in folded_word:
                    matches.update(slot_matches)
        return matches or NO_MATCHES

    def _add(self, phrases: list[str], kind: PhraseKind, language: str, class_code: int = GENERAL) -> None:
        for phrase_text in phrases:
            allows_gaps = " & " in phrase_text
            for words in _spellings(phrase_text.replace(" & ", " ")):
                slots = tuple(self._register_slot(word) for word in words)
                phrase = Phrase(slots, allows_gaps, kind, class_code, language)
                if len(slots) == 1:
                    self._singles.setdefault(slots[0], []).append(phrase)
                else:
                    self._longer.setdefault(slots[0], {}).setdefault(slots[1], []).append(phrase)

    def _register_slot(self, alternatives_text: str) -> int:
        """Return the slot number for a set of alternative words, registering it if it is new."""
        if alternatives_text in self._slot_by_choice:
            return self._slot_by_choice[alternatives_text]
        slot = self._slot_by_choice[alternatives_text] = len(self._slot_by_choice)
        for alternative in alternatives_text.split("|"):
            for word in self._sets[alternative[1:-1]] if alternative.startswith("<") else [alternative]:
                self._index_word(word, slot)
        return slot

    def _index_word(self, word: str, slot: int) -> None:
        if word.startswith("="):
            self._case_sensitive.setdefault(word[1:], {})[slot] = word[1:]
            return
        if word.endswith(ALONE):
            self._whole_words.setdefault(word, {})[slot] = word[:-1]
            return
        stem = word.strip("*")
        word_index = self._words[word.startswith("*"), word.endswith("*")]
        for spelling in {stem, stem.translate(_UMLAUTS)}:
            word_index.setdefault(_folded(without_accents(spelling)), {})[slot] = stem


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
    return Lexicon(msgspec.json.decode(_read("sensitive_words.json"), type=WordsFile))


def _read(file_name: str) -> bytes:
    return files("consilium.ingest.classification").joinpath(file_name).read_bytes()


class LetterWordsFile(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The schema of `letter_words.toml`, whose comments explain each key."""

    classes: dict[str, str]
    ordinary: str
    too_broad: str
    fragments: dict[str, str]
    harmless: list[str]
    revealing: dict[str, list[str]]
    denial: str
    deniable: str
    scope_end: str
    denied_hint: str
    ambiguous: list[tuple[str, str]]
    hints: dict[str, list[str]]
    department_name: str
    department_codes: dict[str, str]
    common_words: str
    heading: str
    next_heading: str
    normal_findings: str
    scoped: list[tuple[str, str]]


class LetterWords(NamedTuple):
    """The compiled patterns and word sets of `letter_words.toml`."""

    harmless: re.Pattern[str]
    revealing: dict[int, re.Pattern[str]]
    denial: re.Pattern[str]
    deniable: re.Pattern[str]
    scope_end: re.Pattern[str]
    denied_hint: re.Pattern[str]
    ambiguous: list[tuple[re.Pattern[str], re.Pattern[str]]]
    hints: dict[int, list[re.Pattern[str]]]
    department_name: re.Pattern[str]
    department_codes: dict[str, int]
    common_words: frozenset[str]
    heading: re.Pattern[str]
    next_heading: re.Pattern[str]
    normal_findings: re.Pattern[str]
    scoped: list[tuple[re.Pattern[str], re.Pattern[str]]]


@cache
def _letter_words_file() -> LetterWordsFile:
    return msgspec.toml.decode(_read("letter_words.toml"), type=LetterWordsFile)


@cache
def letter_lexicon() -> Lexicon:
    """Return the keyword index for letters, which extends the network's. Other records never use it."""

    def split(phrases: str) -> list[str]:
        return [phrase.strip() for phrase in re.split(r"[;\n]", phrases) if phrase.strip()]

    words, additions = (
        msgspec.json.decode(_read("sensitive_words.json"), type=WordsFile),
        _letter_words_file(),
    )
    too_broad = set(split(additions.too_broad))
    for phrases_by_language in (*words.classes.values(), words.ordinary):
        for phrases in phrases_by_language.values():
            phrases[:] = [phrase for phrase in phrases if phrase not in too_broad]
    for name, added_phrases in additions.classes.items():
        words.classes[name]["en"] += split(added_phrases)
    words.ordinary["en"] += split(additions.ordinary)
    return Lexicon(words)


@cache
def letter_words() -> LetterWords:
    """Return the patterns and word sets for letters."""
    words, codes = _letter_words_file(), {name: code for code, name in NAMES.items()}

    def compile_any(patterns: list[str]) -> re.Pattern[str]:
        source = "|".join(f"(?:{pattern})" for pattern in patterns)
        for name, fragment in words.fragments.items():
            source = source.replace(f"<{name}>", f"(?:{fragment})")
        return re.compile(rf"(?<!\w)(?:{source})(?!\w)", re.IGNORECASE)

    return LetterWords(
        compile_any(words.harmless),
        {codes[name]: compile_any(patterns) for name, patterns in words.revealing.items()},
        compile_any([words.denial]),
        compile_any([words.deniable]),
        compile_any([words.scope_end]),
        compile_any([words.denied_hint]),
        [(compile_any([term]), compile_any([context])) for term, context in words.ambiguous],
        {codes[name]: [compile_any([hint]) for hint in hints] for name, hints in words.hints.items()},
        re.compile(words.department_name, re.IGNORECASE),
        {code: codes[name] for name, listed in words.department_codes.items() for code in listed.split()},
        frozenset(words.common_words.split()),
        compile_any([words.heading]),
        compile_any([words.next_heading]),
        compile_any(words.normal_findings.strip().splitlines()),
        [(compile_any([term]), compile_any([context])) for term, context in words.scoped],
    )
