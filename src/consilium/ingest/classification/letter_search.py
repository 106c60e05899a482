"""Find the sensitivity categories of a letter's prose, with the letters' own keywords and a wider scope of negation.

For example, "denies low mood, anxiety or suicidal thoughts" names no category, but "denies chest pain, takes
sertraline" does. A denial covers a list of findings, and ends at a verb or a contrast. It never covers a medicine or
a service, because "no longer takes lithium" and "not seen by psychiatry" reveal the topic.

A letter that describes a topic without naming it gets the category from two different hints, such as "tearful" and
"no pleasure".
"""

from __future__ import annotations

import re
import unicodedata
from typing import Final

from consilium.ingest.classification.word_list import letter_lexicon, letter_words
from consilium.ingest.classification.word_search import search_words

HINTS_MIN: Final = 2
_WRAPPED_LINE: Final = re.compile(r"(?<=[a-z,]) ?\n ?(?=[a-z])")
SENTENCE_END: Final = re.compile(
    r"(?<![ .][A-Za-z])(?<!\bDr)(?<!\bMr)(?<!\bMs)(?<!\bMrs)[.!?](?=\s|$)|;|\n ?\n"
)
_SPACES: Final = re.compile(r"[^\S\n]+")
_LIST_SEPARATOR: Final = re.compile(
    r"(,? (?:or|nor|and|oder|und|ou|ni|et|o|y|né|nem) |, ?|(?<!\bh)/)", re.IGNORECASE
)
_ALTERNATIVE: Final = re.compile(r"\b(?:or|nor|oder|ou|ni|o|né|nem)\b", re.IGNORECASE)
_LIST_DENIAL: Final = re.compile(r"den|neg|nieg", re.IGNORECASE)
_ITEM_WORDS_MAX: Final = 5
_LIGATURE: Final = re.compile(r"[\ufb00-\ufb06]")
_DIVIDED_WORD: Final = re.compile(r"(?<![^\W\d_])([^\W\d_]++)\n(?=([^\W\d_]++))")
_JOINED_CHARS_MIN: Final = 6
"""Two short words often spell an abbreviation by accident."""
_CUT_LINES_MIN: Final = 3
_SECTION_CHARS_MAX: Final = 600


def letter_categories(text: str) -> dict[int, str]:
    """Map each sensitivity category of a letter's text to the keyword that shows it. This is CPU-heavy."""
    text = _LIGATURE.sub(lambda ligature: unicodedata.normalize("NFKC", ligature[0]), text)
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    categories = _search_prose(text)
    # Some systems cut a text into lines of equal length, even within a word.
    lines = text.split("\n")
    width = max(map(len, lines))
    if sum(len(line) == width for line in lines) >= max(_CUT_LINES_MIN, len(lines) // 4):
        categories = _search_prose("".join(lines)) | categories
    for start, end in dict.fromkeys(_DIVIDED_WORD.findall(text)):
        joined_categories = _search_sentence(start + end) if len(start + end) >= _JOINED_CHARS_MIN else {}
        # A part that is a keyword by itself was already judged in its sentence, which may deny it.
        if joined_categories and not _search_sentence(start) and not _search_sentence(end):
            categories = joined_categories | categories
    return categories


def _search_sentence(sentence: str) -> dict[int, str]:
    # The search treats a text of one word as a name, and would then take "top" for an abbreviation.
    return search_words(f"{sentence} 0", letter_lexicon())


def _search_prose(text: str) -> dict[int, str]:
    words = letter_words()
    text = _WRAPPED_LINE.sub(" ", _SPACES.sub(" ", text)).replace("\u2019", "'")
    text = words.heading.sub(_without_normal_heading, text)
    for term, context in words.ambiguous:
        if term.search(text) and context.search(text):
            text = term.sub(",", text)
    sentences = list(map(_asserted, SENTENCE_END.split(text)))
    categories: dict[int, str] = {}
    for sentence in dict.fromkeys(sentences):
        categories = _search_sentence(sentence) | categories
    asserted_text = ".\n".join(sentences)
    unwrapped_text = asserted_text.replace("\n", " ")  # In capitals, a wrapped line looks like a new one.
    for category, pattern in words.revealing.items():
        if category not in categories and (
            match := pattern.search(asserted_text) or pattern.search(unwrapped_text)
        ):
            categories[category] = match[0]
    undenied_text = words.denied_hint.sub(",", asserted_text)
    undenied_text += ".\n" + undenied_text.replace("\n", " ")
    for category, patterns in words.hints.items():
        hints = [
            match[0]
            for pattern in patterns
            if category not in categories and (match := pattern.search(undenied_text))
        ]
        if len(hints) >= HINTS_MIN:
            categories[category] = ", ".join(hints)
    return categories


def _asserted(sentence: str) -> str:
    """Return a sentence without what it denies, and without the terms that are harmless in it."""
    words = letter_words()
    for term, context in words.scoped:
        if start := context.search(sentence):
            sentence = sentence[: start.start()] + term.sub(",", sentence[start.start() :])
    return words.harmless.sub(",", words.denial.sub(_without_denied, sentence))


def _without_normal_heading(heading: re.Match[str]) -> str:
    """Drop a heading such as "Psychiatric:" if everything below it is a normal finding or a denial."""
    words, following = letter_words(), heading.string[heading.end() : heading.end() + _SECTION_CHARS_MAX + 1]
    below = words.next_heading.split(re.split(r"(?<=\S) ?\n ?\n", following)[0])[0]
    if not re.search(r"\w", below) or len(below) > _SECTION_CHARS_MAX:
        return heading[0]
    rest = words.normal_findings.sub("", " . ".join(map(_asserted, SENTENCE_END.split(below))))
    return heading[0] if re.search(r"[^\W\d_]", rest) else "Finding:"


def _without_denied(denial: re.Match[str]) -> str:
    """Return a denial and the text after it, without the findings that it denies."""
    words = letter_words()
    trigger, pieces = denial["trigger"], _LIST_SEPARATOR.split(denial["scope"])
    # In "no diabetes, depression, asthma", the patient may well have depression.
    covers_list = _LIST_DENIAL.match(trigger) or _ALTERNATIVE.search(denial["scope"])
    position = 0
    while position < len(pieces):
        if position and not covers_list and "," in pieces[position - 1]:
            break
        if words.deniable.fullmatch(pieces[position].strip(" )")):
            pieces[position] = ","
        elif len(pieces[position].split()) > _ITEM_WORDS_MAX or words.scope_end.search(pieces[position]):
            break
        position += 2
    return f"{trigger} {''.join(pieces[:position])}{words.denial.sub(_without_denied, ''.join(pieces[position:]))}"
