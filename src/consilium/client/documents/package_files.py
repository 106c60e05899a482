"""Read the files of a package from a folder or a ZIP archive, without extracting them. Every method blocks."""

from __future__ import annotations

import zipfile
import zlib
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Final

from consilium.ledger.errors import Refused
from consilium.runtime.files import is_dir, is_file

READ_BYTES: Final = 1024 * 1024
COMPRESSION_RATIO_MAX: Final = 100
ANY_RATIO_BYTES_MAX: Final = 64 * 1024 * 1024
"""An archive may expand to this size at any compression ratio."""

_DESKTOP_FILES: Final = frozenset({".DS_Store", "Thumbs.db", "desktop.ini"})
_ARCHIVE_ERRORS: Final = (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError)


class PackageFiles(ABC):
    """The files of a package, by their relative POSIX names. Pass only names that `names` returned."""

    @abstractmethod
    def names(self) -> list[str]:
        """Return the sorted names, without the metadata files that macOS and Windows add to a folder."""

    @abstractmethod
    def size(self, name: str) -> int:
        """Return a file's size in bytes."""

    @abstractmethod
    def _open(self, name: str) -> IO[bytes]: ...

    def pieces(self, name: str) -> Iterator[bytes]:
        """Yield a file's content. Raises Refused `cli.unreadable`, or `export.invalid` for a damaged archive."""
        try:
            with self._open(name) as file:
                while piece := file.read(READ_BYTES):
                    yield piece
        except OSError as error:
            raise Refused("cli.unreadable", f"{name!r}: {error.strerror}") from None
        except _ARCHIVE_ERRORS as error:
            raise Refused("export.invalid", f"{name!r} cannot be extracted: {error}") from None

    def read(self, name: str, bytes_max: int) -> bytes:
        """Return a file's content. Raises Refused like `pieces`, and `export.invalid` if the file is too large."""
        if self.size(name) > bytes_max:
            raise Refused("export.invalid", f"{name} has more than {bytes_max} bytes")
        return b"".join(self.pieces(name))


class Folder(PackageFiles):
    """A package in a folder. `names` raises Refused `export.invalid` for a link or a special file."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def names(self) -> list[str]:
        file_names = []
        for path in self._path.rglob("*"):
            name = path.relative_to(self._path).as_posix()
            if path.is_symlink() or not (is_dir(path) or is_file(path)):
                raise Refused("export.invalid", f"{name!r} is a link or a special file")
            if is_file(path) and not _is_desktop_metadata(name):
                file_names.append(name)
        return sorted(file_names)

    def size(self, name: str) -> int:
        return (self._path / name).stat().st_size

    def _open(self, name: str) -> IO[bytes]:
        return (self._path / name).open("rb")


class _Archive(PackageFiles):
    """A package at the top of a ZIP archive, or in its only folder."""

    def __init__(self, archive: zipfile.ZipFile, archive_bytes: int) -> None:
        members = [member for member in archive.infolist() if not _is_folder_or_metadata(member)]
        if sum(member.file_size for member in members) > max(
            ANY_RATIO_BYTES_MAX, COMPRESSION_RATIO_MAX * archive_bytes
        ):
            raise Refused("export.invalid", "the archive expands too much: extract it, and give its folder")
        if any(member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED) for member in members):
            raise Refused("export.invalid", "the compression is unsupported: extract the archive first")
        top_folder = members[0].filename.partition("/")[0] + "/" if members else ""
        root = top_folder if all(member.filename.startswith(top_folder) for member in members) else ""
        self._archive = archive
        self._members = {member.filename.removeprefix(root): member for member in members}
        if len(self._members) != len(members):
            raise Refused("export.invalid", "two files in the archive have the same name")

    def names(self) -> list[str]:
        return sorted(self._members)

    def size(self, name: str) -> int:
        return self._members[name].file_size

    def _open(self, name: str) -> IO[bytes]:
        return self._archive.open(self._members[name])


@contextmanager
def open_package(path: Path) -> Iterator[PackageFiles]:
    """Open a folder or a ZIP archive. Raises Refused `cli.unreadable` or `export.invalid`."""
    if is_dir(path):
        yield Folder(path)
        return
    if not is_file(path):
        raise Refused("cli.unreadable", f"{path} is not a folder or a regular file")
    try:
        archive = zipfile.ZipFile(path)
    except OSError as error:
        raise Refused("cli.unreadable", f"{path}: {error.strerror}") from None
    except _ARCHIVE_ERRORS:
        raise Refused("export.invalid", f"{path} is not a folder or a complete ZIP archive") from None
    with archive:
        yield _Archive(archive, path.stat().st_size)


def _is_folder_or_metadata(member: zipfile.ZipInfo) -> bool:
    return member.filename.endswith("/") or _is_desktop_metadata(member.filename)


def _is_desktop_metadata(name: str) -> bool:
    base_name = name.rpartition("/")[2]
    return base_name in _DESKTOP_FILES or base_name.startswith("._")
