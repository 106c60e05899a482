"""A store of encrypted files that expire, keyed by their owners' ids.

The node's erasure may delete files concurrently from another process. Calls block on disk I/O.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

from consilium.client.crypto import boxes
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s
from consilium.runtime.files import SECRET_MODE, names_in, read_bounded, write_atomically

SUFFIX: Final = ".sealed"
_PART: Final = re.compile(r"[0-9a-z-]{1,40}")


class Limits(NamedTuple):
    """A store's limits. Files expire `life_s` after their last write. `own_max` is the limit per owner."""

    life_s: int
    bytes_max: int
    own_max: int
    files_max: int


class DraftStore:
    """A folder of expiring files, encrypted to the institution's `wallet`."""

    def __init__(
        self, folder: Path, wallet: Wallet, limits: Limits, clock_s: Callable[[], float] = wall_s
    ) -> None:
        self._folder = folder
        self._wallet = wallet
        self._limits = limits
        self._clock_s = clock_s
        self.turn: Final = threading.RLock()
        """Hold this lock during a read-modify-write."""

    def put(self, names: tuple[str, ...], value: bytes) -> None:
        """Create or replace a file. Raises Refused `staffroom.full`."""
        _, bytes_max, own_max, files_max = self._limits
        if len(value) > bytes_max:
            raise Refused("staffroom.full", f"{len(value)} bytes; the limit is {bytes_max}")
        with self.turn:
            found = self.names()
            own = sum(one[0] == names[0] for one in found)
            if names not in found and (len(found) >= files_max or own >= own_max):
                raise Refused(
                    "staffroom.full", f"the limits are {own_max} per person and {files_max} in total"
                )
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            sealed = boxes.seal_to(self._wallet.encryption_public, value)
            write_atomically(self._place(names), sealed, SECRET_MODE)

    def find(self, names: tuple[str, ...]) -> bytes | None:
        """Return a file's decrypted contents, or None if it is missing or has expired."""
        place = self._place(names)
        with self.turn:
            if self._has_ended(place):
                return None
            try:
                sealed = read_bounded(place, self._limits.bytes_max + boxes.BOX_OVERHEAD_BYTES)
            except Refused as refusal:
                if refusal.code == "config.missing":  # An erasure in another process has just deleted it.
                    return None
                raise
        return boxes.open_sealed(self._wallet.encryption, sealed)

    def drop(self, names: tuple[str, ...]) -> None:
        """Delete a file if it exists."""
        with self.turn:
            self._place(names).unlink(missing_ok=True)

    def names(self) -> set[tuple[str, ...]]:
        """Return the keys of all files, deleting the expired ones."""
        if not self._folder.is_dir():
            return set()
        found = set()
        with self.turn:
            for name in names_in(self._folder):
                place = self._folder / name
                if not name.endswith(SUFFIX):
                    continue
                if self._has_ended(place):
                    place.unlink(missing_ok=True)
                else:
                    found.add(tuple(name.removesuffix(SUFFIX).split(".")))
        return found

    def _has_ended(self, place: Path) -> bool:
        """Return whether a file has expired or does not exist."""
        try:
            return place.stat().st_mtime + self._limits.life_s < self._clock_s()
        except FileNotFoundError:
            return True

    def _place(self, names: tuple[str, ...]) -> Path:
        if not all(map(_PART.fullmatch, names)):
            raise ValueError(f"invalid file name parts: {names}")
        return self._folder / (".".join(names) + SUFFIX)
