"""Sealed files that end by themselves, each under the names of whom it belongs to. The node removes some too, beside
the endpoint (`erasing`).

Calls block for the disk, and are made in a thread.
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
    """A file is gone `life_s` after it was last written. `files_max` are there at most, `own_max` under one first
    name."""

    life_s: int
    bytes_max: int
    own_max: int
    files_max: int


class Shelf:
    """`wallet` is the institution's."""

    def __init__(
        self, folder: Path, wallet: Wallet, limits: Limits, clock_s: Callable[[], float] = wall_s
    ) -> None:
        self._folder = folder
        self._wallet = wallet
        self._limits = limits
        self._clock_s = clock_s
        self.turn: Final = threading.RLock()
        """Held by whoever reads something in order to write it anew."""

    def put(self, names: tuple[str, ...], value: bytes) -> None:
        """Keep something, in place of what was there. Raises Refused `staffroom.full`."""
        _, bytes_max, own_max, files_max = self._limits
        if len(value) > bytes_max:
            raise Refused("staffroom.full", f"{len(value)} bytes; the limit is {bytes_max}")
        with self.turn:
            found = self.names()
            own = sum(one[0] == names[0] for one in found)
            if names not in found and (len(found) >= files_max or own >= own_max):
                raise Refused("staffroom.full", f"{own_max} of one person, {files_max} in all")
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            sealed = boxes.seal_to(self._wallet.encryption_public, value)
            write_atomically(self._place(names), sealed, SECRET_MODE)

    def find(self, names: tuple[str, ...]) -> bytes | None:
        """What lies under these names, if it has not ended."""
        place = self._place(names)
        with self.turn:
            if self._has_ended(place):
                return None
            try:
                sealed = read_bounded(place, self._limits.bytes_max + boxes.BOX_OVERHEAD_BYTES)
            except Refused as refusal:
                if (
                    refusal.code == "config.missing"
                ):  # an erasure took it away this moment, in another process
                    return None
                raise
        return boxes.open_sealed(self._wallet.encryption, sealed)

    def drop(self, names: tuple[str, ...]) -> None:
        """It is not needed any more."""
        with self.turn:
            self._place(names).unlink(missing_ok=True)

    def names(self) -> set[tuple[str, ...]]:
        """Of all that is there; what has ended is removed."""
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
        """Or was never there, or is gone."""
        try:
            return place.stat().st_mtime + self._limits.life_s < self._clock_s()
        except FileNotFoundError:
            return True

    def _place(self, names: tuple[str, ...]) -> Path:
        if not all(map(_PART.fullmatch, names)):
            raise ValueError(f"no names of a file: {names}")
        return self._folder / (".".join(names) + SUFFIX)
