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
SKIPPED_FOLDERS: Final = frozenset({"tests", "demo", "cli"})
"""The folders that are skipped because their examples contain personal names."""
LETTERS_MIN: Final = 4
_DOCSTRING: Final = re.compile(r'""".*?"""', re.DOTALL)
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
        prefix, *later_pieces = self.pieces
        if not text.startswith(prefix):
            return None
        if not later_pieces:
            return [] if text == prefix else None
        inserted_values: list[str] = []
        position = len(prefix)
        for piece in later_pieces[:-1]:
            end = text.find(piece, position)
            if end < 0:
                return None
            inserted_values.append(text[position:end])
            position = end + len(piece)
        end = len(text) - len(later_pieces[-1])
        if end < position or not text.endswith(later_pieces[-1]):
            return None
        return [*inserted_values, text[position:end]]


@dataclass(frozen=True, slots=True)
class SourceAllowlist:
    """The allowlist: message templates (longest first), lowercase identifiers such as event and field names, and
    module paths.
    """

    templates: tuple[MessageTemplate, ...]
    names: frozenset[str]
    modules: frozenset[str]


@cache
def source_allowlist() -> SourceAllowlist:
    """Build the allowlist from the running program's source."""
    root = Path(consilium.__file__).parent
    templates: set[MessageTemplate] = set()
    names: set[str] = set()
    modules: set[str] = set()
    for path in _sources(root):
        source_code = _DOCSTRING.sub("", path.read_text("utf-8"))
        modules.add(path.relative_to(root).as_posix())
        names.update(_FIELD.findall(source_code))
        for literal in _LITERALS.findall(source_code):
            literal_text = "".join(_PIECE.findall(literal))
            if _NAME.fullmatch(literal_text):
                names.add(literal_text)
            elif template := _parse_template(literal_text):
                templates.add(template)
    sorted_templates = sorted(
        templates,
        key=lambda message_template: (-sum(map(len, message_template.pieces)), message_template.pieces),
    )
    return SourceAllowlist(tuple(sorted_templates), frozenset(names), frozenset(modules))


def _sources(root: Path) -> Iterator[Path]:
    for folder in FOLDERS:
        for path in sorted((root / folder).rglob("*.py")):
            if SKIPPED_FOLDERS.isdisjoint(path.relative_to(root).parts):
                yield path


def _parse_template(literal_text: str) -> MessageTemplate | None:
    """Parse a string literal into a template, or return None if it has too little literal text to be distinctive."""
    pieces = (*_SLOT.split(literal_text),)
    letter_count = sum(character.isalpha() for piece in pieces for character in piece)
    if letter_count < LETTERS_MIN or (len(pieces) == 1 and not _WORDS.search(literal_text)):
        return None
    return MessageTemplate(pieces, max(pieces, key=len))
