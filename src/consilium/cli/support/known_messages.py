"""Extract the message templates and names from this program's source, as the allowlist for redaction.

A message such as `disk of /srv/anna is nearly full` matches the template `disk of {folder} is nearly full`. The
template's words are safe; the inserted values are not. Scanning the source means that there is no list to maintain.
If the source is missing, more text is redacted.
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
WITHOUT: Final = frozenset({"tests", "demo", "cli"})
"""The folders that are skipped because their examples contain personal names."""
LETTERS_MIN: Final = 4
_DOCUMENTED: Final = re.compile(r'""".*?"""', re.DOTALL)
_LITERALS: Final = re.compile(r'f?"(?:[^"\\\n]|\\.)*"(?:\s*f?"(?:[^"\\\n]|\\.)*")*')
_PIECE: Final = re.compile(r'f?"((?:[^"\\\n]|\\.)*)"')
_SLOT: Final = re.compile(r"\{[^{}]*(?:\{[^{}]*\}[^{}]*)*\}")
_WORDS: Final = re.compile(r"[a-z]{2,} [a-z]{2,}")
_NAME: Final = re.compile(r"[a-z][a-z0-9_]*(?:[.-][a-z0-9_]+)*")
_FIELD: Final = re.compile(r"\b([a-z][a-z0-9_]*)\s*(?:=|:)")


class MessageTemplate(NamedTuple):
    """A message template: the literal pieces between its placeholders."""

    pieces: tuple[str, ...]
    longest: str

    def slots(self, text: str) -> list[str] | None:
        """Return the inserted values if the text matches this template, and otherwise None."""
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
class SourceAllowlist:
    """The allowlist: message templates (longest first), lowercase identifiers such as event and field names, and
    module paths.
    """

    sentences: tuple[MessageTemplate, ...]
    names: frozenset[str]
    modules: frozenset[str]


@cache
def source_allowlist() -> SourceAllowlist:
    """Build the allowlist from the running program's source."""
    root = Path(consilium.__file__).parent
    sentences: set[MessageTemplate] = set()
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
    return SourceAllowlist(tuple(ordered), frozenset(names), frozenset(modules))


def _sources(root: Path) -> Iterator[Path]:
    for folder in FOLDERS:
        for path in sorted((root / folder).rglob("*.py")):
            if WITHOUT.isdisjoint(path.relative_to(root).parts):
                yield path


def _sentence(said: str) -> MessageTemplate | None:
    """Parse a string literal into a template, or return None if it has too little literal text to be distinctive."""
    pieces = (*_SLOT.split(said),)
    letters = sum(one.isalpha() for piece in pieces for one in piece)
    if letters < LETTERS_MIN or (len(pieces) == 1 and not _WORDS.search(said)):
        return None
    return MessageTemplate(pieces, max(pieces, key=len))
