"""The local address book: the names that the user gave to ids, and the ids that commands have displayed.

The book is a text file that only its owner can read. Each line has a hexadecimal id, a space and a name. A line
without a name records an id that was displayed abbreviated, so that its prefix can be resolved later; the oldest
such lines are dropped beyond SHOWN_MAX. All other lines are preserved.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final

from consilium.client.user_files import SECRET_MODE, private_folder, write_over
from consilium.ledger.errors import Refused
from consilium.runtime.display_names import KnownName, sanitise_name
from consilium.runtime.edited_files import read_edited
from consilium.runtime.files import exclusive_folder_lock, exists

BOOK_VARIABLE: Final = "CONSILIUM_NAMES"
BOOK_BYTES_MAX: Final = 1024 * 1024
SHOWN_MAX: Final = 2_000
YOU: Final = "you"

_LINE: Final = re.compile(r"([0-9a-f]{32}|[0-9a-f]{64})(?:[ \t]+(\S.*))?")


def book_path(environment: Mapping[str, str] = os.environ) -> Path:
    """Return the address book's path: CONSILIUM_NAMES if set, otherwise `consilium/names` in the XDG state folder."""
    if configured_path := environment.get(BOOK_VARIABLE):
        return Path(configured_path)
    folder = environment.get("XDG_STATE_HOME") or Path(environment.get("HOME") or "/", ".local", "state")
    return Path(folder) / "consilium" / "names"


class AddressBook:
    """A text file that maps ids to the names that the user gave them."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def entries(self) -> list[KnownName]:
        """Return all entries, named ones first. Raises Refused `config.*` if the file is unreadable."""
        known_names = [entry for line in self._lines() if (entry := _parse_line(line)) is not None]
        return sorted(known_names, key=lambda entry: not entry.name)

    def is_writable(self) -> bool:
        """Return whether the address book file is writable."""
        folder = next((parent for parent in self.path.absolute().parents if exists(parent)), Path("/"))
        return os.access(self.path if exists(self.path) else folder, os.W_OK)

    def set_name(self, identifier: bytes, name: str) -> None:
        """Set or replace the name of an id. Raises Refused `cli.bad_value` or `cli.unwritable`."""
        self.set_names({identifier: name})

    def set_names(self, names: Mapping[bytes, str]) -> None:
        """Set or replace several names in one write. Raises as `set_name`."""
        for name in names.values():
            if not sanitise_name(name):
                raise Refused("cli.bad_value", f"{name[:100]!r} cannot be a name")
        new_lines = [f"{identifier.hex()} {sanitise_name(name)}" for identifier, name in names.items()]
        self._change(lambda lines: [*_without(lines, names), *new_lines])

    def forget(self, identifier: bytes) -> None:
        """Remove an id and its name. Raises Refused `cli.unwritable`."""
        self._change(lambda lines: _without(lines, [identifier]))

    def remember(self, identifiers: Iterable[bytes]) -> None:
        """Record ids that were displayed abbreviated, so that their prefixes resolve later.

        Raises Refused `cli.unwritable`.
        """

        def add_ids(lines: Sequence[str]) -> list[str]:
            existing_ids = {entry.id for line in lines if (entry := _parse_line(line)) is not None}
            new_lines = [
                identifier.hex()
                for identifier in dict.fromkeys(identifiers)
                if identifier not in existing_ids
            ]
            unnamed_lines = [
                line for line in lines if (entry := _parse_line(line)) is not None and not entry.name
            ]
            dropped_lines = set(unnamed_lines[: max(0, len(unnamed_lines) + len(new_lines) - SHOWN_MAX)])
            return [*(line for line in lines if line not in dropped_lines), *new_lines[-SHOWN_MAX:]]

        self._change(add_ids)

    def _lines(self) -> list[str]:
        if not exists(self.path):
            return []
        return read_edited(self.path, BOOK_BYTES_MAX).decode("utf-8", "replace").splitlines()

    def _change(self, change: Callable[[Sequence[str]], list[str]]) -> None:
        private_folder(self.path.parent)
        with exclusive_folder_lock(self.path.parent):
            old_lines = self._lines()
            new_lines = change(old_lines)
            if new_lines != old_lines:
                write_over(self.path, "".join(f"{line}\n" for line in new_lines).encode(), SECRET_MODE)


def _parse_line(line: str) -> KnownName | None:
    match = _LINE.fullmatch(line.strip())
    if match is None:
        return None
    return KnownName(bytes.fromhex(match[1]), match[2] or "", YOU, is_own=bool(match[2]))


def _without(lines: Sequence[str], identifiers: Collection[bytes]) -> list[str]:
    return [line for line in lines if (entry := _parse_line(line)) is None or entry.id not in identifiers]
