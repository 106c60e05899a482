"""The file that an institution keeps of its packs."""

from __future__ import annotations

import asyncio
import sqlite3
import stat
from pathlib import Path

import pytest

from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.store.database import (
    BOOK_VERSION,
    InventoryDatabase,
    PendingPrivateData,
    PendingTransaction,
)
from consilium.ledger.errors import Refused

LOT = b"l" * 16


def laid(number: int, state: str = "held") -> str:
    return f"INSERT INTO packs VALUES ('1', '{number}', x'{LOT.hex()}', {number}, '{state}', 'it''s', x'', 0)"


async def write(book: InventoryDatabase, *statements: str) -> None:
    for statement in statements:
        await book.trying(lambda file: file.execute(statement).close())  # noqa: B023


async def broken_off(book: InventoryDatabase) -> None:
    async with book.changing():
        await write(book, laid(4))
        raise Refused("rpc.timeout")


async def known(book: InventoryDatabase) -> list[tuple[str, str]]:
    rows = await book.ask(
        lambda file: file.execute("SELECT serial, state FROM packs ORDER BY serial").fetchall()
    )
    return [tuple(row) for row in rows]


async def test_what_is_tried_can_be_taken_back(tmp_path: Path) -> None:
    async with InventoryDatabase(tmp_path / "book") as book:
        async with book.changing():
            await write(book, laid(1), laid(2))
            await book.take_back()
            with pytest.raises(Refused, match=r"supply\.book_unusable"):
                await write(book, laid(3), laid(1))
        assert await known(book) == [("1", "held"), ("3", "held")]
        with pytest.raises(Refused):
            await broken_off(book)
        assert await known(book) == [("1", "held"), ("3", "held")]
    assert stat.S_IMODE((tmp_path / "book").stat().st_mode) == 0o600


@pytest.mark.parametrize("is_taken", [True, False])
async def test_killed_while_the_ledger_decides_it_says_what_is_open(
    tmp_path: Path, *, is_taken: bool
) -> None:
    letter = PendingPrivateData(b"place", "page", b"text")
    killed = InventoryDatabase(tmp_path / "book")
    await killed.__aenter__()
    async with killed.changing():
        await write(killed, laid(1), laid(2))
    async with killed.changing():
        await write(killed, "UPDATE packs SET state = 'sold', inside = '' WHERE place = 1", laid(3))
        await write(killed, "DELETE FROM packs WHERE place = 2")
        await killed.keep(PendingTransaction(b"id", b"signed"), [letter])
    async with InventoryDatabase(tmp_path / "book") as book:
        assert await book.letters() == []
        waiting = await book.waiting()
        assert waiting == PendingTransaction(b"id", b"signed")
        for _ in range(2):
            await book.settle(b"id", is_taken=is_taken)
        assert await book.waiting() is None
        after = [("1", "sold"), ("3", "held")] if is_taken else [("1", "held"), ("2", "held")]
        assert await known(book) == after
        assert await book.letters() == ([letter] if is_taken else [])
        await book.left(letter)
        assert await book.letters() == []
        first = await book.pack(gs1_keys.Pack("1", "1"))
        assert first is not None
        assert first.inside == ("" if is_taken else "it's")
    await killed.__aexit__()


async def test_a_refusal_takes_no_letter_of_an_earlier_act(tmp_path: Path) -> None:
    """Another program may just be about to leave it."""
    earlier, later = (
        PendingPrivateData(b"one", "shipment", b"list"),
        PendingPrivateData(b"two", "shipment", b"list"),
    )
    async with InventoryDatabase(tmp_path / "book") as book:
        for letter in (earlier, later):
            async with book.changing():
                await book.keep(PendingTransaction(letter.place, b"signed"), [letter])
            await book.settle(letter.place, is_taken=letter is earlier)
        assert await book.letters() == [earlier]


async def test_who_gives_up_leaves_the_book_to_others(tmp_path: Path) -> None:
    async with InventoryDatabase(tmp_path / "book") as first, InventoryDatabase(tmp_path / "book") as second:
        async with second.changing():
            waiting = asyncio.create_task(broken_off(first))
            await asyncio.sleep(0)
            waiting.cancel()
        with pytest.raises(asyncio.CancelledError):
            await waiting
        async with second.changing():
            await write(second, laid(1))
        async with first.changing():
            await write(first, laid(2))
        assert await known(first) == [("1", "held"), ("2", "held")]


async def test_partners_have_several_places(tmp_path: Path) -> None:
    async with InventoryDatabase(tmp_path / "book") as book:
        await book.introduce("9521003000005", b"a" * 16)
        await book.introduce("9521003000005", b"b" * 16)
        assert await book.partner("9521003000005") == b"b" * 16
        assert await book.partner("9521003000012") is None


async def test_a_newer_or_broken_book_is_left_alone(tmp_path: Path) -> None:
    with sqlite3.connect(tmp_path / "newer") as file:
        file.execute(f"PRAGMA user_version = {BOOK_VERSION + 1}")
    (tmp_path / "broken").write_bytes(b"no book at all" * 100)
    for name, code in (("newer", "codec.newer_version"), ("broken", "supply.book_unusable")):
        before = (tmp_path / name).read_bytes()
        with pytest.raises(Refused) as refused:
            async with InventoryDatabase(tmp_path / name):
                pass
        assert refused.value.code == code
        assert (tmp_path / name).read_bytes() == before
