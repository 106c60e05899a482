"""The power goes during an upload. What was synced may be whatever the disk made of it, and the vault is usable.

Each loss is played on a copy of the store's files as they were in the middle of an upload. An honest disk keeps all
that was synced, so nothing that was acknowledged may be missing; one that lied loses rows, and what is left is sound.
"""

from __future__ import annotations

import hashlib
import os
import random
import shutil
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import pytest

from consilium.ledger.errors import Refused, StoreFailed
from consilium.storage import schema
from consilium.storage.leveldb import DAMAGED_FILE, LevelKV
from consilium.storage.log_tail import PAGE_BYTES
from consilium.storage.vault.disk import Vault
from consilium.storage.vault.port import PIECE_BYTES, check_all
from consilium.storage.vault.salvage import LOST_FOLDER, SALVAGED_FILE, open_vault
from consilium.storage.vault.streams import TABLE_BYTES

pytestmark = [pytest.mark.integration, pytest.mark.extended]

BUFFER_BYTES = 2 * PIECE_BYTES
LARGE = os.urandom(5 * PIECE_BYTES + 17)


def digest_of(envelope: bytes) -> bytes:
    return hashlib.sha256(envelope).digest()


@dataclass(frozen=True)
class Cut:
    """The files in the middle of an upload, what was acknowledged before, and how long the log was by then."""

    folder: Path
    kept: list[bytes]
    erased: bytes
    log: str
    synced: int


@pytest.fixture(scope="module")
def cut(tmp_path_factory: pytest.TempPathFactory) -> Cut:
    folder = tmp_path_factory.mktemp("cut")
    store = LevelKV(folder / "live", create=True, write_buffer_bytes=64 * PIECE_BYTES)
    vault = Vault(store, digest_of, create=True, hasher=hashlib.sha256)
    erased, *kept = (os.urandom(size) for size in (9_000, 100, 40_000, 70_000, 3 * PIECE_BYTES))
    vault.put_many([(digest_of(one), one) for one in (erased, *kept[:-1])])
    with vault.receive(digest_of(kept[-1])) as incoming:
        incoming.write(kept[-1])
        incoming.finish()
    vault.erase([digest_of(erased)])
    log = max((folder / "live").glob("*.log"), key=lambda path: path.stat().st_size)
    synced = log.stat().st_size
    incoming = vault.receive(digest_of(LARGE))
    incoming.write(LARGE[: TABLE_BYTES - 1])  # One more byte would move the chunks from the log to a table.
    shutil.copytree(folder / "live", folder / "files")
    store.close()
    return Cut(folder / "files", kept, erased, log.name, synced)


def _zeros(raw: bytearray, at: int) -> None:
    raw[at:] = bytes(len(raw) - at)


def _holes(raw: bytearray, at: int) -> None:
    for page in range(-(-at // PAGE_BYTES), len(raw) // PAGE_BYTES, 3):
        raw[page * PAGE_BYTES : (page + 1) * PAGE_BYTES] = bytes(PAGE_BYTES)


def _short(raw: bytearray, at: int) -> None:
    del raw[at:]


def _garbage(raw: bytearray, at: int) -> None:
    raw[at:] = random.Random(at).randbytes(len(raw) - at)


def usable(folder: Path, cut: Cut, *, honest: bool = True) -> None:
    store = open_vault(folder, write_buffer_bytes=BUFFER_BYTES)
    vault = Vault(store, digest_of, hasher=hashlib.sha256)
    found = [vault.get(digest_of(one)) for one in cut.kept]
    assert all(one in (None, envelope) for one, envelope in zip(found, cut.kept, strict=True))
    assert vault.get(digest_of(cut.erased)) is None or not honest
    if honest:
        assert found == cut.kept
        assert vault.erased(digest_of(cut.erased))
    assert check_all(vault) == [] or not honest
    for envelope in (*cut.kept, LARGE):
        with vault.receive(digest_of(envelope)) as incoming:
            incoming.write(envelope)
            incoming.finish()
        assert b"".join(vault.read(digest_of(envelope)) or ()) == envelope
    assert check_all(vault) == []
    assert vault.totals().envelopes == len(vault.digests())
    assert vault.totals().bytes == sum(size for _, size in vault.digests())
    streams = {key[1:9] for key, _ in store.iterate(schema.PIECE)}
    assert len(streams) == len(cut.kept) + 1  # nothing of the broken upload stays
    store.close()
    assert not {SALVAGED_FILE, DAMAGED_FILE, LOST_FOLDER} & {path.name for path in folder.iterdir()}
    LevelKV(folder).close()


@pytest.mark.parametrize("share", [0.0, 0.3, 0.8])
@pytest.mark.parametrize("loss", [_zeros, _holes, _short, _garbage])
def test_the_vault_is_usable_after_power_loss_during_an_upload(
    cut: Cut, tmp_path: Path, loss: Callable[[bytearray, int], None], share: float
) -> None:
    folder = shutil.copytree(cut.folder, tmp_path / "vault")
    raw = bytearray((folder / cut.log).read_bytes())
    loss(raw, cut.synced + int(share * (len(raw) - cut.synced)))
    (folder / cut.log).write_bytes(raw)
    usable(folder, cut)


@pytest.mark.parametrize("name", ["000777.ldb", "000777.log", "MANIFEST-000777", "000777.dbtmp"])
def test_the_vault_is_usable_if_a_new_file_is_empty_or_zeroed(cut: Cut, tmp_path: Path, name: str) -> None:
    for content in (b"", b"\x00" * 99):
        folder = shutil.copytree(cut.folder, tmp_path / f"vault-{len(content)}")
        (folder / name).write_bytes(content)
        usable(folder, cut)


@pytest.mark.parametrize("pattern", ["CURRENT", "MANIFEST-*", "*.log"])
@pytest.mark.parametrize("left", [None, 0, 20])
def test_the_vault_is_usable_if_the_disk_loses_synced_files(
    cut: Cut, tmp_path: Path, pattern: str, left: int | None
) -> None:
    folder = shutil.copytree(cut.folder, tmp_path / "vault")
    for path in folder.glob(pattern):
        path.unlink() if left is None else os.truncate(path, left)
    usable(folder, cut, honest=False)


def test_a_damaged_table_loses_only_the_envelopes_in_the_damaged_block(cut: Cut, tmp_path: Path) -> None:
    folder = shutil.copytree(cut.folder, tmp_path / "vault")
    store = open_vault(folder, write_buffer_bytes=BUFFER_BYTES)
    Vault(store, digest_of, hasher=hashlib.sha256)
    store.compact(b"")
    store.close()
    for table in folder.glob("*.ldb"):
        table.write_bytes(table.read_bytes().replace(cut.kept[2][:50], cut.kept[2][1:51]))
    store = open_vault(folder, write_buffer_bytes=BUFFER_BYTES)
    vault = Vault(store, digest_of, hasher=hashlib.sha256)
    damaged = check_all(vault)  # and one whose row is in the same block
    assert digest_of(cut.kept[2]) in damaged
    assert len(damaged) <= 2
    store.close()
    usable(folder, cut, honest=False)


def test_a_salvage_interrupted_by_a_full_disk_resumes(
    cut: Cut, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = shutil.copytree(cut.folder, tmp_path / "vault")
    (folder / "CURRENT").unlink()

    def full(*_: object) -> None:
        raise StoreFailed("store.full", "no room")

    with monkeypatch.context() as patch:
        patch.setattr("consilium.storage.vault.salvage.make_consistent", full)
        with pytest.raises(StoreFailed):
            open_vault(folder, write_buffer_bytes=BUFFER_BYTES)
    usable(folder, cut)


def test_a_store_opens_if_its_log_ends_in_an_incomplete_unsynced_write(tmp_path: Path) -> None:
    """Of a block's batch, too, the power may leave a beginning, and zeros: nobody was told of that block."""
    rows = [(b"%04d" % number, os.urandom(700) + bytes(90)) for number in range(50)]
    store = LevelKV(tmp_path / "live", create=True)
    store.write(rows, sync=True)
    log = max((tmp_path / "live").glob("*.log"), key=lambda path: path.stat().st_size)
    synced = log.stat().st_size
    store.write([(b"late", os.urandom(100_000))], sync=False)
    shutil.copytree(tmp_path / "live", tmp_path / "files")
    store.close()
    chance = random.Random(1)
    whole = (tmp_path / "files" / log.name).read_bytes()
    pages = range(-(-synced // PAGE_BYTES), len(whole) // PAGE_BYTES)
    for at in (synced, *(PAGE_BYTES * page for page in pages)):
        folder = shutil.copytree(tmp_path / "files", tmp_path / f"lost-{at}", dirs_exist_ok=True)
        (folder / log.name).write_bytes(whole[:at] + bytes(len(whole) - at + chance.randrange(90_000)))
        store = LevelKV(folder)
        assert dict(store.iterate(b"")) == dict(rows)
        store.close()
    for first, count in ((0, 1), (1, 1), (3, 9), (7, 2), (8, 1), (15, 4)):  # pages come in any order
        folder = shutil.copytree(tmp_path / "files", tmp_path / f"hole-{first}", dirs_exist_ok=True)
        hole = range(PAGE_BYTES * pages[first], PAGE_BYTES * pages[first + count])
        (folder / log.name).write_bytes(whole[: hole.start] + bytes(len(hole)) + whole[hole.stop :])
        store = LevelKV(folder)
        assert dict(store.iterate(b"")) == dict(rows)
        store.close()
    for at in (synced // 2, synced - 1_000):  # a hole in what was synced is damage, whatever follows
        folder = shutil.copytree(tmp_path / "files", tmp_path / f"harmed-{at}")
        (folder / log.name).write_bytes(whole[:at] + bytes(600) + whole[at + 600 :])
        with pytest.raises(Refused, match=r"store\.corrupt"):
            LevelKV(folder)


def test_a_zeroed_page_before_a_log_record_is_reported_as_corruption(tmp_path: Path) -> None:
    """Whatever is acknowledged must not go in silence, be the hole in a record's middle or over where it begins."""
    store = LevelKV(tmp_path / "live", create=True)
    for number in range(60):
        store.write([(b"%04d" % number, os.urandom(2_500))], sync=True)
    log = max((tmp_path / "live").glob("*.log"), key=lambda path: path.stat().st_size)
    shutil.copytree(tmp_path / "live", tmp_path / "files")
    store.close()
    whole = (tmp_path / "files" / log.name).read_bytes()
    for page in range(len(whole) // PAGE_BYTES - 1):
        folder = shutil.copytree(tmp_path / "files", tmp_path / f"hole-{page}")
        at = PAGE_BYTES * page
        (folder / log.name).write_bytes(whole[:at] + bytes(PAGE_BYTES) + whole[at + PAGE_BYTES :])
        with pytest.raises(Refused, match=r"store\.corrupt"):
            LevelKV(folder)
        assert (folder / log.name).stat().st_size == len(whole)
