"""The institution's own list of what its people are called: `staff.txt` in the node's folder.

A line is a practitioner's id and, behind a space, their name, as in an address book. People edit it, or
`consilium staff name` does. Who is not in it has no name for anybody.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import structlog

from consilium.client.address_book import AddressBook
from consilium.ledger.errors import Refused
from consilium.runtime.display_names import cleaned

STAFF_FILE: Final = "staff.txt"

_log = structlog.get_logger("consilium.staff")


def book_of(folder: Path) -> AddressBook:
    """The list of the node in this folder, to be changed."""
    return AddressBook(folder / STAFF_FILE)


def note_login(folder: Path, who: bytes, name: str) -> None:
    """Add what the hospital's login calls somebody. One who has no name that can be shown stays an id."""
    if cleaned(name):
        try:
            book_of(folder).call(who, name)
        except Refused as refusal:
            _log.warning("staff.not_named", practitioner=who.hex(), reason=refusal.detail)


class StaffNames:
    """The list as it is now: the file is read again when it has changed."""

    def __init__(self, folder: Path) -> None:
        self._book = book_of(folder)
        self._stamp: tuple[int, int, int] | None = None
        self._names: dict[bytes, str] = {}

    def all(self) -> dict[bytes, str]:
        """Names by practitioner, as they can be shown. Where the file cannot be read nobody has a name,
        and the log says why."""
        try:
            found = self._book.path.stat()
        except OSError:
            return {}
        stamp = (found.st_mtime_ns, found.st_size, found.st_ino)
        if stamp != self._stamp:
            self._names = self._read()
            self._stamp = stamp
        return self._names

    def _read(self) -> dict[bytes, str]:
        try:
            known = self._book.known()
        except (OSError, Refused) as error:
            _log.warning("staff.unreadable", path=str(self._book.path), reason=str(error))
            return {}
        return {one.id: name for one in known if (name := cleaned(one.name))}
