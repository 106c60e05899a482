"""Read hand-edited files in any common encoding, and report errors with line numbers.

Windows editors and shells may write a byte order mark or UTF-16. Files are converted to plain UTF-8 (`encodings`),
so that parsers need not handle that.

Source: TOML 1.0, toml.io.
"""

from __future__ import annotations

import re
import tomllib
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from consilium.ledger.errors import Refused
from consilium.runtime.encodings import as_utf8
from consilium.runtime.files import read_bounded

_HEADER: Final = re.compile(r"\s*(\[\[?)([^\[\]]+)\]")
_KEY: Final = re.compile(r"""\s*([\w."' -]+?)\s*=""")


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
        line = _line_of(self.text, key)
        return str(self.path) if line is None else f"{self.path}: line {line}"


def read_toml(path: Path, bytes_max: int) -> TomlFile:
    """Read and parse a TOML file. Raises `Refused` (`config.*`) with the file and line of an error."""
    raw = read_edited(path, bytes_max)
    try:
        text = raw.decode("utf-8")
        return TomlFile(path, text, tomllib.loads(text))
    except UnicodeDecodeError as error:
        line = raw.count(b"\n", 0, error.start) + 1
        told = f"the byte at offset {error.start} is not UTF-8. Save the file as UTF-8"
        raise Refused("config.malformed", f"{path}: line {line}: {told}") from None
    except (tomllib.TOMLDecodeError, RecursionError) as error:
        raise Refused("config.malformed", f"{path}: {error}") from None


def _line_of(text: str, key: str) -> int | None:
    """Return the number of the line that matches the longest prefix of a key's path."""
    table, length, found = "", 0, None
    tables: Counter[str] = Counter()
    for number, line in enumerate(text.split("\n"), 1):
        if header := _HEADER.match(line):
            table = _plain(header[2])
            if header[1] == "[[":
                tables[table] += 1
                table = f"{table}[{tables[table] - 1}]"
            here = table
        elif named := _KEY.match(line):
            here = f"{table}.{_plain(named[1])}".removeprefix(".")
        else:
            continue
        if len(here) > length and re.match(rf"{re.escape(here)}(?:[.\[]|$)", key):
            length, found = len(here), number
    return found


def _plain(name: str) -> str:
    return re.sub(r"""[\s"']""", "", name)


def json_fault(raw: bytes, error: Exception) -> str:
    """Format a JSON decoding error with its line number and field path."""
    sentence, _, place = str(error).partition(" - at `$")
    if offset := re.search(r"\(byte (\d+)\)$", sentence):
        line = raw.count(b"\n", 0, int(offset[1])) + 1
        return f"line {line}: {sentence}"
    member = place.strip("`.")
    names = re.findall(r"\w+", re.sub(r"\[[^\]]*\]", "", member))
    found = [*re.finditer(rb'"%s"\s*:' % names[-1].encode(), raw)] if names else []
    line_told = f"line {raw.count(bytes([10]), 0, found[0].start()) + 1}: " if len(found) == 1 else ""
    return f"{line_told}{member}: {sentence}" if member else sentence
