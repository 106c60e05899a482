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

_FILE_NAME: Final = re.compile(r"\.(?:ndjson|jsonl)(?:\.gz)?$", re.IGNORECASE)
_BUNDLE_LINE: Final = b'"Bundle"'


class _Typed(msgspec.Struct):
    resourceType: str = ""


_type_decoder: Final = msgspec.json.Decoder(_Typed)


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
            (_, first_line), (_, second_line) = next(lines), next(lines)
            if not (_FILE_NAME.search(content.name) and first_line != b"{"):
                _type_decoder.decode(first_line)
        except Refused, StopIteration, msgspec.MsgspecError, UnicodeError:
            return False
        return second_line.startswith(b"{")

    def read(self, content: Content) -> Iterator[Document]:
        """Yield one document with the single resources, then each Bundle.

        Raises `bundle.oversized`, `bundle.not_utf8`.
        """
        count = _count(content.text())
        if count > RESOURCES_MAX:
            raise Refused(
                "bundle.oversized", f"{count} lines; the limit is {RESOURCES_MAX}: export in several files"
            )
        bundle_line_numbers: list[int] = []
        yield Document(_resources(content.text(), bundle_line_numbers), is_part=True)
        if bundle_line_numbers:
            remaining_numbers = iter(bundle_line_numbers)
            next_bundle_number = next(remaining_numbers)
            for line_number, line in _lines(content.text()):
                if line_number == next_bundle_number:
                    yield _bundle(line, line_number)
                    next_bundle_number = next(remaining_numbers, -1)


def _resources(stream: IO[bytes], bundle_line_numbers: list[int]) -> Iterator[Resource | Problem]:
    for line_number, line in _lines(stream):
        if _BUNDLE_LINE in line and _is_bundle(line):
            bundle_line_numbers.append(line_number)
        else:
            yield Resource(line, f"line {line_number}")


def _bundle(line: bytes, line_number: int) -> Document:
    location = f"line {line_number}"
    try:
        return read_document(line, location)
    except Refused as refusal:
        return Document([Problem(refusal.code, "", refusal.detail, place=location)])


def _is_bundle(line: bytes) -> bool:
    try:
        return _type_decoder.decode(line).resourceType == "Bundle"
    except msgspec.MsgspecError, UnicodeError:
        return False


def _lines(stream: IO[bytes]) -> Iterator[tuple[int, bytes]]:
    """Yield the number and stripped bytes of each non-empty line."""
    line_number = 0
    while line := stream.readline(RESOURCE_BYTES_MAX + 2):
        line_number += 1
        if len(line) > RESOURCE_BYTES_MAX and not line.endswith(b"\n"):
            raise Refused("bundle.oversized", f"line {line_number} has more than {RESOURCE_BYTES_MAX} bytes")
        stripped_line = line.strip(b" \t\r\n")
        if stripped_line:
            yield line_number, stripped_line


def _count(stream: IO[bytes]) -> int:
    line_count = 0
    while chunk := stream.read(CHUNK_BYTES):
        line_count += chunk.count(b"\n")
    return line_count
