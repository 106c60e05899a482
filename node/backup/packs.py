"""Write changed items to new packs, and read a backup's items back.

A local index maps each item to the pack that holds its current version. The index is only a cache: an entry counts
only if the target still has its pack. An interrupted backup therefore resumes, and a lost pack is written again.
"""

from __future__ import annotations

import hashlib
import secrets
import shutil
import struct
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any, Final, TypeAlias

import msgspec

from consilium.database.keys import Key, KeyStore, key_id_of
from consilium.ledger.errors import Refused
from consilium.node.backup.repository import (
    Manifest,
    Pack,
    PackUse,
    Repository,
    Section,
    encode,
    is_damage,
    pack_name,
)
from consilium.storage.kv import Write
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV

PACK_BYTES: Final = 8 * 1024 * 1024
"""A pack is closed when it has passed this size."""
PACK_ITEMS_MAX: Final = 32_768
INDEX_BUFFER_BYTES: Final = 8 * 1024 * 1024
PROGRESS_ITEMS: Final = 1_024

Progress: TypeAlias = Callable[[int], None]
"""Receives the number of items processed so far. It may pause or cancel the work."""
Item: TypeAlias = tuple[bool, bool, bytes]
"""Whether an item is encrypted under a patient's key, whether it is a further chunk of another item, and its bytes."""

_ENTRY: Final = struct.Struct(">16s16sIIII")
"""An index entry: the fingerprint, the pack, its item count and size, and the item's position and size.

The id of the patient's key follows.
"""


def open_index(folder: Path) -> LevelKV:
    """Open the index, or start a new one if it is missing or damaged."""
    sizes = {"write_buffer_bytes": INDEX_BUFFER_BYTES, "cache_bytes": INDEX_BUFFER_BYTES}
    if not (folder / DAMAGED_FILE).exists():
        try:
            return LevelKV(folder, create=False, **sizes)
        except Refused as refusal:
            if refusal.code not in ("store.missing", "store.corrupt"):
                raise
    shutil.rmtree(folder, ignore_errors=True)
    return LevelKV(folder, create=True, **sizes)


class PackWriter:
    """Collects the items of one backup. For each item, call `keep`, and then `add` if that returned False.

    Args:
        reusable: The names of the packs that the backup may refer to.
        destroyed: The ids of the patients' keys that have been destroyed since the last backup.
    """

    def __init__(
        self,
        repository: Repository,
        index: LevelKV,
        reusable: Collection[str],
        destroyed: Collection[bytes],
        progress: Progress,
    ) -> None:
        self._repository, self._index, self._progress = repository, index, progress
        self._reusable, self._destroyed = reusable, destroyed
        self._hasher = hashlib.blake2b(key=repository.keys.signing_seed, digest_size=16, person=b"index")
        self._used: dict[bytes, tuple[Section, int, bytearray]] = {}
        self._live_sizes: Counter[bytes] = Counter()
        self._section = Section.FOLDER
        self._items: list[Item] = []
        self._entries: list[tuple[bytes, bytes, bytes]] = []
        self._bytes = 0
        self._missed = (b"", b"")
        self.items = 0
        self.written = 0

    def begin(self, section: Section) -> None:
        """Start the next section."""
        self._flush()
        self._section = section

    def fingerprint(self, raw: bytes) -> bytes:
        """Return a keyed hash, with which the index can name an item without revealing it."""
        hasher = self._hasher.copy()
        hasher.update(raw)
        return hasher.digest()

    def keep(self, name: bytes, version: bytes) -> bool:
        """Refer to the stored copy of an item. Return False if the target does not have this version."""
        self.items += 1
        if self.items % PROGRESS_ITEMS == 0:
            self._progress(self.items)
        self._missed = name, fingerprint = bytes((self._section,)) + name, self.fingerprint(version)
        entry = self._index.get(name)
        if entry is None or not entry.startswith(fingerprint) or entry[_ENTRY.size :] in self._destroyed:
            return False
        _, pack, *place = _ENTRY.unpack_from(entry)
        if pack not in self._used and pack_name(pack) not in self._reusable:
            return False
        self._use(pack, *place)
        return True

    def add(self, value: object, key: Key | None = None, *, is_chunk: bool = False) -> None:
        """Store the item that `keep` has just declined, under a patient's key if one is given."""
        raw = encode(value)
        self._items.append((key is not None, is_chunk, key.encrypt(raw) if key else raw))
        self._entries.append((*self._missed, key.id if key else b""))
        self._bytes += len(self._items[-1][2])
        self.written += 1
        if self._bytes >= PACK_BYTES or len(self._items) == PACK_ITEMS_MAX:
            self._flush()

    def finish(self) -> list[PackUse]:
        """Write the last pack, drop the index entries that this backup does not use, and return its packs."""
        self._flush()
        uses = {
            pack: PackUse(pack, section, size, self._live_sizes[pack], bytes(live))
            for pack, (section, size, live) in self._used.items()
        }
        stale: list[Write] = []
        for number, (name, entry) in enumerate(self._index.iterate(b""), 1):
            _, pack, _, _, position, _ = _ENTRY.unpack_from(entry)
            if pack not in uses or not uses[pack].has(position):
                stale.append((name, None))
            if number % PACK_ITEMS_MAX == 0:
                self._index.write(stale, sync=False)
                stale.clear()
                self._progress(self.items)
        self._index.write(stale, sync=True)
        return list(uses.values())

    def _use(self, pack: bytes, count: int, pack_size: int, position: int, size: int) -> None:
        if pack not in self._used:
            self._used[pack] = self._section, pack_size, bytearray((count + 7) // 8)
        self._live_sizes[pack] += size
        self._used[pack][2][position >> 3] |= 1 << (position & 7)

    def _flush(self) -> None:
        if not self._items:
            return
        pack, count = secrets.token_bytes(16), len(self._items)
        self._repository.write(pack_name(pack), Pack(self._repository.seal(self._items)))
        writes: list[Write] = []
        for position, (name, fingerprint, key_id) in enumerate(self._entries):
            place = count, self._bytes, position, len(self._items[position][2])
            writes.append((name, _ENTRY.pack(fingerprint, pack, *place) + key_id))
            self._use(pack, *place)
        self._index.write(writes, sync=False)
        self._items, self._entries, self._bytes = [], [], 0
        self._progress(self.items)


class PackReader:
    """Reads the items of one backup with the recovery key.

    Attributes:
        keys: The restored key store. Set it before reading a section that has patients' items.
        erased: The number of items in each section whose keys have been destroyed.
        skipped: The sections and errors of the damaged packs that were skipped.
    """

    def __init__(
        self, repository: Repository, manifest: Manifest, progress: Progress, *, skips_damaged: bool
    ) -> None:
        self._repository, self._manifest, self._progress = repository, manifest, progress
        self._skips_damaged = skips_damaged
        self._count = 0
        self.keys: KeyStore | None = None
        self.erased: Counter[Section] = Counter()
        self.skipped: list[tuple[Section, str]] = []

    def read(self, section: Section, kind: Any) -> Iterator[list[Any]]:
        """Yield a section's items, one pack at a time and in no particular order."""
        decoder = msgspec.msgpack.Decoder(kind)
        for use in self._manifest.packs:
            if use.section == section:
                values = [decoder.decode(raw) for raw in self._plaintexts(use)]
                self._count += len(values)
                self._progress(self._count)
                yield values

    def _plaintexts(self, use: PackUse) -> Iterator[bytes]:
        try:
            pack = self._repository.read(use.name, Pack)
        except Refused as refusal:
            if not (self._skips_damaged and is_damage(refusal)):
                raise
            self.skipped.append((use.section, refusal.detail))
            return
        keys: dict[bytes, Key | None] = {}
        for position, (is_encrypted, is_chunk, raw) in enumerate(
            self._repository.unseal(pack.sealed, list[Item])
        ):
            if not use.has(position):
                continue
            if not is_encrypted:
                yield raw
                continue
            if self.keys is None:
                raise RuntimeError("restore the key store before the patients' items")
            if (key_id := key_id_of(raw)) not in keys:
                keys[key_id] = self.keys.by_id(key_id)
            if (key := keys[key_id]) is None:
                self.erased[use.section] += not is_chunk
            else:
                yield key.decrypt(raw)
