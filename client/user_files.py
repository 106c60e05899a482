"""Files that commands read and write: bounded; whole or not at all; none in place of another that nobody meant to lose.

Whoever does what cannot be done twice (opens a summary, makes a key) asks first whether the result can be kept.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.ledger.errors import Refused
from consilium.runtime import files
from consilium.runtime.edited_files import json_fault, read_edited
from consilium.runtime.files import SECRET_MODE as SECRET_MODE, read_bounded as read_bounded

PRIVATE_FOLDER_MODE: Final = 0o700
DOCUMENT_BYTES_MAX: Final = 8_192

_GIVEN: Final = {
    "config.malformed": "cli.bad_value",
    "config.missing": "cli.unreadable",
    "config.unreadable": "cli.unreadable",
}
"""Codes that speak of a node's own files, and what they are called where a command was given the file."""

_T = TypeVar("_T")


def require_free(*paths: Path) -> None:
    """That new files can be written there, as far as that can be known. Raises Refused `cli.unwritable`."""
    for path in paths:
        if path.exists():
            raise Refused("cli.unwritable", f"{path} exists")
        if not os.access(path.absolute().parent, os.W_OK | os.X_OK):
            raise Refused("cli.unwritable", f"{path}: no folder that can be written to")


def named_file(text: str) -> Path | None:
    """The file that a text names, where a code or a name may stand instead of one."""
    path = Path(text)
    try:
        return path if path.is_file() else None
    except OSError:  # no file has so long a name
        return None


def free_path(text: str) -> Path:
    """A `parser` for a new file's path: nothing is done for what cannot be kept. Raises Refused `cli.unwritable`."""
    path = Path(text)
    require_free(path)
    return path


def write_new(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Write a new file. Raises Refused `cli.unwritable`."""
    require_free(path)
    write_over(path, raw, mode)


def write_json(path: Path, value: object) -> None:
    """Write a new document, for people to look into and hand on. Raises Refused `cli.unwritable`."""
    write_new(path, json.dumps(value, indent=2).encode() + b"\n")


def read_given(path: Path, bytes_max: int) -> bytes:
    """What a file has that the command was given. Raises Refused `cli.unreadable`, `cli.bad_value` (too long)."""
    try:
        return read_bounded(path, bytes_max)
    except Refused as refusal:
        code = _GIVEN.get(refusal.code)
        if code is None:
            raise
        raise Refused(code, refusal.detail) from None


def read_json(path: Path, kind: type[_T]) -> _T:
    """A document that somebody handed over. Raises Refused `cli.bad_value`, `codec.malformed` (a member comes twice),
    `config.*` (the file)."""
    from consilium.client.rpc.values import (
        decode_json,  # brings aiohttp, which few commands need for their files
    )

    raw = read_edited(path, DOCUMENT_BYTES_MAX)
    refuse_repeated(raw, str(path))
    try:
        return decode_json(raw, kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("cli.bad_value", f"{path}: {json_fault(raw, error)}") from None


def write_over(path: Path, raw: bytes, mode: int = 0o644) -> None:
    """Write a file, in place of what is there. Raises Refused `cli.unwritable`."""
    try:
        files.write_atomically(path, raw, mode)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None


def private_folder(path: Path) -> None:
    """Make a folder for its owner alone, unless it is there. Raises Refused `cli.unwritable`."""
    try:
        path.mkdir(mode=PRIVATE_FOLDER_MODE, parents=True, exist_ok=True)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
