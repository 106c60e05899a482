"""A site's book: what it wrote is there, whatever ended the program, and a second one waits."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from consilium.applications.trials import store as books
from consilium.applications.trials.model.private_data import Entry
from consilium.applications.trials.store import Batch, Person, SiteLog
from consilium.testkit.memory.network import code_of

WHO = bytes(16)


def entry(number: int, of: int | None = None, reason: str = "") -> Entry:
    return Entry(number, WHO, "pain", str(number), of, reason, "Dr Lee", 1_700_000_000_000, bytes(16))


async def test_what_a_crash_left_of_a_line_is_dropped(tmp_path: Path) -> None:
    path = tmp_path / "south.book"
    async with SiteLog(path) as book:
        await book.know(Person(participant=WHO, name="P01"))
        await book.add(entry(1))
        await book.keep(Batch(1, 1, b"sealed"))
    with path.open("ab") as file:
        file.write(b'{"entry":"abc')
    async with SiteLog(path) as book:
        await book.add(entry(2, 1, "misread"))
    async with SiteLog(path) as book:
        assert [one.number for one in book.entries] == [1, 2]
        assert (book.person(" p01 "), book.batches[1].sealed) == (book.people[WHO], b"sealed")
    assert path.stat().st_mode & 0o077 == 0


async def test_an_entry_follows_the_one_before_it(tmp_path: Path) -> None:
    async with SiteLog(tmp_path / "south.book") as book:
        await book.add(entry(1))
        for wrong, code in (
            (entry(1), "trials.broken_trail"),
            (entry(3), "trials.broken_trail"),
            (entry(2, 7, "why"), "trials.broken_trail"),
            (entry(2, 1, " "), "trials.no_reason"),
        ):
            assert await code_of(book.add(wrong)) == code
        assert len(book.entries) == 1


async def test_two_programs_do_not_write_at_once(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(books, "LOCAL_WAIT", books.LOCAL_WAIT._replace(attempts=2, first_s=0))
    async with SiteLog(tmp_path / "south.book"):
        assert await code_of(SiteLog(tmp_path / "south.book").__aenter__()) == "trials.bad_book"


async def test_a_damaged_book_is_named_with_its_line(tmp_path: Path) -> None:
    path = tmp_path / "south.book"
    path.write_text('{}\n{"entry":7}\n')
    assert await code_of(SiteLog(path).__aenter__()) == "trials.bad_book"
    assert await code_of(SiteLog(tmp_path / "no" / "folder").__aenter__()) == "trials.bad_book"


async def test_what_could_not_be_read_again_is_not_written(tmp_path: Path) -> None:
    async with SiteLog(tmp_path / "south.book") as book:
        for name in ("", " ", "P" * 201):
            assert await code_of(book.know(Person(participant=WHO, name=name))) == "trials.bad_text"
        for wrong in (
            {"value": "x" * 2_001},
            {"value": "6\x1b"},
            {"by": "M\udcfcller"},
            {"by": ""},
            {"what": " "},
        ):
            assert await code_of(book.add(replace(entry(1), **wrong))) == "trials.bad_text"
        await book.know(Person(participant=WHO, name=" P01 "))
        await book.add(replace(entry(1), value="ü\n" * 1_000))
    async with SiteLog(tmp_path / "south.book") as book:
        assert (len(book.entries), book.person("p01")) == (1, book.people[WHO])
