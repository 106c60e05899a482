"""A disk is warned of before it is full, whichever of a node's folders lies on it."""

from __future__ import annotations

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from consilium.node.stores import space

GIB = 1024 * space.MIB


def disk(monkeypatch: pytest.MonkeyPatch, **changes: Any) -> None:
    found = {"f_bavail": 10**9, "f_frsize": 4096, "f_flag": 0, "f_files": 10**6, "f_favail": 10**6} | changes
    monkeypatch.setattr(os, "statvfs", lambda folder: SimpleNamespace(**found))


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        ({}, ""),
        ({"f_bavail": 25_600}, "nearly full: 100 MiB are free"),
        ({"f_favail": 10}, "room for 10 more files only"),
        ({"f_files": 0, "f_favail": 0}, ""),  # a file system that does not count them
        ({"f_flag": os.ST_RDONLY}, "is read-only"),
    ],
)
def test_each_disk_problem_gives_one_warning(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, changes: dict[str, Any], said: str
) -> None:
    disk(monkeypatch, **changes)
    found = space.check_disk_space([tmp_path, tmp_path])
    assert (said in found.warning, bool(found.warning)) == (True, bool(said))
    assert found.warning.count(str(tmp_path)) <= 1  # one disk is told of once


def test_an_inaccessible_folder_causes_a_warning(tmp_path: Path) -> None:
    assert str(tmp_path / "gone") in space.check_disk_space([tmp_path, tmp_path / "gone"]).warning


@pytest.mark.parametrize(("buffer_mib", "low_gib"), [(0, 2), (256, 5), (1024, 14)])
def test_the_warning_threshold_includes_space_for_a_compaction(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, buffer_mib: int, low_gib: int
) -> None:
    (tmp_path / "chain").mkdir()
    chain = space.CompactionSettings(tmp_path / "chain", buffer_mib * space.MIB)
    for free, is_warned in ((low_gib * GIB, False), (low_gib * GIB - 1, True)):
        disk(monkeypatch, f_bavail=free, f_frsize=1)
        assert bool(space.check_disk_space([tmp_path], chain).warning) == is_warned


def test_a_disk_without_the_chain_needs_no_space_for_a_compaction(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    disk(monkeypatch, f_bavail=3 * GIB, f_frsize=1)
    elsewhere: Any = SimpleNamespace(stat=lambda: SimpleNamespace(st_dev=tmp_path.stat().st_dev + 1))
    assert not space.check_disk_space([tmp_path], space.CompactionSettings(elsewhere, GIB)).warning
