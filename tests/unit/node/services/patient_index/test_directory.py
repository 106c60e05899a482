"""The directory's file: what is kept for how long, and what a broken one says."""

from __future__ import annotations

from pathlib import Path

import pytest

from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.errors import Refused
from consilium.node.services.patient_index.directory import HITS_KEPT_MS, QUESTIONS_KEPT_MS, Directory

ADA, BEA, SOUTH = (bytes([n]) * 16 for n in range(3))
KEY = bytes(32)


def asked(directory: Directory, number: int, at_ms: int, locator: bytes = b"") -> None:
    digest = bytes([number]) * 32
    directory.note(digest, "look", SOUTH, SOUTH, at_ms, 10)
    directory.look(digest, locator)


def test_lines_are_swept_when_they_are_old(tmp_path: Path) -> None:
    directory = Directory(tmp_path / "new" / "directory.sqlite")
    directory.register(ADA, KEY, b"sealed", "patient", 0)
    asked(directory, 1, 0, KEY)
    asked(directory, 2, 0)
    directory.sweep(lambda patient: False, QUESTIONS_KEPT_MS + 1)
    assert len(directory.lines(ADA)) == 1
    asked(directory, 2, DAY_MS)  # its first line is gone, so it counts as new
    directory.sweep(lambda patient: False, HITS_KEPT_MS + 1)
    assert directory.lines(ADA) == []
    assert directory.numbers(ADA) == 1


def test_rates_are_of_a_day_and_a_kind(tmp_path: Path) -> None:
    directory = Directory(tmp_path / "directory.sqlite")
    for number in range(10):
        asked(directory, number, number)
    with pytest.raises(Refused) as refused:
        asked(directory, 11, 10)
    assert refused.value.code == "patients.too_often"
    directory.note(KEY, "part", SOUTH, SOUTH, 10, 10)
    directory.note(b"other", "look", ADA, ADA, 10, 10)
    asked(directory, 11, DAY_MS)


def test_what_is_forgotten_leaves_the_file(tmp_path: Path) -> None:
    path = tmp_path / "directory.sqlite"
    directory = Directory(path)
    sealed = b"sealed for whoever knows the tag"
    directory.register(BEA, KEY, sealed, "patient", 0)
    assert sealed in path.read_bytes()
    assert directory.forget(BEA) == 1
    assert sealed not in path.read_bytes()
    assert path.stat().st_mode & 0o777 == 0o600


def test_a_damaged_file_is_said(tmp_path: Path) -> None:
    path = tmp_path / "directory.sqlite"
    path.write_bytes(b"no database" * 100)
    with pytest.raises(Refused) as refused:
        Directory(path).lines(ADA)
    assert refused.value.code == "patients.directory_unusable"


def test_what_a_wrong_clock_wrote_counts_once_its_time_has_come(tmp_path: Path) -> None:
    directory = Directory(tmp_path / "directory.sqlite")
    for number in range(10):
        asked(directory, number, DAY_MS + number)
    asked(directory, 10, 0)
    with pytest.raises(Refused):
        asked(directory, 11, DAY_MS + 10)
