"""Read hand-edited files in any common encoding, and report errors with line numbers.

Windows editors and shells may write a byte order mark or UTF-16. Files are converted to plain UTF-8 (`encodings`),
so that parsers need not handle that.

Source: TOML 1.0, toml.io.
"""

from __future__ import annotations

import re
import tomllib
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8
from consilium.runtime.files import read_bounded

TOML_DEPTH_MAX: Final = 64

_HEADER: Final = re.compile(r"\s*(\[\[?)([^\[\]]+)\]")
_KEY: Final = re.compile(r"""\s*([\w."' -]+?)\s*=""")
_COMMENT_LINE: Final = re.compile(r"^#[^\x00-\x08\n-\x1f\x7f]*\n", re.MULTILINE)


def read_edited(path: Path, bytes_max: int) -> bytes:
    """Read a text file and convert it to UTF-8. Raises the same errors as `read_bounded`."""
    return as_utf8(read_bounded(path, bytes_max))


@dataclass(frozen=True, slots=True)
class TomlFile:
    """A parsed TOML file with its path and text, for locating errors."""

    path: Path
    text: str
    document: dict[str, Any]

    def place(self, key: str) -> str:
        """Return the file and line of a key such as `rpc.port` or `p2p.peers[0].key`, for an error message.

        For a missing key, it is the line of the enclosing table, or only the file if there is none.
        """
        line_number = _line_of(self.text, key)
        return str(self.path) if line_number is None else f"{self.path}: line {line_number}"


def read_toml(path: Path, bytes_max: int) -> TomlFile:
    """Read and parse a TOML file. Raises `Refused` (`config.*`) with the file and line of an error."""
    raw = read_edited(path, bytes_max)
    try:
        text = raw.decode("utf-8")
        return TomlFile(path, text, parse_toml(text))
    except UnicodeDecodeError as error:
        line_number = raw.count(b"\n", 0, error.start) + 1
        reason = f"the byte at offset {error.start} is not UTF-8. Save the file as UTF-8"
        raise Refused("config.malformed", f"{path}: line {line_number}: {reason}") from None
    except ValueError as error:
        raise Refused("config.malformed", f"{path}: {error}") from None


def parse_toml(text: str) -> dict[str, Any]:
    """Parse TOML that a reader can walk by recursion. Raises `ValueError` if it is malformed or too deep."""
    with suppress(RecursionError):
        document = tomllib.loads(_without_comment_lines(text))
        containers: list[Any] = [document]
        for _ in range(TOML_DEPTH_MAX):
            containers = [
                child
                for container in containers
                for child in (container.values() if isinstance(container, dict) else container)
                if isinstance(child, dict | list)
            ]
            if not containers:
                return document
    raise ValueError(f"tables and lists are nested more than {TOML_DEPTH_MAX} levels deep")


def _without_comment_lines(text: str) -> str:
    """Blank the lines that are valid comments. A configuration has hundreds, and the parser skips them slowly."""
    has_multiline_strings = '"""' in text or "'''" in text
    return text if has_multiline_strings else _COMMENT_LINE.sub("\n", text)


def _line_of(text: str, key: str) -> int | None:
    """Return the number of the line that matches the longest prefix of a key's path."""
    table, best_length, best_line = "", 0, None
    table_counts: Counter[str] = Counter()
    for line_number, line in enumerate(text.split("\n"), 1):
        if header := _HEADER.match(line):
            table = _strip_quotes(header[2])
            if header[1] == "[[":
                table_counts[table] += 1
                table = f"{table}[{table_counts[table] - 1}]"
            key_path = table
        elif key_match := _KEY.match(line):
            key_path = f"{table}.{_strip_quotes(key_match[1])}".removeprefix(".")
        else:
            continue
        if len(key_path) > best_length and re.match(rf"{re.escape(key_path)}(?:[.\[]|$)", key):
            best_length, best_line = len(key_path), line_number
    return best_line


def _strip_quotes(name: str) -> str:
    return re.sub(r"""[\s"']""", "", name)


def json_fault(raw: bytes, error: Exception) -> str:
    """Format a JSON decoding error with its line number and field path."""
    error_message, _, field_path = str(error).partition(" - at `$")
    if offset_match := re.search(r"\(byte (\d+)\)$", error_message):
        line_number = raw.count(b"\n", 0, int(offset_match[1])) + 1
        return f"line {line_number}: {error_message}"
    field_name = field_path.strip("`.")
    field_names = re.findall(r"\w+", re.sub(r"\[[^\]]*\]", "", field_name))
    key_matches = [*re.finditer(rb'"%s"\s*:' % field_names[-1].encode(), raw)] if field_names else []
    line_prefix = (
        f"line {raw.count(bytes([10]), 0, key_matches[0].start()) + 1}: " if len(key_matches) == 1 else ""
    )
    return f"{line_prefix}{field_name}: {error_message}" if field_name else error_message
