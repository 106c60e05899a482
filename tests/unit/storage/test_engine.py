"""Whichever LevelDB binding is installed, it keeps the same files as the others: one golden store for all of them.

`CONSILIUM_REWRITE_GOLDEN=1` writes it anew; whoever does that has a binding that differs, and owes a decision.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from consilium.storage.leveldb import LevelKV

GOLDEN = Path(__file__).resolve().parents[2] / "golden" / "storage" / "leveldb"
ROWS = [(b"key %03d" % number, bytes([number]) * number) for number in range(40)]
DELETED = ROWS[7][0]
KEPT = [row for row in ROWS if row[0] != DELETED]


def write(folder: Path) -> None:
    """A table with all rows, and a log in which one of them is deleted."""
    store = LevelKV(folder, create=True)
    store.write(ROWS, sync=True)
    store.compact(b"")
    store.write([(DELETED, None)], sync=True)
    store.close()
    for name in ("LOCK", "LOG"):
        (folder / name).unlink()


def contents(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def test_the_leveldb_binding_writes_the_same_files_as_the_golden_store(tmp_path: Path) -> None:
    write(tmp_path / "store")
    if os.environ.get("CONSILIUM_REWRITE_GOLDEN"):
        shutil.rmtree(GOLDEN, ignore_errors=True)
        shutil.copytree(tmp_path / "store", GOLDEN)
    assert contents(tmp_path / "store") == contents(GOLDEN)


def test_the_leveldb_binding_reads_and_extends_the_golden_store(tmp_path: Path) -> None:
    folder = shutil.copytree(GOLDEN, tmp_path / "store")
    store = LevelKV(folder)
    assert list(store.iterate(b"")) == KEPT
    store.write([(b"later", b"1")], sync=True)
    store.close()
    store = LevelKV(folder)
    assert store.check() == len(KEPT) + 1
    assert list(store.iterate(b"", reverse=True)) == [(b"later", b"1"), *reversed(KEPT)]
    store.close()
