"""A disk that does not do as it is told is called what it is, and never damaged."""

from __future__ import annotations

import errno
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import InvariantBroken, Refused, StoreFailed
from consilium.runtime import disk_errors
from consilium.runtime.files import read_bounded
from consilium.storage import engine
from consilium.storage.leveldb import LevelKV
from consilium.storage.promise import PromiseStore

OWNER = b"o" * 32
CHOSEN = [
    (errno.ENOSPC, "store.full"),
    (errno.EDQUOT, "store.full"),
    (errno.EFBIG, "store.full"),
    (errno.EROFS, "store.read_only"),
    (errno.EACCES, "store.no_rights"),
    (errno.EMFILE, "store.too_many_files"),
    (errno.EIO, "store.io_error"),
]
PROGRAM = """
import pathlib, resource, sys
from consilium.ledger.errors import Refused
from consilium.storage.leveldb import LevelKV
from consilium.storage.promise import PromiseStore
number = getattr(resource, sys.argv[2])
resource.setrlimit(number, (int(sys.argv[3]), resource.getrlimit(number)[1]))
folder = pathlib.Path(sys.argv[1])
for open_it in (lambda: LevelKV(folder / "store"), lambda: LevelKV(folder / sys.argv[2], create=True),
                lambda: PromiseStore(folder / ("word" + sys.argv[2]), bytes(32), create=True)):
    try:
        open_it()
    except Refused as refused:
        print(refused.code)
"""


@pytest.mark.parametrize(("number", "code"), CHOSEN)
def test_each_os_error_from_leveldb_maps_to_its_error_code(
    number: int, code: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = tmp_path / "blocks and locks"  # a name says nothing of who holds a lock
    LevelKV(folder, create=True).close()

    def refuse(*_: object, **__: object) -> None:
        raise engine.IOError(f"IO error: {folder}/000005.ldb: {os.strerror(number)}".encode())

    monkeypatch.setattr(engine, "DB", refuse)
    with pytest.raises(Refused) as refused:
        LevelKV(folder)
    assert refused.value.code == code


@pytest.mark.parametrize(("number", "code"), CHOSEN)
def test_each_os_error_from_the_vote_log_maps_to_its_error_code(
    number: int, code: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = PromiseStore(tmp_path / "promise", OWNER, create=True)
    store.save(b"kept")

    def refuse(*_: object) -> int:
        raise OSError(number, os.strerror(number))

    with monkeypatch.context() as patch:
        patch.setattr(os, "pwrite", refuse)
        with pytest.raises(StoreFailed) as failed:
            store.save(b"never sent")
    assert failed.value.code == code
    store.close()
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", refuse)
        with pytest.raises(Refused) as refused:
            PromiseStore(tmp_path / "promise", OWNER)
    assert refused.value.code == code
    store = PromiseStore(tmp_path / "promise", OWNER)
    assert store.load().votes == b"kept"
    store.close()


@pytest.mark.integration
def test_real_resource_limits_are_reported_and_leave_the_store_intact(tmp_path: Path) -> None:
    store = LevelKV(tmp_path / "store", create=True)
    store.write([(b"key", bytes(10_000))], sync=True)
    store.close()
    for limit, value, code in (
        ("RLIMIT_FSIZE", "0", "store.full"),
        ("RLIMIT_NOFILE", "4", "store.too_many_files"),
    ):
        told = subprocess.run(
            [sys.executable, "-c", PROGRAM, str(tmp_path), limit, value],
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        assert told.stdout.split() == [code] * 3, told.stderr
    store = LevelKV(tmp_path / "store")
    assert store.get(b"key") == bytes(10_000)
    store.close()


def test_only_os_errors_with_a_file_name_count_as_disk_errors(tmp_path: Path) -> None:
    assert disk_errors.refusal_of(PermissionError(errno.EACCES, "Permission denied")) is None
    assert disk_errors.refusal_of(ValueError("no error of the system")) is None
    told = disk_errors.refusal_of(PermissionError(errno.EACCES, "Permission denied", str(tmp_path)))
    assert told is not None
    assert told.detail == f"{tmp_path}: Permission denied"
    assert disk_errors.damage(InvariantBroken("roots differ")).code == "store.corrupt"
    with pytest.raises(Refused, match=r"config\.missing"):
        read_bounded(tmp_path / "none", 1)


@pytest.mark.parametrize("code", sorted({*disk_errors.CODES.values(), "store.missing", "store.wrong_chain"}))
def test_remedies_never_advise_deleting_an_intact_store(code: str) -> None:
    entry = CATALOGUE[code]
    assert re.search("start", entry.remedy)
    assert not re.search("resync|empty store|anew|delete|move .* (away|aside)", entry.remedy)
