"""Write a view's rows as CSV, JSON or NDJSON."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from consilium.formats import csv_writer
from consilium.formats.fhir.document import encoded
from consilium.formats.views.functions import text_of
from consilium.formats.views.runner import Row


def cell_text(value: Any) -> str:
    """Format a cell for CSV. A null is empty, and a collection or a complex element is JSON."""
    if value is None:
        return ""
    return encoded(value).decode() if isinstance(value, list | dict) else text_of(value)


def csv_lines(names: Sequence[str], rows: Iterable[Row]) -> Iterator[bytes]:
    """Yield a CSV file with a header, in which no cell runs as a spreadsheet formula."""
    yield csv_writer.write([names])
    for row in rows:
        yield csv_writer.write([map(cell_text, row)])


def ndjson_lines(names: Sequence[str], rows: Iterable[Row]) -> Iterator[bytes]:
    """Yield one JSON object per row. Decimals keep their digits."""
    return (encoded(dict(zip(names, row, strict=True))) + b"\n" for row in rows)


def json_lines(names: Sequence[str], rows: Iterable[Row]) -> Iterator[bytes]:
    """Yield a JSON list of the rows."""
    yield b"["
    for position, line in enumerate(ndjson_lines(names, rows)):
        yield (b",\n" if position else b"\n") + line[:-1]
    yield b"\n]\n"
