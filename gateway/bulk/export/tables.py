"""Resources of one type as one file: NDJSON, a resource a line, or Parquet, a resource a row.

A resource says in its `meta` by when a copy of it must be deleted, where that holds. Parquet has that, and what most
questions are about, in columns of their own; `resource` is all of it, as JSON. Rows are written in groups, so that
memory stays small however long the file gets.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Any, BinaryIO, Final, Protocol

import msgspec

from consilium.client.operations.charts.accounting_export import instant
from consilium.formats.fhir.values import parts, text
from consilium.gateway.bulk.export.copies import Copy
from consilium.gateway.rest.bundles import raw
from consilium.gateway.rest.responses import decode, encode
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE

DELETE_BY: Final = "urn:consilium:delete-by"
"""The extension of `meta` with the date by which a copy must be deleted."""
ROWS_MAX: Final = 5_000
ROWS_BYTES_MAX: Final = 2 * 1024 * 1024
"""Of one group of rows, in memory."""

_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


class Table(Protocol):
    """A file of one type that is being written. Its methods block for the disk."""

    def add(self, copy: Copy, patient: bytes) -> int:
        """One resource more. Returns how many bytes it has."""
        ...

    def close(self) -> None:
        """The file is whole, and on the disk."""
        ...


class Ndjson:
    """Implements `Table`."""

    def __init__(self, path: Path) -> None:
        self._file = _created(path)

    def add(self, copy: Copy, patient: bytes) -> int:
        """See `Table`."""
        return self._file.write(served(copy) + b"\n")

    def close(self) -> None:
        """See `Table`."""
        self._file.close()


class Parquet:
    """Implements `Table`. Raises Refused `gateway.no_format` where pyarrow is not installed."""

    def __init__(self, path: Path) -> None:
        arrow, self._parquet = _arrow()
        moment = arrow.timestamp("ms", tz="UTC")
        self._table = arrow.Table
        self._schema = arrow.schema(
            [
                *((name, arrow.string()) for name in ("id", "patient", "author")),
                *((name, moment) for name in ("recorded", "delete_by", "starts", "ends")),
                *((name, arrow.string()) for name in ("status", "code_system", "code", "display")),
                ("value", arrow.float64()),
                ("unit", arrow.string()),
                ("resource", arrow.string()),
            ]
        )
        self._file = _created(path)
        self._writer = self._parquet.ParquetWriter(self._file, self._schema, compression="zstd")
        self._rows: list[dict[str, Any]] = []
        self._bytes = 0

    def add(self, copy: Copy, patient: bytes) -> int:
        """See `Table`."""
        body = served(copy)
        self._rows.append({**_columns(copy, patient), "resource": body.decode()})
        self._bytes += len(body)
        if len(self._rows) >= ROWS_MAX or self._bytes >= ROWS_BYTES_MAX:
            self._write()
        return len(body)

    def close(self) -> None:
        """See `Table`."""
        try:
            if self._rows:
                self._write()
            self._writer.close()
        finally:
            self._file.close()

    def _write(self) -> None:
        self._writer.write_table(self._table.from_pylist(self._rows, schema=self._schema))
        self._rows, self._bytes = [], 0


class Format(msgspec.Struct, frozen=True):
    """A format of files: its media type, the end of their names, and who writes them."""

    media_type: str
    suffix: str
    open: Callable[[Path], Table]


NDJSON: Final = Format("application/fhir+ndjson", "ndjson", Ndjson)
PARQUET: Final = Format("application/vnd.apache.parquet", "parquet", Parquet)
FORMATS: Final = {
    **dict.fromkeys(("application/fhir+ndjson", "application/ndjson", "ndjson"), NDJSON),
    **dict.fromkeys(("application/vnd.apache.parquet", "parquet"), PARQUET),
}
"""What `_outputFormat` may say."""


def format_of(name: str | None) -> Format:
    """Raises Refused `gateway.no_format`, also where Parquet is not installed."""
    found = FORMATS.get((name or NDJSON.media_type).replace(" ", "+"))
    if found is None:
        raise Refused("gateway.no_format", f"_outputFormat is one of {', '.join(FORMATS)}")
    if found is PARQUET:
        _arrow()
    return found


def served(copy: Copy) -> bytes:
    """The resource as the endpoint serves it, with the date by which the copy must be deleted."""
    body = bytes(raw(copy.entry))
    if copy.delete_by_ms is None:
        return body
    members = _members.decode(body)
    meta = decode(members["meta"]) if "meta" in members else {}
    until = {"url": DELETE_BY, "valueInstant": instant(copy.delete_by_ms)}
    meta["extension"] = [*(meta.get("extension") or []), until]
    return encode({**members, "meta": msgspec.Raw(encode(meta))})


def _columns(copy: Copy, patient: bytes) -> dict[str, Any]:
    """What most questions are about; null where the resource does not say it in a way that can be read."""
    entry, resource = copy.entry, copy.entry.resource
    period = data_period(resource)
    concept = next(iter(parts(resource.get("code") or resource.get("vaccineCode"))), {})
    coding = next(iter(parts(concept.get("coding"))), {})
    quantity = next(iter(parts(resource.get("valueQuantity"))), {})
    value = quantity.get("value")
    return {
        "id": entry.id,
        "patient": patient.hex(),
        "author": entry.author.hex() or None,
        "recorded": entry.recorded_ms or None,
        "delete_by": copy.delete_by_ms,
        "starts": None if period is None else period.start_ms,
        "ends": None if period is None else period.end_ms,
        "status": text(resource.get("status")) or None,
        "code_system": text(coding.get("system")) or None,
        "code": text(coding.get("code")) or None,
        "display": text(concept.get("text")) or text(coding.get("display")) or None,
        "value": float(value) if isinstance(value, int | float | Decimal) else None,
        "unit": text(quantity.get("unit")) or text(quantity.get("code")) or None,
    }


def _created(path: Path) -> BinaryIO:
    """A new file that its owner alone may read."""
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, SECRET_MODE), "wb")


def _arrow() -> tuple[Any, Any]:
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError:
        raise Refused("gateway.no_format", "Parquet needs `pip install consilium[parquet]`") from None
    return pyarrow, pyarrow.parquet
