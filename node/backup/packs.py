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
from consilium.runtime.files import exists
from consilium.storage.kv import Write
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV

PACK_BYTES: Final = 8 * 1024 * 1024
"""The size in bytes beyond which a pack is closed and a new one is started."""
PACK_ITEMS_MAX: Final = 32_768
INDEX_BUFFER_BYTES: Final = 8 * 1024 * 1024
PROGRESS_ITEMS: Final = 1_024

Progress: TypeAlias = Callable[[int], None]
"""Receives the number of items processed so far. It may pause or cancel the work."""
Item: TypeAlias = tuple[bool, bool, bytes]
"""One item of a pack: whether it is encrypted with a patient's key, whether it continues another item, and its bytes.
"""

_ENTRY: Final = struct.Struct(">16s16sIIII")
"""An index entry: the fingerprint, the pack, its item count and size, and the item's position and size.

The id of the patient's key follows.
"""
_BY_KEY: Final = b"\xff"
"""The prefix of a second copy of each encrypted item's entry, which the key's id and the item's name follow."""
_TOKEN: Final = b"\xfe"
"""The name of an entry that refers to no pack, and ends with a random value."""


def open_index(folder: Path) -> LevelKV:
    """Open the index, or start a new one if it is missing or damaged."""
    sizes = {"write_buffer_bytes": INDEX_BUFFER_BYTES, "cache_bytes": INDEX_BUFFER_BYTES}
    if not exists(folder / DAMAGED_FILE):
        try:
            return LevelKV(folder, create=False, **sizes)
        except Refused as refusal:
            if refusal.code not in ("store.missing", "store.corrupt"):
                raise
    shutil.rmtree(folder, ignore_errors=True)
    return LevelKV(folder, create=True, **sizes)


def token_of(index: LevelKV) -> bytes | None:
    """Return a value that differs after each backup that has changed the index."""
    return index.get(_TOKEN)


class PackWriter:
    """Collects the items of one backup. For each item, call `keep`, and then `add` if that returned False.

    A backup that continues from an earlier one starts with all of its items. Call `release` for each item that may
    have changed, and then `keep` if the item still exists. Call `settle` before you release an item a second time.

    Args:
        reusable: The names of the packs that the backup may refer to.
        destroyed: The ids of the patients' keys that have been destroyed since the last backup.
        inherited: The packs of the backup to continue from, which must be the one that wrote the index last.
    """

    def __init__(
        self,
        repository: Repository,
        index: LevelKV,
        reusable: Collection[str],
        destroyed: Collection[bytes],
        progress: Progress,
        inherited: Collection[PackUse] = (),
    ) -> None:
        self._repository, self._index, self._progress = repository, index, progress
        self._reusable, self._destroyed = reusable, destroyed
        self._hasher = hashlib.blake2b(key=repository.keys.signing_seed, digest_size=16, person=b"index")
        self._uses_by_pack = {use.id: (use.section, use.size, bytearray(use.live)) for use in inherited}
        self._live_sizes = Counter({use.id: use.live_size for use in inherited})
        self._is_continued = bool(inherited)
        self._had_entries = any(index.iterate(b"", limit=1))
        """Whether an earlier backup has written the index. A first backup need not search or clean it."""
        self._released: list[tuple[bytes, bool]] = []
        self._index_writes: list[Write] = []
        self._has_changed_index = not inherited
        self._section = Section.FOLDER
        self._items: list[Item] = []
        self._entries: list[tuple[bytes, bytes, bytes]] = []
        self._bytes = 0
        self._pending_item = (b"", b"")
        self.items = 0
        self.written = 0

    def begin(self, section: Section) -> None:
        """Start the next section."""
        self.settle()
        self._section = section

    def release(self, name: bytes, *, is_prefix: bool = False) -> None:
        """Leave an inherited item out of this backup, or all items whose names have a prefix."""
        if not self._is_continued:
            return
        self._released.append(selection := (bytes((self._section,)) + name, is_prefix))
        if len(self._released) % PROGRESS_ITEMS == 0:
            self._progress(self.items)
        for _, index_entry in self._entries_of(*selection):
            if self._is_used(index_entry):
                _, pack_id, _, _, position, item_size = _ENTRY.unpack_from(index_entry)
                self._live_sizes[pack_id] -= item_size
                self._uses_by_pack[pack_id][2][position >> 3] &= ~(1 << (position & 7))

    def settle(self) -> None:
        """Write the waiting items, and drop the index entries of the released items that were not kept."""
        self._flush()
        self._write_index()
        for selection in self._released:
            self._drop_unused(self._entries_of(*selection))
        self._write_index()
        self._released.clear()

    def rename(self, former_name: bytes, name: bytes) -> None:
        """Move the index entry that an earlier release wrote under another name, if there is one."""
        prefix = bytes((self._section,))
        if not self._is_continued and (index_entry := self._index.get(prefix + former_name)) is not None:
            self._index.write([(prefix + former_name, None), (prefix + name, index_entry)], sync=False)

    def uses_destroyed_key(self) -> bool:
        """Return whether an inherited item is still in this backup although its key has been destroyed."""
        self.settle()
        return self._is_continued and any(
            self._is_used(index_entry)
            for key_id in self._destroyed
            for _, index_entry in self._index.iterate(_BY_KEY + key_id)
        )

    def fingerprint(self, raw: bytes) -> bytes:
        """Return a keyed hash, with which the index can name an item without revealing it."""
        hasher = self._hasher.copy()
        hasher.update(raw)
        return hasher.digest()

    def keep(self, name: bytes, version: bytes | None) -> bool:
        """Reuse an item's stored copy in this backup. Return False if the target does not have this version of it.

        A `version` of None accepts the inherited version.
        """
        self.items += 1
        if self.items % PROGRESS_ITEMS == 0:
            self._progress(self.items)
        fingerprint = b"" if version is None else self.fingerprint(version)
        self._pending_item = name, _ = bytes((self._section,)) + name, fingerprint
        index_entry = self._index.get(name) if self._had_entries else None
        if (
            index_entry is None
            or not index_entry.startswith(fingerprint)
            or index_entry[_ENTRY.size :] in self._destroyed
        ):
            return False
        _, pack_id, *location = _ENTRY.unpack_from(index_entry)
        if pack_id not in self._uses_by_pack and pack_name(pack_id) not in self._reusable:
            return False
        self._mark_used(pack_id, *location)
        key_id = index_entry[_ENTRY.size :]
        if key_id and not self._is_continued and self._index.get(_BY_KEY + key_id + name) != index_entry:
            self._queue_index_write(_BY_KEY + key_id + name, index_entry)  # An earlier release wrote none.
        return True

    def add(self, value: object, key: Key | None = None, *, is_chunk: bool = False) -> None:
        """Store the item for which `keep` has just returned False, encrypted with a patient's key if one is given."""
        raw = encode(value)
        self._items.append((key is not None, is_chunk, key.encrypt(raw) if key else raw))
        self._entries.append((*self._pending_item, key.id if key else b""))
        self._bytes += len(self._items[-1][2])
        self.written += 1
        if self._bytes >= PACK_BYTES or len(self._items) == PACK_ITEMS_MAX:
            self._flush()

    def finish(self) -> list[PackUse]:
        """Write the last pack, drop the index entries that this backup does not use, and return its packs."""
        self.settle()
        prefixes = [_BY_KEY + key_id for key_id in self._destroyed] if self._is_continued else [b""]
        for prefix in prefixes if self._had_entries else ():
            self._drop_unused(self._entries_of(prefix, True))
        self._write_index()
        if self._has_changed_index:  # A needless write would make LevelDB compact the index sooner.
            self._index.write([(_TOKEN, bytes(_ENTRY.size) + secrets.token_bytes(16))], sync=True)
        return [
            PackUse(pack_id, section, size, self._live_sizes[pack_id], bytes(live_bitmap))
            for pack_id, (section, size, live_bitmap) in self._uses_by_pack.items()
            if self._live_sizes[pack_id]
        ]

    def _entries_of(self, name: bytes, is_prefix: bool) -> Iterator[tuple[bytes, bytes]]:
        if is_prefix:
            for scanned_count, row in enumerate(self._index.iterate(name), 1):
                yield row
                if scanned_count % PACK_ITEMS_MAX == 0:
                    self._progress(self.items)
        elif (index_entry := self._index.get(name)) is not None:
            yield name, index_entry

    def _is_used(self, index_entry: bytes) -> bool:
        _, pack_id, _, _, position, _ = _ENTRY.unpack_from(index_entry)
        pack_use = self._uses_by_pack.get(pack_id)
        return pack_use is not None and bool(pack_use[2][position >> 3] >> (position & 7) & 1)

    def _drop_unused(self, entries: Iterator[tuple[bytes, bytes]]) -> None:
        for name, index_entry in entries:
            if not self._is_used(index_entry):
                self._queue_index_write(name, None)
                if (key_id := index_entry[_ENTRY.size :]) and not name.startswith(_BY_KEY):
                    self._queue_index_write(_BY_KEY + key_id + name, None)

    def _queue_index_write(self, name: bytes, index_entry: bytes | None) -> None:
        self._index_writes.append((name, index_entry))
        if len(self._index_writes) >= PACK_ITEMS_MAX:
            self._write_index()

    def _write_index(self) -> None:
        if self._index_writes:
            self._index.write(self._index_writes, sync=False)
            self._index_writes, self._has_changed_index = [], True

    def _mark_used(
        self, pack_id: bytes, item_count: int, pack_size: int, position: int, item_size: int
    ) -> None:
        if pack_id not in self._uses_by_pack:
            self._uses_by_pack[pack_id] = self._section, pack_size, bytearray((item_count + 7) // 8)
        live_bitmap, bit = self._uses_by_pack[pack_id][2], 1 << (position & 7)
        if not live_bitmap[position >> 3] & bit:
            self._live_sizes[pack_id] += item_size
            live_bitmap[position >> 3] |= bit

    def _flush(self) -> None:
        if not self._items:
            return
        pack_id, item_count = secrets.token_bytes(16), len(self._items)
        self._repository.write(pack_name(pack_id), Pack(self._repository.seal(self._items)))
        for position, (name, fingerprint, key_id) in enumerate(self._entries):
            location = item_count, self._bytes, position, len(self._items[position][2])
            index_entry = _ENTRY.pack(fingerprint, pack_id, *location) + key_id
            self._index_writes.append((name, index_entry))
            if key_id:
                self._index_writes.append((_BY_KEY + key_id + name, index_entry))
            self._mark_used(pack_id, *location)
        self._write_index()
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

    def read(self, section: Section, item_type: Any) -> Iterator[list[Any]]:
        """Yield a section's items, one pack at a time and in no particular order."""
        decoder = msgspec.msgpack.Decoder(item_type)
        for pack_use in self._manifest.packs:
            if pack_use.section == section:
                items = [decoder.decode(raw) for raw in self._plaintexts(pack_use)]
                self._count += len(items)
                self._progress(self._count)
                yield items

    def _plaintexts(self, pack_use: PackUse) -> Iterator[bytes]:
        try:
            pack = self._repository.read(pack_use.name, Pack)
        except Refused as refusal:
            if not (self._skips_damaged and is_damage(refusal)):
                raise
            self.skipped.append((pack_use.section, refusal.detail))
            return
        keys_by_id: dict[bytes, Key | None] = {}
        for position, (is_encrypted, is_chunk, raw) in enumerate(
            self._repository.unseal(pack.sealed, list[Item])
        ):
            if not pack_use.has(position):
                continue
            if not is_encrypted:
                yield raw
                continue
            if self.keys is None:
                raise RuntimeError("restore the key store before the patients' items")
            if (key_id := key_id_of(raw)) not in keys_by_id:
                keys_by_id[key_id] = self.keys.by_id(key_id)
            if (key := keys_by_id[key_id]) is None:
                self.erased[pack_use.section] += not is_chunk
            else:
                yield key.decrypt(raw)
