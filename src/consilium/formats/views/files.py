"""Run a view on FHIR files: a resource or a Bundle in JSON or XML, or NDJSON of any length."""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from consilium.formats.fhir.document import DOCUMENT_BYTES_MAX, Document, Found
from consilium.formats.views.definition import View
from consilium.formats.views.runner import Row, rows_of
from consilium.ledger.catalogue import entry_of
from consilium.ledger.errors import Refusal, Refused

SUFFIXES: Final = (".json", ".ndjson", ".jsonl", ".xml")

_UUID: Final = "urn:uuid:"
_BAD_INPUT: Final = Refusal("views.bad_input", *entry_of("views.bad_input")[:2])


def files_in(path: Path) -> list[Path]:
    """Return a file itself, or the FHIR files below a folder in the order of their names."""
    if not path.is_dir():
        return [path]
    found = sorted(one for one in path.rglob("*") if one.is_file() and _name(one).endswith(SUFFIXES))
    if not found:
        raise _BAD_INPUT(f"{path} contains no file that ends in {', '.join(SUFFIXES)}")
    return found


def rows_in(view: View, path: Path) -> Iterator[Row]:
    """Yield the rows of a file's resources. Contained resources belong to their container and have no rows.

    Raises:
        Refused: `views.*` or `bundle.*`, with the file, the line and the entry.
    """
    for place, raw in _documents(path):
        try:
            document = Document(raw, _BAD_INPUT)
        except Refused as refused:
            raise Refused(refused.code, f"{place}: {refused.detail}") from None
        resources = [one for one in document.found if one.container is None]
        addresses = {
            one.full_url: f"{one.kind}/{_key(one)}" for one in resources if one.full_url and _key(one)
        }
        for one in resources:
            try:
                yield from rows_of(view, one.value, addresses=addresses, key=_key(one))
            except Refused as refused:
                raise Refused(refused.code, f"{place}, {one.place or one.kind}: {refused.detail}") from None


def _key(found: Found) -> str:
    """Return a resource's id. An entry of a transaction often has none, and other entries refer to it by its UUID."""
    address = found.full_url or ""
    return found.id or (address.removeprefix(_UUID) if address.startswith(_UUID) else "")


def _documents(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each line of a large NDJSON file, or the whole of any other file."""
    try:
        with gzip.open(path) if path.suffix.lower() == ".gz" else path.open("rb") as file:
            start = file.read(DOCUMENT_BYTES_MAX + 1)
            if not _name(path).endswith((".ndjson", ".jsonl")) or b"\0" in start[:4]:  # NUL marks UTF-16.
                yield str(path), start
                return
            file.seek(0)
            for number, line in enumerate(iter(partial(file.readline, DOCUMENT_BYTES_MAX + 1), b""), 1):
                if line.strip():
                    yield f"{path}, line {number}", line
    except (OSError, EOFError, zlib.error) as error:
        raise _BAD_INPUT(f"{path}: {getattr(error, 'strerror', None) or error}") from None


def _name(path: Path) -> str:
    return path.name.lower().removesuffix(".gz")
