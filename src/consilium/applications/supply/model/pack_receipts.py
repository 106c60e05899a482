"""Pack receipts: short texts that the recipient of a pack keeps, on paper, as a QR code or inside another document.

    consilium:pack/2026-12-24/5b0c….77a1…/01/09521001123457/21/1001

A receipt holds the date of dispensing, the ids of the lot and its ingredient lots, and the pack's code. The
patient's wallet compares it locally with the public list of recalled lots, so no other party learns what they take.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from consilium.appkit import files_below, is_dir, is_file
from consilium.applications.supply.contract import MADE_OF_MAX
from consilium.applications.supply.errors import NO_NOTE
from consilium.applications.supply.model import gs1_keys
from consilium.client import read_given
from consilium.contracts.api import ID_BYTES
from consilium.formats import dates
from consilium.ledger.api import Refused

SCHEME: Final = "consilium:pack/"
FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""The maximum size of a file that is searched for receipts."""

_LOT: Final = rf"[0-9a-f]{{{2 * ID_BYTES}}}"
_RECEIPT: Final = re.compile(
    rf"consilium:pack/([0-9]{{4}}-[0-9]{{2}}-[0-9]{{2}})/({_LOT}(?:\.{_LOT}){{0,{MADE_OF_MAX}}})"
    r"/01/([0-9]{14})(?:/21/([A-Za-z0-9_~%-]{1,60}))?"
)


class PackReceipt(NamedTuple):
    """A pack receipt. `lots` starts with the pack's own lot, and `serial` is empty for packs without serial numbers."""

    day: date
    lots: tuple[bytes, ...]
    gtin: str
    serial: str

    def __str__(self) -> str:
        serial = quote(self.serial, safe="").replace(".", "%2E")
        lots = ".".join(lot_id.hex() for lot_id in self.lots)
        return f"{SCHEME}{self.day}/{lots}/01/{self.gtin}" + (f"/21/{serial}" if serial else "")

    @property
    def code(self) -> str:
        """The code that is printed on the pack."""
        return f"(01){self.gtin}" + (f"(21){self.serial}" if self.serial else "")


def find_receipts(text: str) -> list[PackReceipt]:
    """Return the distinct receipts anywhere in a text."""
    receipts: dict[PackReceipt, None] = {}
    for day, lots, gtin, serial in _RECEIPT.findall(text):
        try:
            receipt = PackReceipt(
                dates.parse_day(day),
                tuple(bytes.fromhex(lot_hex) for lot_hex in lots.split(".")),
                gs1_keys.gtin(gtin),
                unquote(serial),
            )
        except Refused, ValueError:  # the text only resembles a receipt
            continue
        receipts[receipt] = None
    return list(receipts)


def read(files: Sequence[Path]) -> list[PackReceipt]:
    """Read the receipts from files and folders. Raises Refused `supply.no_note`, `cli.unreadable`, `cli.bad_value`."""
    receipts: dict[PackReceipt, None] = {}
    for path in files:
        # A link to a folder stays in the list, so that `read_given` reports it and no receipt goes unchecked.
        file_paths = (
            sorted(file_path for file_path in files_below(path) if is_file(file_path) or is_dir(file_path))
            if is_dir(path)
            else [path]
        )
        for file_path in file_paths:
            receipts |= dict.fromkeys(
                find_receipts(read_given(file_path, FILE_BYTES_MAX).decode("utf-8", "replace"))
            )
    if not receipts:
        raise NO_NOTE(", ".join(map(str, files)))
    return list(receipts)
