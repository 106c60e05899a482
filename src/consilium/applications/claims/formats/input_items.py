"""Parse an input file one resource at a time, so that an invalid resource does not block the others."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

from consilium.applications.claims.formats.fhir_resource import Resource, Source
from consilium.applications.claims.model.documents import TRANSFER_BYTES_MAX
from consilium.applications.claims.model.json_positions import lines_of
from consilium.client import read_given
from consilium.formats import as_utf8
from consilium.ledger.api import Refused


class Part[T](NamedTuple):
    """One resource in a file: its display name, its JSON path, and its parsed value or error."""

    label: str
    json_path: str
    parsed: T | Refused


class InputItems[T]:
    """The resources of the given types in a file.

    Raises Refused `claims.bad_document` if there are none, `bundle.*`.
    """

    def __init__(self, raw: bytes, read: Callable[[Resource], T], *kinds: str, name: str = "") -> None:
        source = Source(raw)
        source.document.require(*kinds)
        source.note_omissions(kinds)
        self.all = [_parse_part(resource, read) for resource in source.resources(*kinds)]
        self.name = name
        self._raw = raw

    @classmethod
    def of_file(cls, path: Path, read: Callable[[Resource], T], *kinds: str) -> InputItems[T]:
        """Read a file, and name it in the error if it is unusable as a whole."""
        raw = read_given(path, TRANSFER_BYTES_MAX)
        try:
            return cls(raw, read, *kinds, name=str(path))
        except Refused as refusal:
            refusal.detail = f"{path}: {refusal.words}"
            raise

    def line(self, part: Part[T]) -> int | None:
        """Return a resource's one-based line number, or None if it is unavailable, as in XML."""
        return self._lines.get(part.json_path)

    @cached_property
    def _lines(self) -> dict[str, int]:
        return lines_of(as_utf8(self._raw).decode("utf-8-sig", "replace"))


def _parse_part[T](resource: Resource, read: Callable[[Resource], T]) -> Part[T]:
    parsed: T | Refused
    try:
        parsed = resource.read(read)
    except Refused as refusal:
        parsed = refusal
    numbers = [identifier.rpartition("|")[2] for identifier in _numbers(resource)]
    entry = resource.entry
    return Part((numbers or [entry.id or entry.kind])[0], entry.place, parsed)


def _numbers(resource: Resource) -> Sequence[str]:
    try:
        return resource.elements["identifier"].names()
    except Refused:
        return ()
