"""Translate what a staff member types into the patient search into terms of the patient index.

For example, `whitf jam 3.11.1951` needs two names that begin in this way, and that date of birth. A text can have
several meanings: `3/11/1951` is in March or in November, and `19511103` is a date or a record number. The search tries
all of them, because a person picks the match.
"""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from itertools import combinations
from typing import Final

from consilium.formats.typed_dates import possible_days
from consilium.ingest.matching.name_words import WORD_CHARS_MAX, typed_words
from consilium.ingest.matching.search_terms import (
    NAME_PARTS,
    Term,
    identifier_term,
    number_term,
    prefix_term,
    word_term,
)

WORDS_MAX: Final = 12
JOINED_WORDS_MAX: Final = 6
"""A search tries to join neighbours only among this many words, because each attempt is a query."""
_BIRTH_WINDOW: Final = (date(1900, 1, 1), date(2099, 12, 31))
_YEAR: Final = re.compile(r"(?:18|19|20)[0-9]{2}")
_YEAR_LAST: Final = re.compile(r"([0-9]{2})([0-9]{2})([0-9]{4})")
_ORDINAL: Final = re.compile(r"\b([0-9]{1,2})(?:st|nd|rd|th|er)\b(?: of\b)?", re.IGNORECASE)
_SPANISH_DATE: Final = re.compile(r"\b([0-9]{1,2}) de (\w+) del? (?=[0-9])", re.IGNORECASE)
_EAST_ASIAN_DATE: Final = re.compile(r"([0-9]{4}) ?[年년] ?([0-9]{1,2}) ?[月월] ?([0-9]{1,2}) ?[日일]?")
_JOINED_DATE: Final = re.compile(r"\b([0-9]{1,2})([^\W\d_]{3})([0-9]{4})\b")
_LABEL: Final = re.compile(r"(?:\b(?:born|dob|geb|mrn)\b[.:]?|[*#]) ?(?=[0-9])", re.IGNORECASE)
_TITLES: Final = re.compile(
    r"^(?:(?:mr|mrs|ms|miss|mx|herr|frau|dr|prof|med)(?:\. ?| ))+(?=[^\W\d_]{2})", re.IGNORECASE
)
_NAME_NOTE: Final = re.compile(r"(?<=\w)[ ,(]+(?:(?:geb|n[ée]e|born)\.?(?= \w)|[js]r\b\.?)", re.IGNORECASE)
_NAME_SEPARATOR: Final = re.compile("[-\u2010-\u2014]")
_LEDGER_ID: Final = re.compile(r"(?:.*patient/)?([0-9a-f]{32})")


@dataclass(frozen=True, slots=True)
class SearchText:
    """The meanings of a search text.

    Attributes:
        meanings: Each meaning is a sequence of groups, most selective first. A patient matches it if they have a term
            of each group.
        account: The ledger id that the text may be.
    """

    meanings: tuple[tuple[frozenset[Term], ...], ...]
    account: bytes | None

    def matches(self, terms: Collection[Term]) -> bool:
        """Return whether a patient with these terms matches any meaning."""
        return any(all(not group.isdisjoint(terms) for group in groups) for groups in self.meanings)


def read_search_text(text: str, *, whole_words: bool = False) -> SearchText:
    """Return the meanings of a text. With `whole_words`, the beginning of a name is not enough."""
    text = "".join(
        str(unicodedata.decimal(character, character)) for character in unicodedata.normalize("NFKC", text)
    ).strip()
    tokens, days = _take_date(_tokens(text))
    birth_groups = [days] if days else []
    system, _, number = text.rpartition("|")
    meanings = [
        [frozenset({identifier_term(system, number)}) if system else _number_terms(number)],
        *(
            [*birth_groups, *(group for token in variant for group in _groups(token, whole_words))]
            for variant in _variants(tokens)
        ),
    ]
    ranked_meanings = (tuple(sorted(groups, key=_breadth)[:WORDS_MAX]) for groups in meanings if groups)
    ledger_id = _LEDGER_ID.fullmatch(re.sub(r"[\s-]", "", text.lower()))
    return SearchText(
        tuple(dict.fromkeys(groups for groups in ranked_meanings if all(groups))),
        bytes.fromhex(ledger_id[1]) if ledger_id else None,
    )


def _tokens(text: str) -> list[str]:
    """Split a text at spaces and commas.

    This first drops words such as `Mrs` and `née`, and rewrites the forms of dates that `possible_days` does not read.
    """
    text = _TITLES.sub("", _NAME_NOTE.sub(" ", _LABEL.sub(" ", text)))
    text = _EAST_ASIAN_DATE.sub(r" \1-\2-\3 ", text)
    text = _JOINED_DATE.sub(r"\1 \2 \3", _SPANISH_DATE.sub(r"\1 \2 ", _ORDINAL.sub(r"\1", text)))
    return re.sub(r"[,;()]", " ", text).split()


def _take_date(tokens: Sequence[str]) -> tuple[Sequence[str], frozenset[Term]]:
    """Remove a date that has spaces, such as `3 Nov 1951`, and return the other tokens and the date's terms.

    `Maria 3 11 1951` also starts with a date in March 2011, so the search for it runs from the end.
    """
    for length in (3, 2):
        for start in range(len(tokens) - length, -1, -1):
            if days := _birth_terms(" ".join(tokens[start : start + length])):
                return [*tokens[:start], *tokens[start + length :]], days
    return tokens, frozenset()


def _variants(tokens: Sequence[str]) -> Iterator[list[str]]:
    """Yield the tokens, and then the tokens with a run of neighbours joined.

    A space or a hyphen may be inside one name or number, as in `Anne-Marie` for `Annemarie`, or `410 0202`.
    """
    words = [
        word
        for token in tokens
        for word in ([token] if _has_digit(token) else _NAME_SEPARATOR.split(token))
        if word
    ]
    yield words
    for start, end in combinations(range(min(len(words), JOINED_WORDS_MAX) + 1), 2):
        if end - start > 1 and _is_compared_whole(words[start:end]):
            yield [*words[:start], "".join(words[start:end]), *words[end:]]


def _is_compared_whole(words: Sequence[str]) -> bool:
    """Return whether the last word still counts if the words are joined. The index cuts long names off."""
    return words[0][0].isdecimal() or all(
        len(spelling) < WORD_CHARS_MAX
        for spellings in typed_words("".join(words[:-1]))
        for spelling in spellings
    )


def _has_digit(token: str) -> bool:
    return any(character.isdecimal() for character in token)


def _groups(token: str, whole_words: bool) -> list[frozenset[Term]]:
    """Return the groups that a token needs. A token with a digit is a number or a date, or a test patient's name."""
    name_groups = [_name_terms(spellings, whole_words) for spellings in typed_words(token)]
    if not _has_digit(token):
        return name_groups
    is_name = len(name_groups) == 1 and token[0].isalpha()
    year_terms = {Term("birthdate", token)} if _YEAR.fullmatch(token) else set()
    return [_number_terms(token).union(_birth_terms(token), year_terms, *(name_groups if is_name else ()))]


def _name_terms(spellings: Sequence[str], whole_words: bool) -> frozenset[Term]:
    if whole_words:
        return frozenset(map(word_term, spellings))
    return frozenset(prefix_term(part, spelling) for part in NAME_PARTS for spelling in spellings)


def _number_terms(number: str) -> frozenset[Term]:
    # An account that the backfill has not reached yet has only the second term.
    return frozenset(term for term in (number_term(number), identifier_term("", number)) if term.value)


def _birth_terms(text: str) -> frozenset[Term]:
    forms = [text, _YEAR_LAST.sub(r"\1/\2/\3", text)]
    days = (day for form in forms for day in possible_days(form, window=_BIRTH_WINDOW))
    return frozenset(Term("birthdate", day.isoformat()) for day in days)


def _breadth(group: frozenset[Term]) -> int:
    """Rank a group by how many patients it probably matches. A shorter term matches more."""
    return -min((len(term.value) for term in group), default=0)
