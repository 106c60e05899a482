"""No flipped bit in LevelDB's manifest or log makes a store open with fewer rows."""

import shutil

import pytest

from consilium.ledger.errors import Refused
from consilium.storage.leveldb import LevelKV

ROWS = [(bytes([number]), b"value") for number in range(4)]


def rows_of(folder):
    store = LevelKV(folder)
    try:
        return list(store.iterate(b""))
    finally:
        store.close()


@pytest.fixture
def folder(tmp_path):
    """Return a store with two rows in a table, which only the manifest names, and two in its log."""
    store = LevelKV(tmp_path / "store", create=True)
    store.write(ROWS[:2], sync=True)
    store.compact(b"")
    for row in ROWS[2:]:
        store.write([row], sync=True)
    store.close()
    return tmp_path / "store"


@pytest.mark.parametrize("pattern", ["MANIFEST-*", "*.log"])
def test_a_flipped_bit_is_reported_wherever_it_is(folder, tmp_path, pattern):
    (path,) = folder.glob(pattern)
    for offset in range(path.stat().st_size):
        content = bytearray(path.read_bytes())
        content[offset] ^= 0x40
        copy = shutil.copytree(folder, tmp_path / str(offset))
        (copy / path.name).write_bytes(content)
        with pytest.raises(Refused, match=r"store\.corrupt"):
            rows_of(copy)


def test_a_log_that_ends_in_the_middle_of_a_record_still_opens(folder):
    (path,) = folder.glob("*.log")
    path.write_bytes(path.read_bytes()[:-3])
    assert rows_of(folder) == ROWS[:3]
