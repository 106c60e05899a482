"""Write resources of one type to an NDJSON or Parquet file.

A resource's `meta` carries its deletion deadline, if any. Parquet files have columns for that deadline and for
commonly queried fields, plus the full JSON in `resource`. Rows are written in groups to bound memory use.
"""

from __future__ import annotations

from collections.abc import Callable
from decimal import Decimal
from typing import Any, BinaryIO, Final, Protocol

import msgspec

from consilium.client.operations.charts.accounting_export import instant
from consilium.formats.fhir.partly_converted import unconverted_text
from consilium.formats.fhir.values import parts, text
from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.rest.bundles import raw
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.ingest.validation.periods import data_period
from consilium.ledger.errors import Refused

DELETE_BY: Final = "urn:consilium:delete-by"
"""The extension of `meta` with the date by which a copy must be deleted."""
ROWS_MAX: Final = 5_000
ROWS_BYTES_MAX: Final = 2 * 1024 * 1024
"""The maximum size of a row group in memory."""

_members: Final = msgspec.json.Decoder(dict[str, msgspec.Raw])


class Table(Protocol):
    """A writer for one export file. It writes to a buffer, which its owner may empty between calls."""

    def add(self, copy: ExportableEntry, patient: bytes) -> int:
        """Append a resource and return its size in bytes."""
        ...

    def close(self) -> None:
        """Finish the file."""
        ...


class Ndjson:
    """Writes an NDJSON file."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file

    def add(self, copy: ExportableEntry, patient: bytes) -> int:
        """Append a resource as one line."""
        return self._file.write(exported_json(copy) + b"\n")

    def close(self) -> None:
        """Do nothing, because every line is complete."""


class Parquet:
    """Writes a Parquet file. Raises Refused `gateway.no_format` if pyarrow is not installed."""

    def __init__(self, file: BinaryIO) -> None:
        arrow, self._parquet = _arrow()
        timestamp_type = arrow.timestamp("ms", tz="UTC")
        self._table = arrow.Table
        self._schema = arrow.schema(
            [
                *((name, arrow.string()) for name in ("id", "patient", "author")),
                *((name, timestamp_type) for name in ("recorded", "delete_by", "starts", "ends")),
                *((name, arrow.string()) for name in ("status", "code_system", "code", "display")),
                ("value", arrow.float64()),
                ("unit", arrow.string()),
                ("resource", arrow.string()),
                ("comparator", arrow.string()),
                ("unconverted", arrow.string()),
            ]
        )
        self._writer = self._parquet.ParquetWriter(file, self._schema, compression="zstd")
        self._rows: list[dict[str, Any]] = []
        self._buffered_bytes = 0

    def add(self, copy: ExportableEntry, patient: bytes) -> int:
        """Buffer a resource as one row."""
        body = exported_json(copy)
        self._rows.append({**_columns(copy, patient), "resource": body.decode()})
        self._buffered_bytes += len(body)
        if len(self._rows) >= ROWS_MAX or self._buffered_bytes >= ROWS_BYTES_MAX:
            self._write()
        return len(body)

    def close(self) -> None:
        """Write the buffered rows and the file's footer."""
        if self._rows:
            self._write()
        self._writer.close()

    def _write(self) -> None:
        self._writer.write_table(self._table.from_pylist(self._rows, schema=self._schema))
        self._rows, self._buffered_bytes = [], 0


class Format(msgspec.Struct, frozen=True):
    """An export format: its media type, file suffix and writer. A buffered writer mixes several patients' records."""

    media_type: str
    suffix: str
    open: Callable[[BinaryIO], Table]
    is_buffered: bool = False


NDJSON: Final = Format("application/fhir+ndjson", "ndjson", Ndjson)
PARQUET: Final = Format("application/vnd.apache.parquet", "parquet", Parquet, is_buffered=True)
FORMATS: Final = {
    **dict.fromkeys(("application/fhir+ndjson", "application/ndjson", "ndjson"), NDJSON),
    **dict.fromkeys(("application/vnd.apache.parquet", "parquet"), PARQUET),
}
"""The accepted values of `_outputFormat`."""


def format_of(format_name: str | None) -> Format:
    """Return the named format. Raises Refused `gateway.no_format` if it is unknown or not installed."""
    export_format = FORMATS.get((format_name or NDJSON.media_type).replace(" ", "+"))
    if export_format is None:
        raise Refused("gateway.no_format", f"_outputFormat must be one of {', '.join(FORMATS)}")
    if export_format is PARQUET:
        _arrow()
    return export_format


def exported_json(copy: ExportableEntry) -> bytes:
    """Return a resource's JSON with its deletion deadline added to `meta`."""
    body = bytes(raw(copy.entry))
    if copy.delete_by_ms is None:
        return body
    members = _members.decode(body)
    meta = decode(members["meta"]) if "meta" in members else {}
    deadline_extension = {"url": DELETE_BY, "valueInstant": instant(copy.delete_by_ms)}
    meta["extension"] = [*(meta.get("extension") or []), deadline_extension]
    return encode({**members, "meta": msgspec.Raw(encode(meta))})


def _columns(copy: ExportableEntry, patient: bytes) -> dict[str, Any]:
    """Return the Parquet columns of a resource. Missing or unreadable values are null."""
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
        "comparator": text(quantity.get("comparator")) or None,
        "unconverted": unconverted_text(resource) or None,
        "unit": text(quantity.get("unit")) or text(quantity.get("code")) or None,
    }


def _arrow() -> tuple[Any, Any]:
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError:
        raise Refused(
            "gateway.no_format",
            "Parquet needs an extra; run `pip install '.[parquet]'` in a clone of Consilium",
        ) from None
    return pyarrow, pyarrow.parquet
