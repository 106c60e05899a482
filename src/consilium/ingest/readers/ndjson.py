"""Stream NDJSON, with one resource or Bundle per line.

Single resources from all files in a folder form one export, because bulk exports have a file per type. Each Bundle
is a separate document.

Source: FHIR Bulk Data Access, export.html.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import IO, Final

import msgspec

from consilium.ingest.readers.charts import RESOURCES_MAX
from consilium.ingest.readers.content import CHUNK_BYTES, Content
from consilium.ingest.readers.fhir_json import read_document
from consilium.ingest.readers.reader import Document, Resource
from consilium.ingest.validation.bundle import RESOURCE_BYTES_MAX
from consilium.ingest.validation.problems import Problem
from consilium.ledger.errors import Refused

_CALLED: Final = re.compile(r"\.(?:ndjson|jsonl)(?:\.gz)?$", re.IGNORECASE)
_BUNDLE_LINE: Final = b'"Bundle"'


class _Typed(msgspec.Struct):
    resourceType: str = ""


_typed_in: Final = msgspec.json.Decoder(_Typed)


class Ndjson:
    """The reader for NDJSON."""

    name: Final = "NDJSON"

    def is_form_of(self, content: Content) -> bool:
        """Return whether the first two lines start JSON objects, and the first is complete or the file is named as
        NDJSON.
        """
        if not content.beginning.startswith("{"):
            return False
        try:
            lines = _lines(content.text())
            (_, first), (_, second) = next(lines), next(lines)
            if not (_CALLED.search(content.name) and first != b"{"):
                _typed_in.decode(first)
        except (Refused, StopIteration, msgspec.MsgspecError, UnicodeError):
            return False
        return second.startswith(b"{")

    def read(self, content: Content) -> Iterator[Document]:
        """Yield one document with the single resources, then each Bundle.

        Raises `bundle.oversized`, `bundle.not_utf8`.
        """
        count = _count(content.text())
        if count > RESOURCES_MAX:
            raise Refused(
                "bundle.oversized", f"{count} lines; the limit is {RESOURCES_MAX}: export in several files"
            )
        bundles: list[int] = []
        yield Document(_resources(content.text(), bundles), is_part=True)
        if bundles:
            waiting = iter(bundles)
            wanted = next(waiting)
            for number, line in _lines(content.text()):
                if number == wanted:
                    yield _bundle(line, number)
                    wanted = next(waiting, -1)


def _resources(text: IO[bytes], bundles: list[int]) -> Iterator[Resource | Problem]:
    for number, line in _lines(text):
        if _BUNDLE_LINE in line and _is_bundle(line):
            bundles.append(number)
        else:
            yield Resource(line, f"line {number}")


def _bundle(line: bytes, number: int) -> Document:
    place = f"line {number}"
    try:
        return read_document(line, place)
    except Refused as refusal:
        return Document([Problem(refusal.code, "", refusal.detail, place=place)])


def _is_bundle(line: bytes) -> bool:
    try:
        return _typed_in.decode(line).resourceType == "Bundle"
    except (msgspec.MsgspecError, UnicodeError):
        return False


def _lines(text: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the number and stripped bytes of each non-empty line."""
    number = 0
    while line := text.readline(RESOURCE_BYTES_MAX + 2):
        number += 1
        if len(line) > RESOURCE_BYTES_MAX and not line.endswith(b"\n"):
            raise Refused("bundle.oversized", f"line {number} has more than {RESOURCE_BYTES_MAX} bytes")
        bare = line.strip(b" \t\r\n")
        if bare:
            yield number, bare


def _count(text: IO[bytes]) -> int:
    count = 0
    while chunk := text.read(CHUNK_BYTES):
        count += chunk.count(b"\n")
    return count
