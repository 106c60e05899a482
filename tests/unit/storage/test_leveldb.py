"""What LevelDB's port does at opening, and when its files are damaged or its disk fails."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from consilium.ledger.errors import InvariantBroken, Refused, StoreFailed
from consilium.storage import engine
from consilium.storage.leveldb import LevelKV

ROWS = [(b"key %04d" % number, os.urandom(500)) for number in range(2_000)]


def filled(folder: Path) -> Path:
    store = LevelKV(folder, create=True)
    for at in range(0, len(ROWS), 50):
        store.write(ROWS[at : at + 50], sync=False)
    store.compact(b"")
    store.write([(b"later %d" % number, bytes(300)) for number in range(20)], sync=True)
    store.close()
    return folder


def flip(file: Path, at: int) -> None:
    raw = bytearray(file.read_bytes())
    raw[at] ^= 0x10
    file.write_bytes(raw)


def code_of_opening(folder: Path, *, create: bool = False) -> str:
    with pytest.raises(Refused) as refused:
        LevelKV(folder, create=create)
    assert str(folder) in refused.value.detail
    return refused.value.code


def test_a_store_is_created_only_with_create_and_only_once(tmp_path: Path) -> None:
    folder = tmp_path / "deep" / "store"
    assert code_of_opening(folder) == "store.missing"
    assert not folder.exists()
    LevelKV(folder, create=True).close()
    assert code_of_opening(folder, create=True) == "store.exists"
    LevelKV(folder).close()


def test_create_rejects_a_non_empty_folder_and_leaves_it_unchanged(tmp_path: Path) -> None:
    (tmp_path / "note").write_text("mine")
    assert code_of_opening(tmp_path, create=True) == "store.exists"
    assert [file.name for file in tmp_path.iterdir()] == ["note"]


def test_buffer_and_cache_sizes_are_passed_to_leveldb(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[dict[str, object]] = []
    real = engine.DB

    def noting(*args: object, **kwargs: object) -> object:
        asked.append(kwargs)
        return real(*args, **kwargs)

    monkeypatch.setattr(engine, "DB", noting)
    LevelKV(tmp_path, create=True, write_buffer_bytes=123_456, cache_bytes=654_321).close()
    assert (asked[0]["write_buffer_size"], asked[0]["lru_cache_size"]) == (123_456, 654_321)


@pytest.mark.integration
def test_a_store_that_is_already_open_cannot_be_opened_again(tmp_path: Path) -> None:
    folder = tmp_path / "store"
    store = LevelKV(folder, create=True)
    assert code_of_opening(folder) == "store.locked"
    program = (
        "import sys, pathlib\n"
        "from consilium.ledger.errors import Refused\n"
        "from consilium.storage.leveldb import LevelKV\n"
        "try:\n    LevelKV(pathlib.Path(sys.argv[1]))\n"
        "except Refused as refused:\n    print(refused.code)\n"
    )
    other = subprocess.run(
        [sys.executable, "-c", program, str(folder)], capture_output=True, text=True, timeout=60, check=True
    )
    assert other.stdout.strip() == "store.locked"
    store.close()
    LevelKV(folder).close()


def test_a_flipped_bit_in_the_log_is_refused_at_opening(tmp_path: Path) -> None:
    folder = filled(tmp_path / "store")
    log = max(folder.glob("*.log"), key=lambda file: file.stat().st_size)
    flip(log, log.stat().st_size // 2)
    assert code_of_opening(folder) == "store.corrupt"
    assert code_of_opening(folder) == "store.corrupt"  # looking at it has not repaired it


def test_a_flipped_bit_in_a_table_halts_the_reader(tmp_path: Path) -> None:
    folder = filled(tmp_path / "store")
    table = max(folder.glob("*.ldb"), key=lambda file: file.stat().st_size)
    flip(table, table.stat().st_size // 2)
    store = LevelKV(folder)
    with pytest.raises(StoreFailed, match="checksum mismatch") as failed:
        _ = [store.get(key) for key, _ in ROWS]
    assert failed.value.code == "store.corrupt"
    with pytest.raises(InvariantBroken):
        list(store.iterate(b""))
    with pytest.raises(Refused) as refused:
        store.check()
    assert refused.value.code == "store.corrupt"
    store.close()


def test_a_scan_over_a_corrupt_block_fails_instead_of_returning_fewer_rows(tmp_path: Path) -> None:
    """Corrupt each block in turn, including the last one and those that hold a whole prefix."""
    rows = [(bytes((group, index)), bytes(1000)) for group in range(6) for index in range(3)]
    level = LevelKV(tmp_path, create=True)
    level.write(rows, sync=False)
    level.compact(b"")
    level.close()
    (table,) = tmp_path.glob("*.ldb")
    for at in range(500, 18_000, 4000):
        flip(table, at)
        level = LevelKV(tmp_path)
        with pytest.raises(Refused, match="checksum"):
            level.check()
        for prefix, reverse in itertools.product([bytes((group,)) for group in range(6)], (False, True)):
            with suppress(StoreFailed):
                assert len(list(level.iterate(prefix, reverse=reverse))) == 3
        level.close()
        flip(table, at)


@pytest.mark.parametrize("pattern", ["MANIFEST-*", "*.ldb", "CURRENT"])
def test_a_store_with_a_missing_file_is_reported_as_corrupt(tmp_path: Path, pattern: str) -> None:
    folder = filled(tmp_path / "store")
    next(iter(folder.glob(pattern))).unlink()
    assert code_of_opening(folder) == "store.corrupt"


def test_an_undamaged_store_passes_the_integrity_check(tmp_path: Path) -> None:
    store = LevelKV(filled(tmp_path / "store"))
    assert store.check() == len(ROWS) + 20
    assert store.size_bytes(b"key") > 500 * 1_000
    assert store.size_bytes(b"nothing") == 0
    store.close()


class _FailingBatch:
    def put(self, key: bytes, value: bytes) -> None: ...

    def delete(self, key: bytes) -> None: ...

    def write(self) -> None:
        raise engine.IOError(b"IO error: No space left on device")


class _FailingDisk:
    """A database whose writes fail; it counts how often it was asked."""

    def __init__(self) -> None:
        self.asked = 0

    def write_batch(self, sync: bool) -> _FailingBatch:
        self.asked += 1
        return _FailingBatch()

    def close(self) -> None: ...


def test_a_failed_sync_is_fatal_and_never_tried_again(tmp_path: Path) -> None:
    store = LevelKV(tmp_path / "store", create=True)
    store._source.close()
    disk = _FailingDisk()
    store._source = disk
    for said in ("No space left", "after an earlier failure"):
        with pytest.raises(StoreFailed, match=said) as failed:
            store.write([(b"a", b"1")], sync=True)
        assert failed.value.code == "store.full"
    assert disk.asked == 1


@pytest.mark.skipif(os.geteuid() != 0, reason="only root gives files away")
def test_files_created_by_the_root_user_belong_to_the_owner_of_the_store_folder(tmp_path: Path) -> None:
    folder = filled(tmp_path / "store")
    for path in (folder, *folder.iterdir()):
        os.chown(path, 12_345, 12_345)
    LevelKV(folder).close()
    assert {path.stat().st_uid for path in folder.iterdir()} == {12_345}
