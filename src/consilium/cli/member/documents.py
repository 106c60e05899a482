"""Convert a hand-written TOML file to a Struct, with errors that name the line and the key."""

from __future__ import annotations

import difflib
import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.config import errors  # noqa: F401 (declares `config.unknown_key`)
from consilium.ledger.errors import Refused
from consilium.runtime.edited_files import TomlFile

FILE_BYTES_MAX: Final = 4 * 1024 * 1024


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The base class of a table in a member's or the founders' file."""


def convert[T](file: TomlFile, document: Mapping[str, Any], table_type: type[T], table_key: str = "") -> T:
    """Validate a document, or the table at `table_key`. Raises Refused `config.*`."""
    try:
        return msgspec.convert(document, table_type)
    except msgspec.ValidationError as error:
        message, _, location = str(error).partition(" - at `$")
    key = f"{table_key}{location.rstrip('`')}".strip(".")
    if unknown_match := re.fullmatch(r"Object contains unknown field `(.*)`", message, re.DOTALL):
        known_keys = getattr(table_type, "__struct_fields__", ()) if not location else ()
        close_keys = difflib.get_close_matches(unknown_match[1], known_keys, 1)
        advice = (
            f"did you mean {close_keys[0]}?" if close_keys else "`consilium member schema` lists the keys"
        )
        key = f"{key}.{unknown_match[1][:80]}".strip(".")
        raise Refused("config.unknown_key", f"{file.place(key)}: {key}: {advice}")
    raise invalid(file, key, message)


def invalid(file: TomlFile, key: str, problem: str) -> Refused:
    """Return the error for a key's value."""
    return Refused("config.invalid_value", ": ".join(filter(None, [file.place(key), key, problem])))


def path_in(file: TomlFile, name: str) -> Path:
    """Return the absolute path that a file names. Links stay, because Kubernetes replaces their targets."""
    if "\x00" in name:
        raise invalid(file, "", f"{name[:80]!r} is not a path")
    return Path(os.path.abspath(file.path.parent / name))
