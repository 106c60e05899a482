"""The ring of buckets: bounded, nameless, and never a reason to fail."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import closing
from types import SimpleNamespace

from consilium.ledger.trie_nodes import FULL_BYTES
from consilium.storage.bucket_ring import FREE_PARTS, BucketRing


def size(ring: BucketRing) -> int:
    return os.fstat(ring._file.fileno()).st_size


def test_the_disk_cache_returns_each_buckets_latest_value_and_leaves_no_visible_file(tmp_path) -> None:
    with closing(BucketRing(tmp_path)) as ring:
        assert ring.get(b"\x01\x10") is None
        ring.put_all({b"\x01\x10": b"first", b"\x02\x10": b"x" * FULL_BYTES})
        ring.put_all({b"\x01\x10": b"second"})
        found = [ring.get(place) for place in (b"\x01\x10", b"\x02\x10", b"\x01\x20")]
        assert found == [b"second", b"x" * FULL_BYTES, None]
        assert not list(tmp_path.iterdir())


def test_the_disk_cache_uses_a_limited_part_of_free_space_and_frees_it_when_space_is_low(
    tmp_path, monkeypatch
) -> None:
    room = 1_000 * FREE_PARTS
    monkeypatch.setattr(shutil, "disk_usage", lambda folder: SimpleNamespace(free=room - ring._size))
    with closing(BucketRing(tmp_path)) as ring:
        for number in range(50):
            ring.put_all({bytes([2, number]): bytes([number]) * 300})
            assert ring.get(bytes([2, number])) == bytes([number]) * 300
        ring.put_all({b"\x00": bytes(1_001)})
        assert size(ring) == 900
        room = 1_500
        ring.put_all({b"\x00": bytes(300)})
        assert ring._file is None
        room = 10**9
        ring.put_all({b"\x00": bytes(1_001)})
        assert size(ring) == 1_001


def test_a_disk_error_causes_a_cache_miss_and_no_exception(tmp_path, monkeypatch) -> None:
    def refuse(*_):
        raise OSError(errno.ENOSPC, "full")

    with closing(BucketRing(tmp_path / "gone")) as ring:
        ring.put_all({b"\x00": b"bucket"})
        assert ring.get(b"\x00") is None
    with closing(BucketRing(tmp_path)) as ring:
        ring.put_all({b"\x00": b"bucket"})
        monkeypatch.setattr(os, "pread", refuse)
        assert ring.get(b"\x00") is None
        monkeypatch.setattr(os, "pwrite", refuse)
        ring.put_all({b"\x01\x00": b"another"})
        assert ring._file is None
