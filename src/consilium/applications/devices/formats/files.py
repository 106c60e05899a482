"""Open a file of readings: a document, an Apple Health export, or an archive from Apple or Withings."""

from __future__ import annotations

import zipfile
import zlib
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path, PurePosixPath
from typing import IO, Final, NamedTuple

from consilium.appkit import is_file
from consilium.applications.devices.errors import BAD_DOCUMENT
from consilium.applications.devices.formats import withings
from consilium.applications.devices.formats.table_rows import TABLE_BYTES_MAX
from consilium.client import read_given
from consilium.formats import recognition, strict
from consilium.ledger.api import Refused

FILE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit for a file that is read whole."""
HEAD_BYTES: Final = 8_192
ARCHIVE_DEPTH_MAX: Final = 2


class Part(NamedTuple):
    """A document that is read whole. `name` is its own file name, also inside an archive."""

    name: str
    raw: bytes


@contextmanager
def open_readings(path: Path) -> Iterator[IO[bytes] | list[Part]]:
    """Yield an open Apple Health export, or else the documents in the file. This function does blocking I/O.

    Raises:
        Refused: `cli.unreadable`, `cli.bad_value` or `devices.bad_document`. The last is also raised if an
            archive turns out to be damaged while the caller reads it.
    """
    file_format = format_of(path)
    with ExitStack() as stack:
        try:
            if file_format == "apple-health":
                yield stack.enter_context(path.open("rb"))
            elif file_format == "zip":
                archive = stack.enter_context(zipfile.ZipFile(path))
                export = apple_export_in(archive)
                yield _withings_parts(archive) if export is None else _open_export(archive, export, stack)
            else:
                yield [Part(path.name, read_given(path, FILE_BYTES_MAX))]
        except (zipfile.BadZipFile, zlib.error, EOFError) as error:
            raise BAD_DOCUMENT(f"the archive is damaged ({error}): export it again") from None


def format_of(path: Path) -> str:
    """Return the key of a regular file's recognised format, or an empty string. A pipe is not consumed."""
    try:
        if not is_file(path):
            return ""
        with path.open("rb") as file:
            file_format = recognition.recognise(file.read(HEAD_BYTES))
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
    return "" if file_format is None else file_format.key


def apple_export_in(archive: zipfile.ZipFile) -> zipfile.ZipInfo | None:
    """Return the archive's `export.xml`. It is found by its content, because iOS translates its name."""
    for member in archive.infolist():
        name = PurePosixPath(member.filename)
        if name.suffix.lower() == ".xml" and len(name.parts) <= ARCHIVE_DEPTH_MAX:
            with _open_member(archive, member) as file:
                file_format = recognition.recognise(file.read(HEAD_BYTES))
            if file_format is not None and file_format.key == "apple-health":
                return member
    return None


def _open_export(archive: zipfile.ZipFile, export: zipfile.ZipInfo, stack: ExitStack) -> IO[bytes]:
    for member in archive.infolist():
        if member is not export and not member.is_dir():
            strict.skipped("/".join(PurePosixPath(member.filename).parts[:ARCHIVE_DEPTH_MAX]))
    return stack.enter_context(_open_member(archive, export))


def _withings_parts(archive: zipfile.ZipFile) -> list[Part]:
    members = [
        (PurePosixPath(zip_entry.filename).name, zip_entry)
        for zip_entry in archive.infolist()
        if not zip_entry.is_dir()
    ]
    supported_members = [
        (name, zip_entry) for name, zip_entry in members if name.casefold() in withings.FILES
    ]
    if not supported_members:
        raise BAD_DOCUMENT("the archive is not an export from Apple Health or Withings: unpack it first")
    if len({name for name, _ in supported_members}) < len(supported_members):
        raise BAD_DOCUMENT("the archive has the exports of several people: unpack it first")
    parts = []
    for name, member in supported_members:
        if member.file_size > TABLE_BYTES_MAX:
            raise BAD_DOCUMENT(f"{name} has {member.file_size} bytes; the limit is {TABLE_BYTES_MAX}")
        with _open_member(archive, member) as file:
            raw = file.read(TABLE_BYTES_MAX)
        if b"\n" in raw.strip():  # Withings exports a header even if there is no data.
            parts.append(Part(name, raw))
    for name, _ in members:
        if name.casefold() not in withings.FILES:
            strict.skipped(name)
    return parts


def _open_member(archive: zipfile.ZipFile, member: zipfile.ZipInfo) -> IO[bytes]:
    """Open a member. Other compression methods are refused because they decompress without a memory limit."""
    if member.flag_bits & 1 or member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):
        raise BAD_DOCUMENT("the archive is encrypted or uses an unsupported compression: unpack it first")
    return archive.open(member)
