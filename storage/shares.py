"""A custodian's key shares, stored by compartment and epoch in their own key-value store.

The shares are encrypted for the institution, so this store sees only ciphertext. It also holds the shares of
re-sharings that are not committed yet, and the header and condition keys that other custodians have handed over.
"""

from __future__ import annotations

import hashlib
import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.storage import schema
from consilium.storage.kv import KeyValue, Write
from consilium.storage.scrubbing import scrub

COMPARTMENT_BYTES: Final = 16
PLACE_END: Final = 1 + COMPARTMENT_BYTES + 8
"""The length of a share's database key, with which a staged share's key also begins."""
WALLET: Final = bytes(16)
"""The `sender` of a staged share that a patient's wallet has delivered, from which the custodian can deal."""


class Staged(NamedTuple):
    """A share of a re-sharing that `sender` coordinates, and that the ledger may commit until `expires_ms`."""

    compartment: bytes
    epoch: int
    sender: bytes
    expires_ms: int
    parcel: bytes

    @property
    def place(self) -> tuple[bytes, int]:
        """The compartment and the epoch."""
        return self.compartment, self.epoch

    @property
    def key(self) -> bytes:
        """The database key. Competing re-sharings have different keys, so none overwrites another's share."""
        rest = self.sender + self.expires_ms.to_bytes(8, "big") + hashlib.sha256(self.parcel).digest()[:8]
        return schema.STAGED_SHARE + schema.share_key(*self.place)[1:] + rest


class ShareVault:
    """The store of encrypted key shares."""

    def __init__(self, store: KeyValue, *, create: bool = False) -> None:
        """Open the store. Raises Refused `store.newer_format`, `store.older_format`, `store.corrupt`."""
        self._store = store
        self._lock = threading.Lock()
        if create:
            store.write([(schema.FORMAT, schema.format_bytes(schema.SHARES_FORMAT))], sync=True)
        schema.check_format(store, schema.SHARES_FORMAT)
        kept = [_place(key)[0] for key, _ in store.iterate(schema.SHARE)]
        self._count = len(kept)
        self._compartments = len({*kept})
        self._staged: dict[tuple[bytes, int], tuple[Staged, ...]] = {}
        """A copy of the staged shares, because an open iterator would keep a scrub from finishing."""
        for key, parcel in store.iterate(schema.STAGED_SHARE):
            one = Staged(*_place(key), key[PLACE_END:-16], int.from_bytes(key[-16:-8], "big"), parcel)
            self._staged[one.place] = (*self.staged(one.place), one)
        self.changes = 0
        """A counter that increases whenever a share is added, re-shared or removed."""

    def put_share(self, compartment: bytes, epoch: int, parcel: bytes) -> None:
        """Durably store a share, replacing any earlier one."""
        self.put_shares({(compartment, epoch): parcel})

    def put_shares(self, parcels: Mapping[tuple[bytes, int], bytes]) -> None:
        """Durably store shares by compartment and epoch in one write, replacing any earlier ones."""
        with self._lock:
            first = {compartment for compartment, _ in parcels if not self._has_any(compartment)}
            fresh = [place for place in parcels if place[0] in first or self.share(*place) is None]
            self._store.write([(schema.share_key(*place), one) for place, one in parcels.items()], sync=True)
            self._count += len(fresh)
            self._compartments += len(first)
            self.changes += len(fresh)

    def share(self, compartment: bytes, epoch: int) -> bytes | None:
        """Return the encrypted share for a compartment's epoch, or None."""
        return self._store.get(schema.share_key(compartment, epoch))

    def candidates(self, compartment: bytes, epoch: int) -> list[bytes]:
        """Return an epoch's stored share, followed by its staged shares."""
        staged = [one.parcel for one in self.staged((compartment, epoch))]
        stored = self.share(compartment, epoch)  # It is read last, so a concurrent adoption hides nothing.
        return staged if stored is None else [stored, *staged]

    def places(self, compartment: bytes) -> list[int]:
        """Return the epochs of a compartment for which a share is stored or staged."""
        stored = [_place(key) for key, _ in self._store.iterate(schema.SHARE + compartment)]
        return sorted({epoch for one, epoch in (*list(self._staged), *stored) if one == compartment})

    def kept(self) -> Iterator[tuple[bytes, int]]:
        """Yield the compartment and epoch of every stored share, in order."""
        for key, _ in self._store.iterate(schema.SHARE):
            yield _place(key)

    def stage(self, shares: Sequence[Staged]) -> None:
        """Durably store the shares of an uncommitted re-sharing, beside the present ones."""
        with self._lock:
            self._store.write([(one.key, one.parcel) for one in shares], sync=True)
            for one in shares:
                self._staged[one.place] = (*self.staged(one.place), one)

    def staged(self, place: tuple[bytes, int] | None = None) -> list[Staged]:
        """Return the staged shares of one compartment and epoch, or all of them."""
        if place is not None:
            return list(self._staged.get(place, ()))
        return [one for shares in list(self._staged.values()) for one in shares]

    def settle(self, adopted: Sequence[Staged], dropped: Sequence[Staged]) -> None:
        """Atomically replace stored shares by the `adopted` staged ones, and delete the `dropped` ones."""
        with self._lock:
            present = {one.place: one for one in adopted if one in self.staged(one.place)}
            writes = [write for one in (*adopted, *dropped) for write in _deletion(one.key)]
            for place, one in present.items():
                writes += _replacement(place, one.parcel)
            self._write(writes, list(present))
            for one in (*adopted, *dropped):
                if left := tuple(other for other in self.staged(one.place) if other != one):
                    self._staged[one.place] = left
                else:
                    self._staged.pop(one.place, None)

    def retire(self, places: Sequence[tuple[bytes, int]]) -> None:
        """Durably delete stored shares. Staged ones stay, because a later re-sharing may add this custodian again."""
        with self._lock:
            self._write([write for place in places for write in _replacement(place, None)], places)

    def erase(self, compartment: bytes, epoch: int) -> bool:
        """Durably delete an epoch's shares, and return whether one was stored. Bytes may stay on disk until `scrub`."""
        key = schema.share_key(compartment, epoch)
        with self._lock:
            known = self._store.get(key) is not None
            keys = [key, *(one.key for one in self.staged((compartment, epoch)))]
            self._write([write for one in keys for write in _deletion(one)], [(compartment, epoch)])
            self._staged.pop((compartment, epoch), None)
        return known

    def handed_key(self, digest: bytes) -> bytes | None:
        """Return the encrypted key that was handed over for an envelope's header or for conditions, or None."""
        return self._store.get(schema.HANDED_KEY + digest)

    def handed_digests(self) -> Iterator[bytes]:
        """Yield the digest of everything that has a handed key."""
        return (key[1:] for key, _ in self._store.iterate(schema.HANDED_KEY))

    def put_handed_keys(self, keys: Mapping[bytes, bytes], *, sync: bool) -> None:
        """Store encrypted keys by the digest of their envelope or conditions."""
        if keys:
            self._store.write([(schema.HANDED_KEY + digest, key) for digest, key in keys.items()], sync=sync)

    def erase_handed_keys(self, digests: Sequence[bytes]) -> None:
        """Durably delete the handed keys of erased envelopes or conditions."""
        known = [schema.HANDED_KEY + digest for digest in digests if self.handed_key(digest) is not None]
        if known:
            self._store.write([write for key in known for write in _deletion(key)], sync=True)

    def scrub(self) -> bool:
        """Remove erased shares from disk. This is slow. If it returns False, call it again."""
        return scrub(self._store, (schema.SHARE, schema.STAGED_SHARE, schema.HANDED_KEY))

    def share_count(self) -> int:
        """Return the number of stored shares, one per compartment and epoch."""
        return self._count

    def compartment_count(self) -> int:
        """Return the number of compartments with at least one stored share."""
        return self._compartments

    def close(self) -> None:
        """Close the store."""
        self._store.close()

    def _has_any(self, compartment: bytes) -> bool:
        return any(True for _ in self._store.iterate(schema.SHARE + compartment, limit=1))

    def _write(self, writes: Sequence[Write], places: Sequence[tuple[bytes, int]]) -> None:
        """Write durably, and update the counts for the stored shares of `places`. The caller holds the lock."""
        if not writes:
            return

        def counts() -> tuple[int, int]:
            compartments = sum(map(self._has_any, {compartment for compartment, _ in places}))
            return sum(self.share(*place) is not None for place in {*places}), compartments

        before = counts()
        self._store.write(writes, sync=True)
        after = counts()
        self._count += after[0] - before[0]
        self._compartments += after[1] - before[1]
        self.changes += bool(before[0] or after[0])


def _place(key: bytes) -> tuple[bytes, int]:
    return key[1 : 1 + COMPARTMENT_BYTES], int.from_bytes(key[1 + COMPARTMENT_BYTES : PLACE_END], "big")


def _replacement(place: tuple[bytes, int], parcel: bytes | None) -> list[Write]:
    """Replace or delete a share. The note names only its compartment, because a scrub deletes the noted key."""
    return [(schema.share_key(*place), parcel), (schema.DELETED + schema.SHARE + place[0], b"")]


def _deletion(key: bytes) -> list[Write]:
    return [(key, None), (schema.DELETED + key, b"")]
