"""The address book: names stay, ids that were shown come and go, and nothing that somebody wrote into it is lost."""

from __future__ import annotations

import stat
from pathlib import Path

import pytest

from consilium.client.address_book import SHOWN_MAX, AddressBook, book_path
from consilium.ledger.errors import Refused

ANNA, BERT = b"\x01" * 16, b"\x02" * 16


def ids(count: int, first: int = 0) -> list[bytes]:
    return [one.to_bytes(32, "big") for one in range(first, first + count)]


def test_names_and_displayed_ids_are_stored_in_an_owner_only_file(tmp_path: Path) -> None:
    book = AddressBook(tmp_path / "new" / "names")
    assert (book.entries(), book.is_writable()) == ([], True)
    book.remember([BERT, BERT])
    book.set_name(ANNA, "St. \u202eAnna\n")
    book.set_name(ANNA, "Anna's")
    assert [(one.id, one.name, one.is_own) for one in book.entries()] == [
        (ANNA, "Anna's", True),
        (BERT, "", False),
    ]
    assert stat.S_IMODE(book.path.stat().st_mode) == 0o600
    assert stat.S_IMODE(book.path.parent.stat().st_mode) == 0o700
    book.forget(ANNA)
    assert [one.id for one in book.entries()] == [BERT]


def test_the_oldest_unnamed_entries_are_dropped(tmp_path: Path) -> None:
    book = AddressBook(tmp_path / "names")
    book.path.write_text("# mine\nnonsense\n")
    book.set_name(ANNA, "Anna")
    book.remember(ids(SHOWN_MAX))
    book.remember(ids(2, SHOWN_MAX))
    known = [one.id for one in book.entries()]
    assert known == [ANNA, *ids(SHOWN_MAX, 2)]
    assert book.path.read_text().startswith("# mine\nnonsense\n")


def test_an_invalid_name_is_rejected(tmp_path: Path) -> None:
    for name in ("", "\u200b", "9f3e4c21"):
        with pytest.raises(Refused, match=r"cli\.bad_value"):
            AddressBook(tmp_path / "names").set_name(ANNA, name)


def test_the_address_book_path_comes_from_the_environment() -> None:
    assert book_path({"CONSILIUM_NAMES": "/x/y", "HOME": "/h"}) == Path("/x/y")
    assert book_path({"XDG_STATE_HOME": "/s", "HOME": "/h"}) == Path("/s/consilium/names")
    assert book_path({"HOME": "/h"}) == Path("/h/.local/state/consilium/names")
