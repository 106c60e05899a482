"""Decode text and JSON files, whichever editor or spreadsheet saved them."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

from consilium.formats.json_duplicate_keys import refuse_repeated
from consilium.runtime.encodings import as_utf8


def decode(raw: bytes) -> str:
    """Decode UTF-8, UTF-16 or UTF-32, with or without a byte order mark, and fall back to Windows-1252.

    Raises:
        ValueError: The file is binary.
    """
    utf8 = as_utf8(raw)
    try:
        text = utf8.decode()
    except UnicodeDecodeError:
        text = utf8.decode("cp1252", "replace")
    if "\0" in text:
        raise ValueError("it contains zero bytes, so it is not a text file")
    return text


def decode_lines(raw: bytes) -> str:
    """Decode a file as `decode` does, and turn every line ending into a line feed."""
    return decode(raw).replace("\r\n", "\n").replace("\r", "\n")


def read_json(raw: bytes, description: str, parse_float: Callable[[str], object] = float) -> Any:
    """Parse a JSON file in any encoding that `decode` reads.

    Raises:
        ValueError: The file is not JSON.
        Refused: `codec.malformed`, if an object repeats a key.
    """
    try:
        text = decode(raw)
        refuse_repeated(text.encode(), description)
        value = json.loads(text, parse_float=parse_float)
        json.dumps(value, ensure_ascii=False, default=str).encode()  # Encoding rejects unpaired surrogates.
    except (ValueError, RecursionError) as error:
        raise ValueError(f"invalid JSON: {error}") from None
    return value


def json_keys(path: Path, bytes_max: int) -> set[str]:
    """Return the keys of the JSON object in a small file, in lower case. Any other file has none."""
    with path.open("rb") as file:
        raw = file.read(bytes_max + 1)
    try:
        value = json.loads(decode(raw)) if len(raw) <= bytes_max else None
    except ValueError, RecursionError:
        return set()
    return {key.strip().casefold() for key in value} if isinstance(value, dict) else set()
