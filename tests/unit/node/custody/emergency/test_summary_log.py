"""The log of openings: every byte of it holds together, or it is never used again."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.contracts.access.summaries import (
    NOTHING_REPORTED,
    Openings,
)
from consilium.ledger.errors import Refused
from consilium.node.custody.emergency import summary_log
from consilium.node.custody.emergency.summary_log import SummaryLog
from consilium.testkit.contracts import NORTH, SOUTH, ContractHarness
from tests.unit.contracts import summarising


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def filled(folder: Path, world: ContractHarness, count: int = 3) -> SummaryLog:
    log = SummaryLog(folder, SOUTH.id)
    for _ in range(count):
        log.write(summarising.opening(world), SOUTH.key, NOTHING_REPORTED)
    return log


def test_entries_are_numbered_chained_and_signed(tmp_path: Path, world: ContractHarness) -> None:
    log = filled(tmp_path, world)
    entries = [log.entry(number).entry for number in (1, 2, 3)]
    assert [one.sequence for one in entries] == [1, 2, 3]
    assert [one.previous for one in entries[1:]] == [one.hash for one in entries[:2]]
    again = SummaryLog(tmp_path, SOUTH.id)
    assert (again.count, again.damage) == (3, "")
    assert (
        again.write(summarising.opening(world), SOUTH.key, NOTHING_REPORTED).entry.previous == entries[2].hash
    )


@pytest.mark.parametrize("number", [1, 2, 3])
def test_changing_any_byte_of_the_log_is_detected(
    tmp_path: Path, world: ContractHarness, number: int
) -> None:
    filled(tmp_path, world)
    file = tmp_path / f"{number:08d}.opening"
    raw = file.read_bytes()
    for place in range(0, len(raw), 7):
        file.write_bytes(raw[:place] + bytes([raw[place] ^ 1]) + raw[place + 1 :])
        damaged = SummaryLog(tmp_path, SOUTH.id)
        assert damaged.damage, place
        with pytest.raises(Refused, match=r"summary\.bad_log"):
            damaged.write(summarising.opening(world), SOUTH.key, NOTHING_REPORTED)
    file.write_bytes(raw)
    assert SummaryLog(tmp_path, SOUTH.id).damage == ""


def test_a_missing_entry_or_another_institutions_log_is_detected(
    tmp_path: Path, world: ContractHarness
) -> None:
    filled(tmp_path, world)
    assert SummaryLog(tmp_path, NORTH.id).damage
    (tmp_path / "00000002.opening").unlink()
    assert SummaryLog(tmp_path, SOUTH.id).damage


def test_writes_are_refused_once_too_many_entries_are_unreported(
    tmp_path: Path, world: ContractHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(summary_log, "UNREPORTED_MAX", 2)
    log = filled(tmp_path, world, 2)
    with pytest.raises(Refused, match=r"summary\.too_many"):
        log.write(summarising.opening(world), SOUTH.key, NOTHING_REPORTED)
    log.write(summarising.opening(world), SOUTH.key, Openings(1, log.entry(1).entry.hash, 0))


def test_a_lost_log_continues_from_its_position_on_the_chain(tmp_path: Path, world: ContractHarness) -> None:
    last = filled(tmp_path / "lost", world).entry(3).entry
    reported = Openings(3, last.hash, 0)
    fresh = SummaryLog(tmp_path / "fresh", SOUTH.id)
    entries = [fresh.write(summarising.opening(world), SOUTH.key, reported).entry for _ in range(2)]
    assert [(one.sequence, one.previous) for one in entries] == [(4, last.hash), (5, entries[0].hash)]
    again = SummaryLog(tmp_path / "fresh", SOUTH.id)
    assert (again.count, again.damage, again.entry(5).entry) == (5, "", entries[1])
    (tmp_path / "fresh" / "00000004.opening").rename(tmp_path / "fresh" / "00000003.opening")
    assert SummaryLog(tmp_path / "fresh", SOUTH.id).damage
