"""Run a view on FHIR files: a resource or a Bundle in JSON or XML, or NDJSON of any length."""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import Final

from consilium.formats.fhir.document import DOCUMENT_BYTES_MAX, Document, LocatedResource
from consilium.formats.views.definition import View
from consilium.formats.views.runner import Row, rows_of
from consilium.ledger.catalogue import entry_of
from consilium.ledger.errors import Refusal, Refused
from consilium.runtime.files import files_below, is_dir, is_file

SUFFIXES: Final = (".json", ".ndjson", ".jsonl", ".xml")

_UUID: Final = "urn:uuid:"
_BAD_INPUT: Final = Refusal("views.bad_input", *entry_of("views.bad_input")[:2])


def files_in(path: Path) -> list[Path]:
    """Return a file itself, or the FHIR files below a folder in the order of their names."""
    if not is_dir(path):
        return [path]
    child_paths = sorted(files_below(path))
    if link := next(filter(is_dir, child_paths), None):
        raise _BAD_INPUT(
            f"{link} is a link to a folder, which a view does not follow; name the folders separately"
        )
    fhir_files = [
        child_path
        for child_path in child_paths
        if is_file(child_path) and _name(child_path).endswith(SUFFIXES)
    ]
    if not fhir_files:
        raise _BAD_INPUT(f"{path} contains no file that ends in {', '.join(SUFFIXES)}")
    return fhir_files


def rows_in(view: View, path: Path) -> Iterator[Row]:
    """Yield the rows of a file's resources. Contained resources belong to their container and have no rows.

    Raises:
        Refused: `views.*` or `bundle.*`, with the file, the line and the entry.
    """
    for location, raw in _documents(path):
        try:
            document = Document(raw, _BAD_INPUT)
        except Refused as error:
            raise Refused(error.code, f"{location}: {error.detail}") from None
        resources = [resource for resource in document.found if resource.container is None]
        addresses = {
            resource.full_url: f"{resource.kind}/{_key(resource)}"
            for resource in resources
            if resource.full_url and _key(resource)
        }
        for resource in resources:
            try:
                yield from rows_of(view, resource.value, addresses=addresses, key=_key(resource))
            except Refused as error:
                raise Refused(
                    error.code, f"{location}, {resource.place or resource.kind}: {error.detail}"
                ) from None


def _key(resource: LocatedResource) -> str:
    """Return a resource's id. An entry of a transaction often has none, and other entries refer to it by its UUID."""
    address = resource.full_url or ""
    return resource.id or (address.removeprefix(_UUID) if address.startswith(_UUID) else "")


def _documents(path: Path) -> Iterator[tuple[str, bytes]]:
    """Yield each line of a large NDJSON file, or the whole of any other file."""
    try:
        with gzip.open(path) if path.suffix.lower() == ".gz" else path.open("rb") as file:
            head = file.read(DOCUMENT_BYTES_MAX + 1)
            if not _name(path).endswith((".ndjson", ".jsonl")) or b"\0" in head[:4]:  # NUL marks UTF-16.
                yield str(path), head
                return
            file.seek(0)
            for line_number, line in enumerate(iter(partial(file.readline, DOCUMENT_BYTES_MAX + 1), b""), 1):
                if line.strip():
                    yield f"{path}, line {line_number}", line
    except (OSError, EOFError, zlib.error) as error:
        raise _BAD_INPUT(f"{path}: {getattr(error, 'strerror', None) or error}") from None


def _name(path: Path) -> str:
    return path.name.lower().removesuffix(".gz")
