"""Encode an export's files: for each type, one with the institution's own records and one with other institutions'.

They are separate because the latter must be deleted when the first of their access decisions ends.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from io import BytesIO
from typing import Final, NamedTuple

from consilium.gateway.protocols.bulk.export.copies import ExportableEntry
from consilium.gateway.protocols.bulk.export.tables import Format, Table
from consilium.gateway.protocols.rest.responses import encode
from consilium.ledger.errors import Refused

EXPORT_BYTES_MAX: Final = 8 * 1024 * 1024 * 1024
CHUNK_BYTES_MAX: Final = 256 * 1024
OTHERS: Final = "others"
"""The part of a file name that marks other institutions' records."""
DELETED: Final = "deleted.ndjson"
"""The name of the file that lists the resources to remove. It is NDJSON in every export."""


@dataclass(slots=True)
class File:
    """An export file of one resource type. `delete_by_ms` is the earliest deletion deadline of its resources."""

    type: str
    others: bool
    count: int = 0
    size_bytes: int = 0
    delete_by_ms: int | None = None


class Chunk(NamedTuple):
    """A part of the file `name`. `patient` is None if the format mixes the records of several patients."""

    name: str
    is_external: bool
    start: int
    patient: bytes | None
    data: bytes


class Files:
    """Encodes the files of one export as chunks. Its methods are CPU-intensive, so call them in a thread."""

    def __init__(self, format: Format) -> None:
        self.files_by_name: dict[str, File] = {}
        self._format = format
        self._total_bytes = 0
        self._writers_by_name: dict[str, tuple[Table, BytesIO]] = {}

    def add(self, copies: Iterable[ExportableEntry], patient: bytes) -> list[Chunk]:
        """Append a chart's exportable entries, and return the finished chunks. Raises Refused `gateway.too_costly`."""
        for copy in copies:
            self._add(copy, patient)
        return self._drain(None if self._format.is_buffered else patient)

    def add_deleted(self, references: Sequence[str], patient: bytes) -> list[Chunk]:
        """Append a transaction that deletes some of a patient's resources, and return its chunks."""
        if not references:
            return []
        entries = [{"request": {"method": "DELETE", "url": reference}} for reference in references]
        line = encode({"resourceType": "Bundle", "type": "transaction", "entry": entries}) + b"\n"
        file = self.files_by_name.setdefault(DELETED, File("Bundle", others=False))
        chunks = [
            Chunk(DELETED, False, file.size_bytes + start, patient, line[start : start + CHUNK_BYTES_MAX])
            for start in range(0, len(line), CHUNK_BYTES_MAX)
        ]
        file.count += 1
        file.size_bytes += len(line)
        return chunks

    def close(self) -> list[Chunk]:
        """Finish all files, and return their last chunks."""
        for table, _ in self._writers_by_name.values():
            table.close()
        return self._drain(None)

    def _add(self, copy: ExportableEntry, patient: bytes) -> None:
        is_external = copy.entry.decision is not None
        file_name = ".".join((copy.entry.type, *([OTHERS] if is_external else []), self._format.suffix))
        if file_name not in self._writers_by_name:
            buffer = BytesIO()
            self._writers_by_name[file_name] = (self._format.open(buffer), buffer)
            self.files_by_name[file_name] = File(copy.entry.type, is_external)
        self._total_bytes += self._writers_by_name[file_name][0].add(copy, patient)
        file = self.files_by_name[file_name]
        file.count += 1
        if copy.delete_by_ms is not None:
            file.delete_by_ms = min(copy.delete_by_ms, file.delete_by_ms or copy.delete_by_ms)
        if self._total_bytes > EXPORT_BYTES_MAX:
            raise Refused("gateway.too_costly", f"the export is larger than {EXPORT_BYTES_MAX} bytes")

    def _drain(self, patient: bytes | None) -> list[Chunk]:
        chunks = []
        for name, (_, buffer) in self._writers_by_name.items():
            file = self.files_by_name[name]
            buffer.seek(0)
            while chunk_bytes := buffer.read(CHUNK_BYTES_MAX):
                chunks.append(Chunk(name, file.others, file.size_bytes, patient, chunk_bytes))
                file.size_bytes += len(chunk_bytes)
            buffer.seek(0)
            buffer.truncate()
        return chunks
