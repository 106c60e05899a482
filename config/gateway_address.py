"""Where the FHIR endpoint beside a node answers: it leaves word in the node's `data`, for the node's own pages."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded, write_atomically

FILE: Final = "gateway.json"
BYTES_MAX: Final = 4_096


class Word(msgspec.Struct, frozen=True):
    """Its port on this computer, and the address by which browsers call it, which ends in `/fhir`."""

    port: int
    url: str = ""


def leave(folder: Path, word: Word) -> None:
    """Say where it answers."""
    write_atomically(folder / FILE, msgspec.json.encode(word) + b"\n")


def take_back(folder: Path) -> None:
    """It answers no more."""
    (folder / FILE).unlink(missing_ok=True)


def read(folder: Path) -> str:
    """Its address; empty where none runs. What is no such file says nothing."""
    try:
        return msgspec.json.decode(read_bounded(folder / FILE, BYTES_MAX), type=Word).url
    except (OSError, Refused, msgspec.DecodeError):
        return ""
