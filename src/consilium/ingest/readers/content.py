"""Open input files for the readers, unpacking gzip and ZIP and converting UTF-16, with size limits.

Unpacked and converted data goes to anonymous temporary files, which the operating system removes even after a
crash.
"""

from __future__ import annotations

import codecs
import gzip
import io
import os
import re
import stat
import tempfile
import zipfile
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import IO, Final

from consilium.ledger.errors import Refused
from consilium.runtime.encodings import encoding_of

FILE_BYTES_MAX: Final = 4 * 1024**3
"""The maximum size of a file, before and after unpacking."""
WHOLE_BYTES_MAX: Final = 64 * 1024**2
"""The maximum size of a document that must be read into memory whole."""
ARCHIVE_FILES_MAX: Final = 10_000
SPOOL_BYTES: Final = 8 * 1024**2
"""Unpacked data beyond this size moves from memory to disk."""
BEGINNING_BYTES: Final = 4_096
CHUNK_BYTES: Final = 256 * 1024

_HIDDEN: Final = re.compile(r"(?:^|/)(?:\.|__MACOSX/)")
_GZIP: Final = b"\x1f\x8b"
_ZIP: Final = b"PK\x03\x04"


class Content:
    """An unpacked input file.

    `name` is used in messages, and `beginning` holds its first characters for format detection.
    """

    def __init__(self, name: str, file: IO[bytes], size: int) -> None:
        self.name = name
        self.size = size
        self._file = file
        head = self.head()
        self._bom_length, self.encoding = encoding_of(head)
        self.mark = head[: self._bom_length]
        decoder = codecs.getincrementaldecoder(self.encoding)("replace")
        self.beginning = decoder.decode(head[self._bom_length :]).lstrip(" \t\r\n")
        self._utf8: IO[bytes] | None = None

    def whole(self, bytes_max: int = WHOLE_BYTES_MAX) -> bytes:
        """Return all bytes unchanged. Raises Refused `bundle.oversized`, `bundle.empty`, `bundle.unreadable`."""
        if self.size > bytes_max:
            raise Refused(
                "bundle.oversized",
                f"{self.size} bytes in one document; the limit is {bytes_max}. NDJSON may be longer",
            )
        raw = _read_at(self._file, 0, self.size + 1)
        if not raw:
            raise Refused("bundle.empty", "the file has 0 bytes")
        return raw

    def text(self) -> IO[bytes]:
        """Return a UTF-8 stream positioned after any byte order mark. Raises Refused `bundle.not_utf8`."""
        if self.encoding == "utf-8":
            self._file.seek(self._bom_length)
            return self._file
        if self._utf8 is None:
            self._utf8 = self._recode_to_utf8()
        self._utf8.seek(0)
        return self._utf8

    def whole_text(self, bytes_max: int = WHOLE_BYTES_MAX) -> bytes:
        """Return the whole text as UTF-8. A UTF-8 file keeps its byte order mark.

        Raises the same errors as `whole` and `text`.
        """
        if self.encoding == "utf-8":
            return self.whole(bytes_max)
        if self.size > 2 * bytes_max:
            raise Refused("bundle.oversized", f"{self.size} bytes in one document; the limit is {bytes_max}")
        raw = self.text().read(bytes_max + 1)
        if len(raw) > bytes_max:
            raise Refused("bundle.oversized", f"the document has more than {bytes_max} bytes")
        return raw

    def close(self) -> None:
        """Close the file and any temporary copy."""
        self._file.close()
        if self._utf8 is not None:
            self._utf8.close()

    def head(self) -> bytes:
        """Return the first bytes of the file."""
        return _read_at(self._file, 0, BEGINNING_BYTES)

    def _recode_to_utf8(self) -> IO[bytes]:
        decoder = codecs.getincrementaldecoder(self.encoding)()
        utf8_file = _spool()
        self._file.seek(self._bom_length)
        try:
            while chunk := self._file.read(CHUNK_BYTES):
                utf8_file.write(decoder.decode(chunk).encode())
            utf8_file.write(decoder.decode(b"", final=True).encode())
        except UnicodeError:
            utf8_file.close()
            raise Refused(
                "bundle.not_utf8", f"the file starts as {self.encoding}, but is not valid in that encoding"
            ) from None
        return utf8_file


def contents_of(path: Path) -> Iterator[Content]:
    """Yield a file's content, or each member of an archive. Each is closed when the next is requested.

    Raises:
        Refused: `bundle.unreadable`, `bundle.empty` or `bundle.oversized`.
    """
    with ExitStack() as stack:
        file, size = _open_file(path, stack)
        magic_bytes = _read_at(file, 0, len(_ZIP))
        if magic_bytes == _ZIP:
            yield from _unzip(path, file)
            return
        if magic_bytes.startswith(_GZIP):
            file, size = _gunzip(file, stack)
        content = Content(str(path), file, size)
        stack.callback(content.close)
        yield content


def _open_file(path: Path, stack: ExitStack) -> tuple[IO[bytes], int]:
    try:
        status = os.stat(path)
        if not stat.S_ISREG(status.st_mode):
            raise Refused("bundle.unreadable", f"{path} is not a regular file")
        if status.st_size > FILE_BYTES_MAX:
            raise Refused(
                "bundle.oversized",
                f"{status.st_size} bytes; the limit is {FILE_BYTES_MAX}: export it in several files",
            )
        if not status.st_size:
            raise Refused("bundle.empty", "the file has 0 bytes")
        return stack.enter_context(path.open("rb")), status.st_size
    except OSError as error:
        raise Refused("bundle.unreadable", f"{path}: {error.strerror}") from None
    except ValueError:
        raise Refused("bundle.unreadable", "the path holds a NUL character") from None


def _read_at(file: IO[bytes], position: int, count: int) -> bytes:
    try:
        file.seek(position)
        return file.read(count)
    except OSError as error:
        raise Refused("bundle.unreadable", str(error.strerror)) from None


def _gunzip(compressed_file: IO[bytes], stack: ExitStack) -> tuple[IO[bytes], int]:
    compressed_file.seek(0)
    unpacked_file = stack.enter_context(_spool())
    with gzip.GzipFile(fileobj=compressed_file) as reader:
        return unpacked_file, _copy_bounded(reader, unpacked_file, "gzip")


def _unzip(path: Path, compressed_file: IO[bytes]) -> Iterator[Content]:
    try:
        archive = zipfile.ZipFile(compressed_file)
        members = [
            member
            for member in archive.infolist()
            if not (member.is_dir() or _HIDDEN.search(member.filename))
        ]
    except (zipfile.BadZipFile, OSError, ValueError, NotImplementedError) as error:
        raise Refused("bundle.unreadable", f"the ZIP archive is damaged: {error}") from None
    if len(members) > ARCHIVE_FILES_MAX or sum(member.file_size for member in members) > FILE_BYTES_MAX:
        message = f"the archive has more than {ARCHIVE_FILES_MAX} files, or unpacks to more than {FILE_BYTES_MAX} bytes"
        raise Refused("bundle.oversized", message)
    for member in members:
        with ExitStack() as stack:
            unpacked_file = stack.enter_context(_spool())
            try:
                reader = stack.enter_context(archive.open(member))
            except (zipfile.BadZipFile, NotImplementedError, RuntimeError, OSError) as error:
                raise Refused("bundle.unreadable", f"{member.filename} in the archive: {error}") from None
            size = _copy_bounded(reader, unpacked_file, "ZIP")
            if size:
                yield Content(f"{path}/{member.filename}", unpacked_file, size)


def _copy_bounded(reader: IO[bytes] | gzip.GzipFile, unpacked_file: IO[bytes], archive_format: str) -> int:
    size = 0
    try:
        while chunk := reader.read(CHUNK_BYTES):
            size += len(chunk)
            if size > FILE_BYTES_MAX:
                raise Refused("bundle.oversized", f"the archive unpacks to more than {FILE_BYTES_MAX} bytes")
            unpacked_file.write(chunk)
    except _damage_errors() as error:
        raise Refused("bundle.unreadable", f"the {archive_format} archive is damaged: {error}") from None
    except OSError as error:
        raise Refused("bundle.unreadable", f"while unpacking: {error.strerror or error}") from None
    return size


def _damage_errors() -> tuple[type[Exception], ...]:
    """Return the errors for damaged data, including those of the methods that a build of Python may lack."""
    errors: list[type[Exception]] = [EOFError, zlib.error, zipfile.BadZipFile, gzip.BadGzipFile]
    for module, name in (("lzma", "LZMAError"), ("compression.zstd", "ZstdError")):
        with suppress(ImportError):
            errors.append(getattr(import_module(module), name))
    return tuple(errors)


def _spool() -> IO[bytes]:
    return tempfile.SpooledTemporaryFile(max_size=SPOOL_BYTES)


def in_memory(raw: bytes, name: str = "the document") -> Content:
    """Wrap unpacked bytes as a `Content`."""
    return Content(name, io.BytesIO(raw), len(raw))
