"""Remove deleted data from a store's files.

LevelDB keeps deleted bytes until it happens to compact them. A caller that must destroy data therefore records the
keys in the same batch (`schema.DELETED`), and `scrub` compacts those ranges, also after a crash.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from consilium.storage import schema
from consilium.storage.kv import KeyValue

SCRUB_KEYS_MAX: Final = 256
"""The number of ranges compacted individually. Beyond it, all keys of their kinds are compacted."""
SCRUB_NOTES_MAX: Final = 100_000


def scrub(store: KeyValue, key_prefixes: Sequence[bytes]) -> bool:
    """Compact the key ranges recorded under `schema.DELETED`, so that their bytes leave the disk. This is slow.

    If there are more than SCRUB_KEYS_MAX ranges, compact everything under the key prefixes `key_prefixes` instead.
    Return False if a long reader interfered or recorded ranges remain.
    """
    marker_keys = [key for key, _ in store.iterate(schema.DELETED, limit=SCRUB_NOTES_MAX)]
    if not marker_keys:
        return True
    deleted_prefixes = [key[len(schema.DELETED) :] for key in marker_keys]
    if not store.purge(deleted_prefixes if len(deleted_prefixes) <= SCRUB_KEYS_MAX else key_prefixes):
        return False
    store.write([(key, None) for key in marker_keys], sync=True)
    return not unscrubbed(store)


def unscrubbed(store: KeyValue) -> bool:
    """Return whether deleted data may still be present in the database files."""
    return any(True for _ in store.iterate(schema.DELETED, limit=1))
