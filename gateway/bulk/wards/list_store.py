"""Store patient lists as files in the gateway's folder.

The lists reveal who is on which ward, so only the gateway's user can read the files.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.gateway.rest.responses import decode, encode
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, names_in, write_atomically

LISTS_MAX: Final = 1_000
LIST_BYTES_MAX: Final = 1024 * 1024
FOLDER_MODE: Final = 0o700

_ID: Final = re.compile(r"[A-Za-z0-9\-.]{1,64}")


class PatientListStore:
    """A file store for patient lists. Methods block on disk I/O."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def read(self, kind: str, identifier: str) -> Mapping[str, Any]:
        """Return a stored list. Raises Refused `gateway.not_found`."""
        try:
            raw = self._path(kind, identifier).read_bytes()
            found = decode(raw)
        except (OSError, msgspec.DecodeError):
            raise _unknown(kind, identifier) from None
        if not isinstance(found, dict):
            raise _unknown(kind, identifier)
        return found

    def all(self) -> list[tuple[str, str]]:
        """Return the resource type and id of every list."""
        names = sorted(name for name in names_in(self._folder) if name.endswith(".json"))
        found = (name.removesuffix(".json").partition("-") for name in names)
        return [(kind, identifier) for kind, _, identifier in found]

    def write(self, kind: str, identifier: str, resource: Mapping[str, Any]) -> bool:
        """Create or replace a list, and return whether it is new. Raises Refused `gateway.bad_request`."""
        path = self._path(kind, identifier)
        raw = encode(resource)
        if len(raw) > LIST_BYTES_MAX:
            raise Refused("gateway.bad_request", f"{len(raw)} bytes; a list has at most {LIST_BYTES_MAX}")
        self._folder.mkdir(mode=FOLDER_MODE, parents=True, exist_ok=True)
        is_new = not path.exists()
        if is_new and len(os.listdir(self._folder)) >= LISTS_MAX:
            raise Refused("gateway.bad_request", f"there are {LISTS_MAX} lists already: delete one")
        write_atomically(path, raw, SECRET_MODE)
        return is_new

    def remove(self, kind: str, identifier: str) -> None:
        """Delete a list if it exists."""
        self._path(kind, identifier).unlink(missing_ok=True)

    def _path(self, kind: str, identifier: str) -> Path:
        if not _ID.fullmatch(identifier):
            raise _unknown(kind, identifier)
        return self._folder / f"{kind}-{identifier}.json"


def _unknown(kind: str, identifier: str) -> Refused:
    return Refused("gateway.not_found", f"{kind}/{identifier} is not a patient list of this hospital")
