"""Which letters a vault has: counted for who left them, and known again after a start."""

from __future__ import annotations

import pytest

from consilium.ledger.errors import Refused
from consilium.storage.kv import MemoryKV
from consilium.storage.vault import private_data
from consilium.storage.vault.private_data import PrivateDataEntry, PrivateDataIndex, PrivateDataTotals

NORTH, SOUTH = b"n" * 16, b"s" * 16


def digest(number: int) -> bytes:
    return bytes([number]) * 32


def test_private_data_is_counted_and_found_after_a_restart() -> None:
    store = MemoryKV()
    index = PrivateDataIndex(store)
    for number, who in ((1, NORTH), (2, NORTH), (3, SOUTH), (3, NORTH)):
        index.add(digest(number), PrivateDataEntry(digest(100 + number), who, 10 * number))
    assert index.totals == PrivateDataTotals(3, 60)
    index.remove([digest(1), digest(1), digest(9)])
    again = PrivateDataIndex(store)
    assert again.totals == index.totals == PrivateDataTotals(2, 50)
    assert again.find(digest(3)) == PrivateDataEntry(digest(103), SOUTH, 30)
    assert again.digests() == {digest(2), digest(3)}
    assert [again.has_envelope(digest(100 + number)) for number in (1, 2)] == [False, True]
    again.remove([digest(2), digest(3)])
    assert PrivateDataIndex(store).totals == PrivateDataTotals(0, 0)
    assert not list(store.iterate(b""))


def test_each_distinct_failed_unlock_attempt_counts_once_even_after_a_restart() -> None:
    store = MemoryKV()
    index = PrivateDataIndex(store)
    index.add(digest(1), PrivateDataEntry(digest(101), NORTH, 10))
    assert index.wrong_answers(digest(1)) == 0
    assert [index.wrong_answers(digest(1), digest(one)) for one in (7, 8, 7)] == [1, 2, 2]
    assert PrivateDataIndex(store).wrong_answers(digest(1)) == 2
    assert index.wrong_answers(digest(2)) == 0
    index.remove([digest(1)])
    assert not list(store.iterate(b""))


def test_each_institution_has_a_count_and_size_quota(monkeypatch: pytest.MonkeyPatch) -> None:
    index = PrivateDataIndex(MemoryKV())
    monkeypatch.setattr(private_data, "LETTERS_MAX", 2)
    monkeypatch.setattr(private_data, "LETTERS_BYTES_MAX", 50)
    index.add(digest(1), PrivateDataEntry(digest(101), NORTH, 30))
    with pytest.raises(Refused, match=r"letters\.full"):
        index.add(digest(2), PrivateDataEntry(digest(102), NORTH, 21))
    index.add(digest(2), PrivateDataEntry(digest(102), NORTH, 1))
    with pytest.raises(Refused, match=r"letters\.full"):
        index.add(digest(3), PrivateDataEntry(digest(103), NORTH, 1))
    index.add(digest(3), PrivateDataEntry(digest(103), SOUTH, 50))
    assert index.totals == PrivateDataTotals(3, 81)
