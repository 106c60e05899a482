"""Store published checkpoints, one file each, in a folder that backups include.

A file's name holds everything that a search needs, so the index is rebuilt from the folder's listing. Methods that
read or write files block, so call them in a thread. Only one thread may write.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from consilium.client.witnessing.publications import Publication
from consilium.ledger.errors import Refused
from consilium.runtime.files import names_in, read_bounded, write_atomically

FOLDER: Final = "checkpoints"
FILE_BYTES_MAX: Final = 256 * 1024
RECENT_KEPT: Final = 4_320
"""The number of newest checkpoints that are all kept: 30 days at the default interval."""
DAY_MS: Final = 86_400_000

_NAME: Final = re.compile(r"([0-9]+)-([0-9]+)(-cosigned)?(-timestamped)?\.json")


class Entry(NamedTuple):
    """A stored checkpoint. `is_cosigned` means that it met the quorum of the node's policy."""

    size: int
    time_ms: int
    is_cosigned: bool
    is_timestamped: bool

    @property
    def file_name(self) -> str:
        """The name of the checkpoint's file."""
        suffixes = "-cosigned" * self.is_cosigned + "-timestamped" * self.is_timestamped
        return f"{self.size}-{self.time_ms}{suffixes}.json"


class Archive:
    """The checkpoints of one node. `entries` is in ascending order of size, and is replaced but never modified."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.entries: tuple[Entry, ...] = ()

    def load(self) -> None:
        """Build the index. If a crash left two files for one size, the more complete one is used."""
        matches = filter(None, map(_NAME.fullmatch, names_in(self._folder)))
        entries = [Entry(int(match[1]), int(match[2]), bool(match[3]), bool(match[4])) for match in matches]
        entries.sort(key=lambda entry: (entry.size, entry.is_cosigned + entry.is_timestamped))
        self.entries = tuple({entry.size: entry for entry in entries}.values())

    def after(self, size: int) -> tuple[Entry, ...]:
        """Return the entries that are larger than `size`."""
        entries = self.entries
        return entries[bisect_right(entries, size, key=lambda entry: entry.size) :]

    def at(self, size: int) -> Entry | None:
        """Return the entry of this size, if there is one."""
        return next((entry for entry in self.after(size - 1)[:1] if entry.size == size), None)

    def read(self, entry: Entry) -> Publication:
        """Read a checkpoint. Raises Refused `config.*` or `witness.malformed` if its file is missing or damaged."""
        raw = read_bounded(self._folder / entry.file_name, FILE_BYTES_MAX)
        try:
            return msgspec.json.decode(raw, type=Publication)
        except msgspec.DecodeError, UnicodeDecodeError:
            raise Refused(
                "witness.malformed", f"the stored checkpoint {entry.file_name} is damaged"
            ) from None

    def store(self, entry: Entry, publication: Publication) -> None:
        """Store a checkpoint in place of any other of its size, and thin out old checkpoints."""
        self._folder.mkdir(exist_ok=True)
        write_atomically(self._folder / entry.file_name, msgspec.json.encode(publication))
        old_entries = self.entries
        self.entries = _thinned(
            sorted([*(old_entry for old_entry in old_entries if old_entry.size != entry.size), entry])
        )
        for removed_entry in set(old_entries) - set(self.entries):
            (self._folder / removed_entry.file_name).unlink(missing_ok=True)


def _thinned(entries: list[Entry]) -> tuple[Entry, ...]:
    """Return the entries to keep: the recent ones, those with a timestamp, and each day's last cosigned one."""
    old_entries, recent_entries = entries[:-RECENT_KEPT], entries[-RECENT_KEPT:]
    daily_entries = set(
        {entry.time_ms // DAY_MS: entry for entry in old_entries if entry.is_cosigned}.values()
    )
    return (
        *(entry for entry in old_entries if entry.is_timestamped or entry in daily_entries),
        *recent_entries,
    )
