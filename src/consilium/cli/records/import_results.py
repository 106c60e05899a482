"""Keep an import's results in a temporary file, so that its memory does not grow with the number of records."""

from __future__ import annotations

import pickle
import tempfile
import weakref
from collections.abc import Iterator
from typing import IO, Final

from consilium.ingest.intake import FileImportResult

IN_MEMORY_BYTES_MAX: Final = 1024**2


class ImportResults:
    """The results of the imported files. Iteration yields them in the order of the input.

    The temporary file stays open as long as this object exists, because a failed command prints the results after its
    own clean-up.
    """

    def __init__(self) -> None:
        self._file: IO[bytes] = tempfile.SpooledTemporaryFile(IN_MEMORY_BYTES_MAX)  # noqa: SIM115 - finalized
        weakref.finalize(self, self._file.close)
        self._offsets: dict[int, int] = {}
        self._end = 0

    def add(self, position: int, result: FileImportResult) -> None:
        """Store the result of the file at this position in the input."""
        self._file.seek(self._end)
        pickle.dump(result, self._file)
        self._offsets[position], self._end = self._end, self._file.tell()

    def __len__(self) -> int:
        return len(self._offsets)

    def __iter__(self) -> Iterator[FileImportResult]:
        for position in sorted(self._offsets):
            self._file.seek(self._offsets[position])
            yield pickle.load(self._file)
