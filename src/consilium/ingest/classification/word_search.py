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
    NO_MATCHES,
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
NAMES_CACHED_MAX: Final = 8_192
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
    return _classify_short_text(text) if len(text) <= NAME_CHARS_MAX else search_words(text, lexicon())


@lru_cache(maxsize=NAMES_CACHED_MAX)
def _classify_short_text(text: str) -> Mapping[int, str]:
    """Classify a short text, with caching because the same displays recur in thousands of records."""
    return MappingProxyType(search_words(text, lexicon()))


def search_words(text: str, keyword_index: Lexicon) -> dict[int, str]:
    """Return the result of `sensitive_words` for a given keyword list."""
    tokens = _tokenise(text, keyword_index)
    if not tokens.words:
        return {}
    matches_by_kind: dict[PhraseKind, list[PhraseMatch]] = {kind: [] for kind in PhraseKind}
    for phrase, words_by_position in _find_phrases(tokens, keyword_index):
        matches_by_kind[phrase.kind].append((phrase, words_by_position))
    ignored_positions = {
        position
        for _, words_by_position in matches_by_kind[PhraseKind.ORDINARY]
        for position in words_by_position
    }
    if matches_by_kind[PhraseKind.SPEAKS] and (
        matches_by_kind[PhraseKind.DENIES] or matches_by_kind[PhraseKind.EXCLUDES]
    ):
        ignored_positions |= _negated_positions(matches_by_kind, tokens, is_form=bool(_FORM.search(text)))
    classes: dict[int, str] = {}
    for phrase, words_by_position in matches_by_kind[PhraseKind.SPEAKS]:
        if phrase.class_code not in classes and ignored_positions.isdisjoint(words_by_position):
            classes[phrase.class_code] = " ".join(words_by_position.values())
    return classes


PhraseMatch = tuple[Phrase, dict[int, str]]
"""A phrase found in a text, with its words by position."""


class _Tokens(NamedTuple):
    """A tokenised text: keyword matches by position, the positions of clause ends, and the positions of "or"."""

    words: dict[int, SlotMatches]
    ends: set[int]
    ors: set[int]


def _negated_positions(
    matches_by_kind: Mapping[PhraseKind, list[PhraseMatch]], tokens: _Tokens, *, is_form: bool
) -> set[int]:
    """Return the positions of negated phrases.

    A denial negates the next phrase, and phrases that overlap it or follow it after "or", if the phrase ends the
    clause. An exclusion negates the phrase directly before it, if the exclusion ends the clause.
    """
    denial_languages_by_position: dict[int, set[str]] = {}
    for phrase, words_by_position in () if is_form else matches_by_kind[PhraseKind.DENIES]:
        if max(words_by_position) + 1 not in tokens.ends:
            denial_languages_by_position.setdefault(max(words_by_position) + 1, set()).add(phrase.language)
    exclusion_starts = {
        min(words_by_position)
        for _, words_by_position in matches_by_kind[PhraseKind.EXCLUDES]
        if max(words_by_position) + 1 in tokens.ends
    }
    clause_boundaries = tokens.ends | tokens.ors
    negated_positions: set[int] = set()
    for phrase, words_by_position in sorted(
        matches_by_kind[PhraseKind.SPEAKS], key=lambda match: min(match[1])
    ):
        start, end = min(words_by_position), max(words_by_position) + 1
        positions = range(start, end)
        if (
            phrase.class_code not in DENIABLE
            or len(positions) > len(phrase.slots)
            or not tokens.ends.isdisjoint(positions[1:])
        ):
            continue
        languages = denial_languages_by_position.get(start, set())
        is_any_language = phrase.language == ANY_LANGUAGE and len(positions) > 1
        is_denied = phrase.language in languages or (is_any_language and bool(languages))
        if end in exclusion_starts or (is_denied and end in clause_boundaries):
            negated_positions.update(positions)
        if is_denied:
            next_positions = (end + 1,) if end in tokens.ors else positions[1:]
            for position in next_positions:
                denial_languages_by_position.setdefault(position, set()).update(languages)
    return negated_positions


def _tokenise(text: str, keyword_index: Lexicon) -> _Tokens:
    normalised_text = _normalised(text)
    first_words = list(
        islice((word for word in _words(normalised_text) if word[0].isalnum()), _SHOUTED_WORDS_MIN + 1)
    )
    if len(first_words) == 1:
        word = first_words[0]
        slot_matches = {
            **keyword_index.slots_of(word.upper()),
            **keyword_index.slots_of(word),
            **keyword_index.slots_of(word + ALONE),
        }
        return _Tokens({0: slot_matches}, set(), set())
    is_all_capitals = len(first_words) > _SHOUTED_WORDS_MIN and text.isupper()
    tokens = _Tokens({}, set(), set())
    position = 0
    for word in _words(normalised_text):
        if word in (_STOP, _COMMA):
            tokens.ends.add(position)
            position += NEAR_WORDS if word == _STOP else 0
            continue
        if word.lower() in _OR:
            tokens.ors.add(position)
        word_slots = keyword_index.slots_of(word.lower() if is_all_capitals else word)
        if word_slots:
            tokens.words[position] = word_slots
        position += 1
    tokens.ends.add(position)
    return tokens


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


def _find_phrases(tokens: _Tokens, keyword_index: Lexicon) -> Iterator[tuple[Phrase, dict[int, str]]]:
    """Yield each phrase that occurs in the text, with its positions."""
    words, ends, _ = tokens
    repeats: Counter[int] = Counter()
    for position, slot_matches in words.items():
        repeats[id(slot_matches)] += 1
        if repeats[id(slot_matches)] > REPEATS_MAX:
            continue
        nearby_positions = [
            other_position
            for other_position in range(position - NEAR_WORDS, position + NEAR_WORDS + 1)
            if other_position in words
        ]
        for first_slot in slot_matches:
            for phrase in keyword_index.single(first_slot):
                yield phrase, {position: slot_matches[first_slot]}
            phrases_by_second_slot = keyword_index.longer(first_slot)
            for other_position in nearby_positions if phrases_by_second_slot else ():
                for second_slot in phrases_by_second_slot.keys() & words[other_position].keys():
                    for phrase in phrases_by_second_slot[second_slot]:
                        words_by_position = _locate_phrase(phrase, position, other_position, words)
                        if words_by_position and not (
                            _is_close_ordinary(phrase)
                            and ends.intersection(range(position + 1, max(words_by_position) + 1))
                        ):
                            yield phrase, words_by_position


def _is_close_ordinary(phrase: Phrase) -> bool:
    """Return whether a comma breaks this phrase: "depression, cardiac failure" is not "cardiac depression"."""
    return phrase.kind is not PhraseKind.SPEAKS and not phrase.allows_gaps


def _locate_phrase(
    phrase: Phrase, first_position: int, second_position: int, words: Mapping[int, SlotMatches]
) -> dict[int, str]:
    """Find the positions of all words of a phrase in a text, given the positions of its first two words.

    If the phrase allows gaps, one compound word can match two of its words.
    """
    if not phrase.allows_gaps and second_position != first_position + 1:
        return {}
    words_by_position = {first_position: words[first_position][phrase.slots[0]]}
    for offset, slot in enumerate(phrase.slots[1:], 1):
        nearby_positions = range(first_position - NEAR_WORDS, first_position + NEAR_WORDS + 1)
        allowed_positions = (
            (second_position,)
            if offset == 1
            else nearby_positions
            if phrase.allows_gaps
            else (first_position + offset,)
        )
        matched_position = next(
            (position for position in allowed_positions if slot in words.get(position, NO_MATCHES)), None
        )
        if matched_position is None:
            return {}
        word = words[matched_position][slot]
        words_by_position[matched_position] = (
            f"{words_by_position[matched_position]} {word}" if matched_position in words_by_position else word
        )
    return words_by_position
