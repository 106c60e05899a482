"""The files of one export: for each type one with the institution's own records, and one with others'.

They are apart because others' end sooner: with the first decision that opened any of them.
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

from consilium.gateway.bulk.export.copies import Copy
from consilium.gateway.bulk.export.tables import Format, Table
from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors

FOLDER_MODE: Final = 0o700
EXPORT_BYTES_MAX: Final = 8 * 1024 * 1024 * 1024
OTHERS: Final = "others"
"""In the names of files with others' records."""


@dataclass(slots=True)
class File:
    """A file of resources of one type. `delete_by_ms` is the earliest date by which a copy in it must be deleted."""

    name: str
    type: str
    others: bool
    count: int = 0
    delete_by_ms: int | None = None


class Files:
    """See the module. What writes and removes blocks for the disk, and may be called from several threads; it raises
    Refused `gateway.too_costly`, and the codes of `runtime.disk_errors`."""

    def __init__(self, folder: Path, format: Format, bytes_max: int = EXPORT_BYTES_MAX) -> None:
        self.format = format
        self.shown: dict[str, File] = {}
        """By name, as far as they may be read."""
        self._folder = folder
        self._bytes_max = bytes_max
        self._bytes = 0
        self._tables: dict[str, Table] = {}
        self._lock = threading.Lock()
        self._removed = False

    def path(self, name: str) -> Path:
        """Where a file is. Raises Refused `gateway.not_found`."""
        if name not in self.shown:
            raise Refused("gateway.not_found", "there is no such file, or it is gone")
        return self._folder / name

    def add(self, copies: Iterable[Copy], patient: bytes) -> None:
        """What may be copied of a chart."""
        with self._lock, self._telling():
            if self._removed:
                return
            self._folder.mkdir(mode=FOLDER_MODE, parents=True, exist_ok=True)
            for copy in copies:
                self._add(copy, patient)

    def close(self) -> None:
        """Nothing more comes: the files are whole."""
        with self._lock, self._telling():
            self._close()

    def hide_others(self) -> bool:
        """Others' records may be read no more. Returns whether there were any; `remove_hidden` takes them away. Only
        once the files are whole."""
        hidden = [name for name, file in self.shown.items() if file.others]
        for name in hidden:
            del self.shown[name]
        return bool(hidden)

    def remove_hidden(self) -> None:
        """Take away the files that may be read no more."""
        with self._lock, self._telling():
            for path in self._folder.glob("*"):
                if path.name not in self.shown:
                    path.unlink(missing_ok=True)

    def remove(self) -> None:
        """Take away all of it. What is still being added goes nowhere."""
        with self._lock, self._telling():
            self._removed = True
            self.shown.clear()
            with contextlib.suppress(OSError):  # a disk that is full, say: nobody needs them whole
                self._close()
            shutil.rmtree(self._folder, ignore_errors=True)

    def _add(self, copy: Copy, patient: bytes) -> None:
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
    def _telling(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            told = disk_errors.refusal_of(error, self._folder)
            raise told or Refused("cli.unwritable", f"{self._folder}: {error}") from None
