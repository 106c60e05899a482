"""The vault's digest filters must save disk reads and never hide a stored row."""

import random

import pytest

from consilium.ledger.errors import StoreFailed
from consilium.storage import schema
from consilium.storage.events import Place
from consilium.storage.kv import MemoryKV
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.filtered import FILTERED, FilteredStore


class CountingStore(MemoryKV):
    reads = 0
    is_damaged = False

    def get(self, key):
        self.reads += 1
        return super().get(key)

    def iterate(self, prefix, **options):
        if self.is_damaged:
            raise StoreFailed("store.corrupt", "a block has a wrong checksum")
        return super().iterate(prefix, **options)


def rows(draw, count):
    return [(draw.choice(FILTERED) + draw.randbytes(32), b"") for _ in range(count)]


@pytest.mark.parametrize("existing", [0, 1, 48, 600])
def test_every_row_is_found_while_the_filters_load(existing):
    draw, disk = random.Random(existing), CountingStore()
    stored = [*rows(draw, existing), (schema.TOMBSTONE + b"short", b""), (schema.ENVELOPE + bytes(32), b"")]
    disk.write(stored, sync=False)
    store = FilteredStore(disk)
    for _ in range(20):
        assert all(store.get(key) == b"" for key, _ in stored)
        stored += rows(draw, 1)
        store.write(stored[-1:], sync=False)
    disk.reads = 0
    assert all(store.get(key) is None for key, _ in rows(draw, 500))
    assert disk.reads == 0


def test_a_deleted_row_is_absent_and_can_be_stored_again():
    store, key = FilteredStore(MemoryKV()), schema.ENVELOPE_SIZE + bytes(32)
    for value in (b"1", None, b"2"):
        store.write([(key, value)], sync=False)
        assert store.get(key) == value


def test_a_damaged_table_neither_fails_a_write_nor_hides_rows():
    draw, disk = random.Random(0), CountingStore()
    old, new = rows(draw, 100), rows(draw, 100)
    disk.write(old, sync=False)
    disk.is_damaged = True
    store = FilteredStore(disk)
    store.write(new, sync=True)
    assert all(store.get(key) == b"" for key, _ in (*old, *new))


def test_a_scan_of_anchors_includes_both_ends_and_respects_its_limit():
    index, digests = AnchorIndex(FilteredStore(MemoryKV())), [bytes([one]) * 32 for one in range(6)]
    index.follow([(digest, bytes(16)) for digest in digests], Place(1, 0))
    assert index.between(digests[1], digests[4], 10) == {*digests[1:5]}
    assert index.between(digests[1], digests[4], 2) == {*digests[1:3]}
