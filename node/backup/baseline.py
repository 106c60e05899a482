"""What a running node remembers of its last backup, so that the next one reads only what has changed since."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeAlias

from consilium.node.stores.change_log import ChangeRecorder

if TYPE_CHECKING:
    from consilium.node.backup.repository import Manifest

GROUP_KEYS_MAX: Final = 262_144

ChangedKeys: TypeAlias = Iterable[list[bytes]] | None
"""Batches of changed keys, or None if the changes are unknown and everything must be compared."""


@dataclass
class Baseline:
    """The facts about one backup from which the next one continues. Each section fills in its own fields.

    Attributes:
        compared_ms: The time of the last backup that compared everything.
        index_token: A random value that the pack index holds until another backup changes that index.
        heights: The first height whose block's contents are a single item, and the tip's height.
        tables: The tables' definitions, and the names of those whose changes the journal records.
        files: The status of each file that had settled, by its name in the backup.
        key_store: A digest of the key store, the number of its copy, and the names of that copy's objects.
        key_count: The number of keys in the key store.
    """

    manifest: Manifest | None = None
    compared_ms: int = 0
    index_token: bytes | None = None
    heights: tuple[int, int] = (0, 0)
    tables: object = None
    files: dict[Path, tuple[int, ...]] = field(default_factory=dict)
    key_store: tuple[bytes, int, list[str]] = (b"", 0, [])
    key_count: int | None = None


class BackupMemory:
    """The last backup's baseline, and the database rows that the journal has shipped since.

    The callers of its methods must hold the journal lock.
    """

    def __init__(self) -> None:
        self.baseline: Baseline | None = None
        self.rows = ChangeRecorder()
        self._segment: int | None = None

    def note_segment(self, number: int, markers: Iterable[tuple[str, str]], *, follows_gap: bool) -> None:
        """Record the tables and row keys of a journal segment that this process has shipped."""
        self.note_rows(number - 1, markers, has_gap=follows_gap)
        self._segment = number

    def note_gap(self) -> None:
        """Record that rows may have changed without being noted."""
        with self.rows.lock:
            if self.rows.log is not None:
                self.rows.log.abandon()

    def note_rows(self, last_segment: int, markers: Iterable[tuple[str, str]], *, has_gap: bool) -> None:
        """Record rows that changed after a segment. If another process shipped that segment, its rows are unknown."""
        if has_gap or last_segment != self._segment:
            self.note_gap()
        self._segment = last_segment
        self.rows.note([f"{row_key} {table_name}".encode() for table_name, row_key in markers])


class Changes:
    """The keys that have changed since the last backup began. Creating it starts the log for the next backup.

    A key that changes between this moment and the backup's snapshot is read by both backups.
    """

    def __init__(self, recorder: ChangeRecorder | None, folder: Path, *, has_baseline: bool) -> None:
        self._recorder = recorder
        previous_log = None if recorder is None else recorder.restart(folder)
        self._previous_log = previous_log if has_baseline else None

    def so_far(self) -> ChangedKeys:
        """Return the changed keys. They include every change that a snapshot from before this call contains."""
        if self._recorder is None or self._previous_log is None:
            return None
        earlier_batches, recent_batches = self._previous_log.batches(), self._recorder.batches()
        if earlier_batches is None or recent_batches is None:
            return None
        return chain(earlier_batches, recent_batches)


def in_groups(batches: Iterable[list[bytes]]) -> Iterator[list[bytes]]:
    """Yield the keys in sorted groups of a bounded size. A key occurs once in a group, but may occur in several."""
    keys: set[bytes] = set()
    for batch in batches:
        keys.update(batch)
        if len(keys) >= GROUP_KEYS_MAX:
            yield sorted(keys)
            keys = set()
    if keys:
        yield sorted(keys)
