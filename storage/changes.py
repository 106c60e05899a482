"""Hash and sort a block's state changes once, for the trie, the state rows, the undo data and the caches."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from consilium.ledger import compiled
from consilium.ledger.state import Change
from consilium.ledger.trie_proof import KEY_TAG, VALUE_TAG
from consilium.storage import schema
from consilium.storage.kv import Write


class SortedChanges(NamedTuple):
    """A block's changes as parallel lists in the order of `paths`, the hashes of their keys. None marks a deletion."""

    paths: list[bytes]
    keys: list[bytes]
    values: list[bytes | None]
    value_hashes: list[bytes | None]
    writes: list[Write]


def sort_changes(changes: Sequence[Change]) -> SortedChanges:
    """Sort changes by key hash, and build their state rows. Raises ValueError if a key occurs twice."""
    if compiled.loops is not None:
        with suppress(compiled.loops.Irregular):
            return SortedChanges(*compiled.loops.sort_changes(changes))
    changes_by_path = dict(zip(KEY_TAG.digests([key for key, _ in changes]), changes, strict=True))
    if len(changes_by_path) != len(changes):
        raise ValueError("a key is changed twice in one block")
    paths = sorted(changes_by_path)
    keys, values = [changes_by_path[path][0] for path in paths], [changes_by_path[path][1] for path in paths]
    writes: list[Write] = [
        (schema.STATE + path, None if value is None else schema.state_row(key, value))
        for path, key, value in zip(paths, keys, values, strict=True)
    ]
    return SortedChanges(paths, keys, values, VALUE_TAG.digests(values), writes)
