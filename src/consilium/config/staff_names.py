"""The institution's list of staff names: `staff.txt` in the node's folder.

Each line has a practitioner's id, a space and a name, as in an address book. Edit it by hand or with `consilium
staff name`. A practitioner who is not listed is shown by id.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from consilium.client.address_book import AddressBook
from consilium.ledger.errors import Refused
from consilium.runtime.display_names import sanitise_name

STAFF_FILE: Final = "staff.txt"

_log = structlog.get_logger("consilium.staff")


def staff_address_book(folder: Path) -> AddressBook:
    """Return the staff list in a node's folder as an editable address book."""
    return AddressBook(folder / STAFF_FILE)


def note_login(folder: Path, practitioner: bytes, name: str) -> None:
    """Save the name from a practitioner's hospital login, unless it cannot be displayed."""
    if sanitise_name(name):
        try:
            staff_address_book(folder).set_name(practitioner, name)
        except Refused as refusal:
            _log.warning("staff.not_named", practitioner=practitioner.hex(), reason=refusal.detail)


class StaffNames:
    """A view of the staff list that reloads when the file changes. `update` may add names before each read."""

    def __init__(self, folder: Path, update: Callable[[], None] = lambda: None) -> None:
        self._update = update
        self._address_book = staff_address_book(folder)
        self._stamp: tuple[int, int, int] | None = None
        self._names: dict[bytes, str] = {}

    def all(self) -> dict[bytes, str]:
        """Return the staff's display names by practitioner id. If the file is unreadable, log the error and return no
        names.
        """
        self._update()
        try:
            file_status = self._address_book.path.stat()
        except OSError:
            return {}
        file_version = (file_status.st_mtime_ns, file_status.st_size, file_status.st_ino)
        if file_version != self._stamp:
            self._names = self._read()
            self._stamp = file_version
        return self._names

    def _read(self) -> dict[bytes, str]:
        try:
            contacts = self._address_book.entries()
        except (OSError, Refused) as error:
            _log.warning("staff.unreadable", path=str(self._address_book.path), reason=str(error))
            return {}
        return {contact.id: name for contact in contacts if (name := sanitise_name(contact.name))}
