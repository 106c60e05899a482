"""Manage an export's files: for each type, one with the institution's own records and one with other institutions'.

They are separate because the latter must be deleted when the first of their access decisions ends.
"""

from __future__ import annotations

import contextlib
import shutil
import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.gateway.bulk.export.copies import ExportableEntry
from consilium.gateway.bulk.export.tables import Format, Table
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors

FOLDER_MODE: Final = 0o700
EXPORT_BYTES_MAX: Final = 8 * 1024 * 1024 * 1024
OTHERS: Final = "others"
"""The part of a file name that marks other institutions' records."""


@dataclass(slots=True)
class File:
    """An export file of one resource type. `delete_by_ms` is the earliest deletion deadline of its resources."""

    name: str
    type: str
    others: bool
    count: int = 0
    delete_by_ms: int | None = None


class Files:
    """The files of one export.

    Methods that write or delete are thread-safe and block on disk I/O. They raise Refused `gateway.too_costly` or a
    code from `runtime.disk_errors`.
    """

    def __init__(self, folder: Path, format: Format, bytes_max: int = EXPORT_BYTES_MAX) -> None:
        self.format = format
        self.shown: dict[str, File] = {}
        """The downloadable files, by name."""
        self._folder = folder
        self._bytes_max = bytes_max
        self._bytes = 0
        self._tables: dict[str, Table] = {}
        self._lock = threading.Lock()
        self._removed = False

    def path(self, name: str) -> Path:
        """Return the path of a downloadable file. Raises Refused `gateway.not_found`."""
        if name not in self.shown:
            raise Refused("gateway.not_found", "the export file does not exist or has expired")
        return self._folder / name

    def add(self, copies: Iterable[ExportableEntry], patient: bytes) -> None:
        """Append a chart's exportable entries."""
        with self._lock, self._disk_errors():
            if self._removed:
                return
            self._folder.mkdir(mode=FOLDER_MODE, parents=True, exist_ok=True)
            for copy in copies:
                self._add(copy, patient)

    def close(self) -> None:
        """Finish and close all files."""
        with self._lock, self._disk_errors():
            self._close()

    def hide_others(self) -> bool:
        """Stop serving other institutions' records, and return whether there were any.

        Call this only after `close`. `remove_hidden` then deletes the files.
        """
        hidden = [name for name, file in self.shown.items() if file.others]
        for name in hidden:
            del self.shown[name]
        return bool(hidden)

    def remove_hidden(self) -> None:
        """Delete the files that are no longer served."""
        with self._lock, self._disk_errors():
            for path in self._folder.glob("*"):
                if path.name not in self.shown:
                    path.unlink(missing_ok=True)

    def remove(self) -> None:
        """Delete all files. Later calls to `add` do nothing."""
        with self._lock, self._disk_errors():
            self._removed = True
            self.shown.clear()
            # Errors such as a full disk do not matter, because the files are deleted next.
            with contextlib.suppress(OSError):
                self._close()
            shutil.rmtree(self._folder, ignore_errors=True)

    def _add(self, copy: ExportableEntry, patient: bytes) -> None:
        others = copy.entry.decision is not None
        name = ".".join((copy.entry.type, *([OTHERS] if others else []), self.format.suffix))
        if name not in self._tables:
            self._tables[name] = self.format.open(self._folder / name)
            self.shown[name] = File(name, copy.entry.type, others)
        self._bytes += self._tables[name].add(copy, patient)
        file = self.shown.get(name)
        if file is not None:
            file.count += 1
            if copy.delete_by_ms is not None:
                file.delete_by_ms = min(copy.delete_by_ms, file.delete_by_ms or copy.delete_by_ms)
        if self._bytes > self._bytes_max:
            raise Refused("gateway.too_costly", f"over {self._bytes_max} bytes")

    def _close(self) -> None:
        tables, self._tables = list(self._tables.values()), {}
        for table in tables:
            table.close()

    @contextmanager
    def _disk_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            told = disk_errors.refusal_of(error, self._folder)
            raise told or Refused("cli.unwritable", f"{self._folder}: {error}") from None
