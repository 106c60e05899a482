"""Read and write users' files for commands, with size limits, atomic writes and no accidental overwrites.

A command with an irreversible effect, such as opening a summary or creating a key, first checks that it can save
the result.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final

import msgspec

from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.edited_files import json_fault, read_edited
from consilium.runtime.files import SECRET_MODE as SECRET_MODE, read_bounded as read_bounded

PRIVATE_FOLDER_MODE: Final = 0o700
DOCUMENT_BYTES_MAX: Final = 8_192

_CLI_CODE_BY_CONFIG_CODE: Final = {
    "config.malformed": "cli.bad_value",
    "config.missing": "cli.unreadable",
    "config.unreadable": "cli.unreadable",
}
"""Maps the error codes for a node's own files to the codes for files given to a command."""

PART_SUFFIX: Final = ".part"


def require_free(*paths: Path) -> None:
    """Check that these paths do not exist and their folders are writable. Raises Refused `cli.unwritable`."""
    for path in paths:
        if files.exists(path):
            raise Refused("cli.unwritable", f"{path} exists")
        if not os.access(path.absolute().parent, os.W_OK | os.X_OK):
            raise Refused("cli.unwritable", f"{path}: the folder does not exist or is not writable")


def named_file(text: str) -> Path | None:
    """Return an argument as a path if it names an existing file, otherwise None.

    The argument may be a code or a name.
    """
    path = Path(text)
    try:
        return path if files.is_file(path) else None
    except OSError:  # the text is too long to be a file name
        return None


def free_path(text: str) -> Path:
    """Parse an output path option, and fail early if a new file cannot be written there.

    Raises Refused `cli.unwritable`.
    """
    path = Path(text)
    require_free(path)
    return path


def write_new(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Write a new file. Raises Refused `cli.unwritable`."""
    require_free(path)
    write_over(path, raw, mode)


@contextmanager
def whole_file(path: Path) -> Iterator[BinaryIO]:
    """Write a new file under a temporary name, and rename it once it is complete and synced."""
    if files.exists(path):
        raise Refused("cli.unwritable", f"{path} exists")
    partial_path = path.with_name(path.name + PART_SUFFIX)
    try:
        with partial_path.open("wb") as file:
            os.chmod(partial_path, SECRET_MODE)
            yield file
            file.flush()
            os.fsync(file.fileno())
        partial_path.rename(path)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error}") from None
    finally:
        partial_path.unlink(missing_ok=True)


def write_json(path: Path, value: object) -> None:
    """Write a value to a new, human-readable JSON file. Raises Refused `cli.unwritable`."""
    write_new(path, json.dumps(value, indent=2).encode() + b"\n")


def read_given(path: Path, bytes_max: int) -> bytes:
    """Read a file that was given to a command.

    Raises Refused `cli.unreadable`, or `cli.bad_value` if it is too large.
    """
    try:
        return read_bounded(path, bytes_max)
    except Refused as refusal:
        code = _CLI_CODE_BY_CONFIG_CODE.get(refusal.code)
        if code is None:
            raise
        raise Refused(code, refusal.detail) from None


def read_json[T](path: Path, kind: type[T]) -> T:
    """Read and decode a small JSON file.

    Raises Refused `cli.bad_value`, `codec.malformed` (duplicate key) or `config.*` (unreadable).
    """
    from consilium.client.rpc.values import (
        decode_json,  # imports aiohttp, which most commands do not need
    )

    raw = read_edited(path, DOCUMENT_BYTES_MAX)
    refuse_repeated(raw, str(path))
    try:
        return decode_json(raw, kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {json_fault(raw, error)}") from None


def write_over(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Write a file atomically, replacing any existing one. Raises Refused `cli.unwritable`."""
    try:
        files.write_atomically(path, raw, mode)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None


def private_folder(path: Path) -> None:
    """Create an owner-only folder if it does not exist. Raises Refused `cli.unwritable`."""
    try:
        path.mkdir(mode=PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
