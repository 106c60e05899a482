"""Find the passages that make a letter sensitive, so that its author can decide about them.

For example, in a list of ten medicines, only the line "Sertraline 50 mg" is such a passage.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from consilium.ingest.classification.file_text import TEXT_CHARS_MAX, with_spaced_words
from consilium.ingest.classification.letter_search import SENTENCE_END, letter_categories

PASSAGES_MAX: Final = 100
CONTEXT_PASSAGES: Final = 4
"""How many neighbours on each side can deny a passage, or show that it is only the heading of a normal finding."""
HINT_ROUNDS_MAX: Final = 10
_BOUNDARY: Final = re.compile(rf"{SENTENCE_END.pattern}|(?<![a-z,])\n|\n(?! ?[a-z])")
"""A passage ends with its sentence or its line, unless that line is only wrapped."""


class Passage(NamedTuple):
    """A sentence or a line, and the categories that it gives its letter."""

    text: str
    categories: tuple[int, ...]


def sensitive_passages(text: str) -> list[Passage]:
    """Return the first passages that give a text its categories, in their order. This is CPU-heavy."""
    text = text[:TEXT_CHARS_MAX].replace("\r\n", "\n").replace("\r", "\n")
    if not (categories := _keywords(text).keys()):
        return []
    ends = [0, *(boundary.end() for boundary in _BOUNDARY.finditer(text)), len(text)]
    pieces = [text[start:end] for start, end in pairwise(ends)]
    candidates = {
        index: found for index, piece in enumerate(pieces) if (found := _keywords(piece).keys() & categories)
    }
    marked: dict[int, set[int]] = {}
    for index, found in list(candidates.items())[:PASSAGES_MAX]:
        neighbours = range(max(0, index - CONTEXT_PASSAGES), min(len(pieces), index + CONTEXT_PASSAGES + 1))
        context = "".join(pieces[other] for other in neighbours if other == index or other not in candidates)
        if found := found & _keywords(context).keys():
            marked[index] = found
    # Two hints in different sentences give a category only together.
    for _ in range(HINT_ROUNDS_MAX if len(candidates) <= PASSAGES_MAX else 0):
        if not (hinted := _hinted(pieces, marked)):
            break
        marked |= hinted
    indexes = sorted(marked)[:PASSAGES_MAX]
    return [Passage(pieces[index].strip(), tuple(sorted(marked[index]))) for index in indexes]


def _keywords(text: str) -> dict[int, str]:
    return letter_categories(with_spaced_words(text)) if text.strip() else {}


def _hinted(pieces: Sequence[str], marked_indexes: Collection[int]) -> dict[int, set[int]]:
    """Return the other passages that contain the keywords which keep the rest of the text sensitive."""
    rest = {index: piece for index, piece in enumerate(pieces) if index not in marked_indexes}
    hinted: dict[int, set[int]] = {}
    for category, keywords in _keywords("".join(rest.values())).items():
        words = (r"\s+".join(map(re.escape, keyword.split())) for keyword in keywords.split(", "))
        pattern = re.compile(rf"(?<!\w)(?:{'|'.join(words)})", re.IGNORECASE)
        for index in (index for index, piece in rest.items() if pattern.search(piece)):
            hinted.setdefault(index, set()).add(category)
    return hinted
