"""Find sensitivity categories in free text by keyword, in seven languages (see `word_list`).

Keywords inside an ordinary phrase are ignored. A comma ends an ordinary phrase, and a full stop ends any phrase.
Clearly negated keywords are also ignored: "no history of depression", "denies suicidal thoughts or self-harm",
"psychosis ruled out". "No psychiatric bed" still counts as sensitive.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from functools import lru_cache
from itertools import islice
from types import MappingProxyType
from typing import Final, NamedTuple

from consilium.contracts.kernel.classes import PSYCHIATRY, SUBSTANCE_USE
from consilium.ingest.classification.word_list import (
    ALONE,
    ANY_LANGUAGE,
    NOTHING,
    SMALL_WORDS,
    Lexicon,
    Phrase,
    PhraseKind,
    SlotMatches,
    lexicon,
    without_accents,
)

NEAR_WORDS: Final = 6
"""The maximum distance in words between the parts of `one & other`."""
REPEATS_MAX: Final = 500
"""The number of occurrences of one word that are examined in a text. Further ones are unlikely to add a category."""
DENIABLE: Final = frozenset({PSYCHIATRY, SUBSTANCE_USE})
"""Only these categories can be negated.

A person who denies violence may be the perpetrator, and a negative HIV or genetic test is as private as a positive
one.
"""
NAME_CHARS_MAX: Final = 120
NAMES_KEPT_MAX: Final = 8_192
"""The size of the result cache for short texts."""
_WORD_CHARS_MAX: Final = 48
"""Longer tokens are identifiers or data, not words."""
_SHOUTED_WORDS_MIN: Final = 2
"""In all-capitals text with more words than this, capitals do not indicate an abbreviation."""
_COMMA: Final = ","
_STOP: Final = "."
_OR: Final = frozenset({"or", "nor", "oder", "noch", "ou", "ni", "nem"})
_FORM: Final = re.compile(r"[:=?]|\b(yes|ja|oui|sim|sí)\b", re.IGNORECASE)
"""Detects forms, in which "no" may answer the previous question instead of negating the next word."""
_JOINT: Final = "\x1f"
_BROKEN_LINE: Final = re.compile(r"(?<=[^\W_])[-\u2010][ \t]*\r?\n[ \t]*(?=[^\W_])")
_ABBREVIATION: Final = re.compile(r"(?<![^\W_])(?:[^\W\d_]\.){2,}(?:[^\W\d_](?![^\W_]))?")
"""Matches dotted abbreviations such as I.V.G. or H.I.V"""
_WORD: Final = re.compile(rf"[^\W_]+(?:{_JOINT}[^\W_]+)*|[,\n]|[.;](?!\d)")


def sensitive_words(text: str) -> Mapping[int, str]:
    """Map each sensitivity category found in the text (a `contracts.kernel.classes` code) to the matching keyword."""
    return _of_name(text) if len(text) <= NAME_CHARS_MAX else _of_text(text)


@lru_cache(maxsize=NAMES_KEPT_MAX)
def _of_name(text: str) -> Mapping[int, str]:
    """Classify a short text, with caching because the same displays recur in thousands of records."""
    return MappingProxyType(_of_text(text))


def _of_text(text: str) -> dict[int, str]:
    listed = _listed_words(text)
    if not listed.words:
        return {}
    found: dict[PhraseKind, list[PhraseMatch]] = {kind: [] for kind in PhraseKind}
    for phrase, where in _phrases_found(listed, lexicon()):
        found[phrase.kind].append((phrase, where))
    silent = {place for _, where in found[PhraseKind.ORDINARY] for place in where}
    if found[PhraseKind.SPEAKS] and (found[PhraseKind.DENIES] or found[PhraseKind.EXCLUDES]):
        silent |= _denied(found, listed, is_form=bool(_FORM.search(text)))
    classes: dict[int, str] = {}
    for phrase, where in found[PhraseKind.SPEAKS]:
        if phrase.class_code not in classes and silent.isdisjoint(where):
            classes[phrase.class_code] = " ".join(where.values())
    return classes


PhraseMatch = tuple[Phrase, dict[int, str]]
"""A phrase found in a text, with its words by position."""


class _Listed(NamedTuple):
    """A tokenised text: keyword matches by position, the positions of clause ends, and the positions of "or"."""

    words: dict[int, SlotMatches]
    ends: set[int]
    ors: set[int]


def _denied(found: Mapping[PhraseKind, list[PhraseMatch]], listed: _Listed, *, is_form: bool) -> set[int]:
    """Return the positions of negated phrases.

    A denial negates the next phrase, and phrases that overlap it or follow it after "or", if the phrase ends the
    clause. An exclusion negates the phrase directly before it, if the exclusion ends the clause.
    """
    reached: dict[int, set[str]] = {}
    for phrase, where in () if is_form else found[PhraseKind.DENIES]:
        if max(where) + 1 not in listed.ends:
            reached.setdefault(max(where) + 1, set()).add(phrase.language)
    excluded = {min(where) for _, where in found[PhraseKind.EXCLUDES] if max(where) + 1 in listed.ends}
    closing = listed.ends | listed.ors
    denied: set[int] = set()
    for phrase, where in sorted(found[PhraseKind.SPEAKS], key=lambda one: min(one[1])):
        first, after = min(where), max(where) + 1
        places = range(first, after)
        if (
            phrase.class_code not in DENIABLE
            or len(places) > len(phrase.places)
            or not listed.ends.isdisjoint(places[1:])
        ):
            continue
        languages = reached.get(first, set())
        is_any = phrase.language == ANY_LANGUAGE and len(places) > 1
        is_denied = phrase.language in languages or (is_any and bool(languages))
        if after in excluded or (is_denied and after in closing):
            denied.update(places)
        if is_denied:
            onward = (after + 1,) if after in listed.ors else places[1:]
            for place in onward:
                reached.setdefault(place, set()).update(languages)
    return denied


def _listed_words(text: str) -> _Listed:
    listed_words = lexicon()
    plain = _normalised(text)
    first_words = list(islice((word for word in _words(plain) if word[0].isalnum()), _SHOUTED_WORDS_MIN + 1))
    if len(first_words) == 1:
        word = first_words[0]
        alone = {
            **listed_words.places_of(word.upper()),
            **listed_words.places_of(word),
            **listed_words.places_of(word + ALONE),
        }
        return _Listed({0: alone}, set(), set())
    shouted = len(first_words) > _SHOUTED_WORDS_MIN and text.isupper()
    listed = _Listed({}, set(), set())
    place = 0
    for word in _words(plain):
        if word in (_STOP, _COMMA):
            listed.ends.add(place)
            place += NEAR_WORDS if word == _STOP else 0
            continue
        if word.lower() in _OR:
            listed.ors.add(place)
        places = listed_words.places_of(word.lower() if shouted else word)
        if places:
            listed.words[place] = places
        place += 1
    listed.ends.add(place)
    return listed


def _normalised(text: str) -> str:
    """Remove accents and the dots of abbreviations, and mark the words that are split across lines."""
    text = without_accents(text)
    if "." in text:
        text = _ABBREVIATION.sub(lambda match: match[0].replace(".", "") + " ", text)
    return _BROKEN_LINE.sub(_JOINT, text) if "\n" in text else text


def _words(text: str) -> Iterator[str]:
    """Yield the words of a normalised text, skipping stop words.

    A word split across lines yields both its parts and the whole.
    """
    for match in _WORD.finditer(text):
        word = match[0]
        if _JOINT in word:
            yield from word.split(_JOINT)
            word = word.replace(_JOINT, "")
        if not word[0].isalnum():
            yield _STOP if word in ".;" else _COMMA
        elif len(word) <= _WORD_CHARS_MAX and word.lower() not in SMALL_WORDS:
            yield word


def _phrases_found(listed: _Listed, phrases: Lexicon) -> Iterator[tuple[Phrase, dict[int, str]]]:
    """Yield each phrase that occurs in the text, with its positions."""
    words, ends, _ = listed
    repeats: Counter[int] = Counter()
    for at, found in words.items():
        repeats[id(found)] += 1
        if repeats[id(found)] > REPEATS_MAX:
            continue
        around = [other for other in range(at - NEAR_WORDS, at + NEAR_WORDS + 1) if other in words]
        for first in found:
            for phrase in phrases.single(first):
                yield phrase, {at: found[first]}
            longer = phrases.longer(first)
            for other in around if longer else ():
                for second in longer.keys() & words[other].keys():
                    for phrase in longer[second]:
                        where = _locate_phrase(phrase, at, other, words)
                        if where and not (
                            _is_close_ordinary(phrase) and ends.intersection(range(at + 1, max(where) + 1))
                        ):
                            yield phrase, where


def _is_close_ordinary(phrase: Phrase) -> bool:
    """Return whether a comma breaks this phrase: "depression, cardiac failure" is not "cardiac depression"."""
    return phrase.kind is not PhraseKind.SPEAKS and not phrase.near


def _locate_phrase(phrase: Phrase, at: int, other: int, words: Mapping[int, SlotMatches]) -> dict[int, str]:
    """Locate all words of a phrase, given its first two. One compound word can fill two slots of a `near` phrase."""
    if not phrase.near and other != at + 1:
        return {}
    where = {at: words[at][phrase.places[0]]}
    for offset, place in enumerate(phrase.places[1:], 1):
        near = range(at - NEAR_WORDS, at + NEAR_WORDS + 1)
        allowed = (other,) if offset == 1 else near if phrase.near else (at + offset,)
        found = next((one for one in allowed if place in words.get(one, NOTHING)), None)
        if found is None:
            return {}
        word = words[found][place]
        where[found] = f"{where[found]} {word}" if found in where else word
    return where
