"""What whoever gets a pack keeps of it: a short text, on paper, as a QR code, or inside of what else they are handed.

    consilium:pack/2026-12-24/5b0c….77a1…/01/09521001123457/21/1001

It says when it was handed out, which lot it is of, with those that this one was made of, and the code on the pack. A
recall names a lot. So their own wallet finds it, by a list that is the same for everybody, and nobody learns who takes
what.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from consilium.applications.supply.contract import MADE_OF_MAX
from consilium.applications.supply.errors import NO_NOTE
from consilium.applications.supply.model import gs1_keys
from consilium.client import read_given
from consilium.contracts.api import ID_BYTES
from consilium.formats import dates
from consilium.ledger.api import Refused

SCHEME: Final = "consilium:pack/"
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Of a file in which notes are looked for."""

_LOT: Final = rf"[0-9a-f]{{{2 * ID_BYTES}}}"
_NOTE: Final = re.compile(
    rf"consilium:pack/([0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}})/({_LOT}(?:\.{_LOT}){{0,{MADE_OF_MAX}}})"
    r"/01/([0-9]{14})(?:/21/([A-Za-z0-9_~%-]{1,60}))?"
)


class Note(NamedTuple):
    """See the module. `lots` begins with the pack's own. `serial` is empty where packs are not told apart."""

    day: date
    lots: tuple[bytes, ...]
    gtin: str
    serial: str

    def __str__(self) -> str:
        serial = quote(self.serial, safe="").replace(".", "%2E")
        lots = ".".join(one.hex() for one in self.lots)
        return f"{SCHEME}{self.day}/{lots}/01/{self.gtin}" + (f"/21/{serial}" if serial else "")

    @property
    def code(self) -> str:
        """What the pack itself has printed on it."""
        return f"(01){self.gtin}" + (f"(21){self.serial}" if self.serial else "")


def found_in(text: str) -> list[Note]:
    """All notes in a text, whatever stands around them, each once."""
    found: dict[Note, None] = {}
    for day, lots, gtin, serial in _NOTE.findall(text):
        try:
            note = Note(
                dates.parse_day(day),
                tuple(bytes.fromhex(one) for one in lots.split(".")),
                gs1_keys.gtin(gtin),
                unquote(serial),
            )
        except (Refused, ValueError):  # it only looks like one
            continue
        found[note] = None
    return list(found)


def read(files: Sequence[Path]) -> list[Note]:
    """The notes of files, and of the files in folders. Raises Refused `supply.no_note`, `cli.unreadable`,
    `cli.bad_value`."""
    found: dict[Note, None] = {}
    for path in files:
        inner = sorted(one for one in path.rglob("*") if one.is_file()) if path.is_dir() else [path]
        for one in inner:
            found |= dict.fromkeys(found_in(read_given(one, FILE_BYTES_MAX).decode("utf-8", "replace")))
    if not found:
        raise NO_NOTE(", ".join(map(str, files)))
    return list(found)
