"""The sentences and names that stand in this program's source: what it can have said by itself.

A message such as `disk of /srv/anna is nearly full` was made from `disk of {folder} is nearly full`. So the latter's
words are the program's, and what stands in between came from elsewhere. The source is read as text: nothing need be
kept up to date, and a program without its source says less.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import consilium

FOLDERS: Final = (
    "client/rpc",
    "config",
    "consensus",
    "contracts",
    "gateway",
    "ingest/matching",
    "ingest/queue",
    "ledger",
    "node",
    "p2p",
    "runtime",
    "storage",
    "testkit/cluster",
)
WITHOUT: Final = frozenset({"tests", "demo", "cli", "golden"})
"""What has examples, and so names that people have."""
LETTERS_MIN: Final = 4
_DOCUMENTED: Final = re.compile(r'""".*?"""', re.DOTALL)
_LITERALS: Final = re.compile(r'f?"(?:[^"\\\n]|\\.)*"(?:\s*f?"(?:[^"\\\n]|\\.)*")*')
_PIECE: Final = re.compile(r'f?"((?:[^"\\\n]|\\.)*)"')
_SLOT: Final = re.compile(r"\{[^{}]*(?:\{[^{}]*\}[^{}]*)*\}")
_WORDS: Final = re.compile(r"[a-z]{2,} [a-z]{2,}")
_NAME: Final = re.compile(r"[a-z][a-z0-9_]*(?:[.-][a-z0-9_]+)*")
_FIELD: Final = re.compile(r"\b([a-z][a-z0-9_]*)\s*(?:=|:)")


class Sentence(NamedTuple):
    """The pieces between which something was put in."""

    pieces: tuple[str, ...]
    longest: str

    def slots(self, text: str) -> list[str] | None:
        """What was put in, if this is how the text was made."""
        first, *others = self.pieces
        if not text.startswith(first):
            return None
        if not others:
            return [] if text == first else None
        found: list[str] = []
        at = len(first)
        for piece in others[:-1]:
            end = text.find(piece, at)
            if end < 0:
                return None
            found.append(text[at:end])
            at = end + len(piece)
        end = len(text) - len(others[-1])
        if end < at or not text.endswith(others[-1]):
            return None
        return [*found, text[at:end]]


@dataclass(frozen=True, slots=True)
class OwnWords:
    """`sentences`: the longest first. `names` are single words in lower case: events, kinds, members, fields."""

    sentences: tuple[Sentence, ...]
    names: frozenset[str]
    modules: frozenset[str]


@cache
def own_words() -> OwnWords:
    """Of the program that runs."""
    root = Path(consilium.__file__).parent
    sentences: set[Sentence] = set()
    names: set[str] = set()
    modules: set[str] = set()
    for path in _sources(root):
        text = _DOCUMENTED.sub("", path.read_text("utf-8"))
        modules.add(path.relative_to(root).as_posix())
        names.update(_FIELD.findall(text))
        for literal in _LITERALS.findall(text):
            said = "".join(_PIECE.findall(literal))
            if _NAME.fullmatch(said):
                names.add(said)
            elif sentence := _sentence(said):
                sentences.add(sentence)
    ordered = sorted(sentences, key=lambda one: (-sum(map(len, one.pieces)), one.pieces))
    return OwnWords(tuple(ordered), frozenset(names), frozenset(modules))


def _sources(root: Path) -> Iterator[Path]:
    for folder in FOLDERS:
        for path in sorted((root / folder).rglob("*.py")):
            if WITHOUT.isdisjoint(path.relative_to(root).parts):
                yield path


def _sentence(said: str) -> Sentence | None:
    """None where too few words are the program's to tell the sentence from another."""
    pieces = (*_SLOT.split(said),)
    letters = sum(one.isalpha() for piece in pieces for one in piece)
    if letters < LETTERS_MIN or (len(pieces) == 1 and not _WORDS.search(said)):
        return None
    return Sentence(pieces, max(pieces, key=len))
