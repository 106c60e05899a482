"""Files that commands write, and refusals before anything is done that cannot be done twice."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from consilium.client import user_files as written
from consilium.client.user_files import named_file
from consilium.ledger.errors import Refused


def code_of(act: Callable[[], object]) -> str:
    with pytest.raises(Refused) as refused:
        act()
    return refused.value.code


def test_write_new_does_not_overwrite_an_existing_file(tmp_path: Path) -> None:
    path = tmp_path / "new"
    written.require_free(path)
    written.write_new(path, b"one", 0o600)
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"one", 0o600)
    assert code_of(lambda: written.write_new(path, b"two")) == "cli.unwritable"
    assert code_of(lambda: written.require_free(tmp_path / "other", path)) == "cli.unwritable"
    assert path.read_bytes() == b"one"
    written.write_over(path, b"two")
    assert path.read_bytes() == b"two"


def test_an_unwritable_path_is_reported(tmp_path: Path) -> None:
    blocking = tmp_path / "file"
    blocking.write_bytes(b"")
    for path in (tmp_path / "none" / "new", blocking / "new"):
        assert code_of(partial(written.require_free, path)) == "cli.unwritable"
        assert code_of(partial(written.write_over, path, b"")) == "cli.unwritable"
    assert code_of(lambda: written.private_folder(blocking / "new")) == "cli.unwritable"


def test_a_private_folder_is_accessible_only_to_its_owner(tmp_path: Path) -> None:
    folder = tmp_path / "one" / "two"
    written.private_folder(folder)
    written.private_folder(folder)
    assert folder.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("text", ["", "ä" * 200, "a" * 5_000, "a\0b", "https://ledger.example/#ABCD"])
def test_pasted_text_is_not_treated_as_a_file_name(text: str) -> None:
    assert named_file(text) is None


def test_named_file_returns_only_existing_regular_files(tmp_path: Path) -> None:
    path = tmp_path / "card.html"
    assert named_file(str(path)) is None
    path.touch()
    assert named_file(str(path)) == path
    assert named_file(str(tmp_path)) is None
