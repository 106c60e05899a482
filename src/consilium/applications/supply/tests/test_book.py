"""The inventory's changes, pending transactions and undo records, on both database engines."""

from __future__ import annotations

import asyncio
import sqlite3
import stat
from contextlib import closing
from pathlib import Path

import pytest

from consilium.applications.supply.database.legacy import VERSION_MAX
from consilium.applications.supply.database.records import Pack, PendingPrivateData, PendingTransaction
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.database.unit_of_work import Inventory
from consilium.applications.supply.model import gs1_keys
from consilium.ledger.errors import Refused

LOT = b"l" * 16


def laid(number: int, state: str = "held") -> Pack:
    return Pack("1", str(number), LOT, number, state, "it's", b"", 0)


async def write(book: InventoryDatabase, *packs: Pack) -> None:
    for pack in packs:
        await book.try_change(lambda store, pack=pack: store.packs.put(pack))


def fail_halfway(store) -> None:
    store.packs.put(laid(1, "sold"))
    raise Refused("supply.serial_taken")


async def broken_off(book: InventoryDatabase) -> None:
    async with book.changing():
        await write(book, laid(4))
        raise Refused("rpc.timeout")


async def known(book: InventoryDatabase) -> list[tuple[str, str]]:
    return sorted((one.serial, one.state) for one in await book.ask(lambda store: store.packs.where(lot=LOT)))


async def test_a_tentative_change_is_rolled_back_on_request_or_on_error(database) -> None:
    async with InventoryDatabase(database) as book:
        async with book.changing():
            await write(book, laid(1), laid(2))
            await book.undo_last_change()
            await write(book, laid(3))
            with pytest.raises(Refused, match=r"supply\.serial_taken"):
                await book.try_change(fail_halfway)
        assert await known(book) == [("1", "held"), ("3", "held")]
        with pytest.raises(Refused):
            await broken_off(book)
        assert await known(book) == [("1", "held"), ("3", "held")]


@pytest.mark.parametrize("is_taken", [True, False])
async def test_a_pending_transaction_survives_a_crash_and_can_be_settled(database, *, is_taken: bool) -> None:
    letter = PendingPrivateData(b"place", "page", b"text")
    killed = InventoryDatabase(database)
    await killed.__aenter__()
    async with killed.changing():
        await write(killed, laid(1), laid(2))
    async with killed.changing():
        await write(killed, laid(1, "sold")._replace(inside=""), laid(3))
        await killed.try_change(lambda store: store.packs.delete(laid(2)))
        await killed.keep(PendingTransaction(b"id", b"signed"), [letter])
    async with InventoryDatabase(database) as book:
        assert await book.letters() == []
        waiting = await book.pending_transaction()
        assert waiting == PendingTransaction(b"id", b"signed")
        for _ in range(2):
            await book.settle(b"id", is_committed=is_taken)
        assert await book.pending_transaction() is None
        after = [("1", "sold"), ("3", "held")] if is_taken else [("1", "held"), ("2", "held")]
        assert await known(book) == after
        assert await book.letters() == ([letter] if is_taken else [])
        await book.mark_delivered(letter)
        assert await book.letters() == []
        first = await book.pack(gs1_keys.Pack("1", "1"))
        assert first is not None
        assert first.inside == ("" if is_taken else "it's")
    await killed.__aexit__()


async def test_a_rejection_keeps_the_private_data_of_an_earlier_transaction(database) -> None:
    """Another program may just be about to leave it."""
    earlier, later = (
        PendingPrivateData(b"one", "shipment", b"list"),
        PendingPrivateData(b"two", "shipment", b"list"),
    )
    async with InventoryDatabase(database) as book:
        for letter in (earlier, later):
            async with book.changing():
                await book.keep(PendingTransaction(letter.place, b"signed"), [letter])
            await book.settle(letter.place, is_committed=letter is earlier)
        assert await book.letters() == [earlier]


async def test_a_cancelled_writer_does_not_keep_the_inventory_locked(database) -> None:
    async with InventoryDatabase(database) as first, InventoryDatabase(database) as second:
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


async def test_introducing_a_gln_again_replaces_its_partner(database) -> None:
    async with InventoryDatabase(database) as book:
        await book.introduce("9521003000005", b"a" * 16)
        await book.introduce("9521003000005", b"b" * 16)
        assert await book.partner("9521003000005") == b"b" * 16
        assert await book.partner("9521003000012") is None


async def test_a_newer_or_corrupt_inventory_file_is_rejected_and_left_unchanged(tmp_path: Path) -> None:
    with closing(sqlite3.connect(tmp_path / "newer")) as file, file:
        file.execute(f"PRAGMA user_version = {VERSION_MAX + 1}")
    (tmp_path / "broken").write_bytes(b"no book at all" * 100)
    for name, code in (("newer", "codec.newer_version"), ("broken", "database.not_migrated")):
        before = (tmp_path / name).read_bytes()
        with pytest.raises(Refused) as refused:
            async with InventoryDatabase(tmp_path / name):
                pass
        assert refused.value.code == code
        assert (tmp_path / name).read_bytes() == before


async def test_a_separate_inventory_databases_folder_is_accessible_only_to_its_owner(tmp_path: Path) -> None:
    async with InventoryDatabase(tmp_path / "book") as book:
        assert stat.S_IMODE(book.database.folder.stat().st_mode) == 0o700


async def test_an_uncommitted_inventory_change_is_invisible_and_does_not_block_database_writes(
    database,
) -> None:
    async with InventoryDatabase(database) as book, InventoryDatabase(database) as other:
        async with book.changing():
            await write(book, laid(1))
            await other.introduce("9521003000005", b"a" * 16)
            assert (await known(book), await known(other)) == ([("1", "held")], [])
        assert await known(other) == [("1", "held")]


async def test_a_writer_that_lost_the_lock_commits_nothing(database) -> None:
    async with InventoryDatabase(database) as book:
        stale = Inventory(database)
        stale.run(lambda store: store.packs.put(laid(1, "sold")))
        async with book.changing():
            await write(book, laid(1))
        with pytest.raises(Refused, match=r"database\.locked"):
            stale.commit()
        assert await known(book) == [("1", "held")]


async def test_a_rejected_transaction_also_undoes_the_inventory_changes_made_after_it(database) -> None:
    async with InventoryDatabase(database) as book:
        async with book.changing():
            await write(book, laid(1))
        async with book.changing():
            await write(book, laid(1, "sent"))
            await book.keep(PendingTransaction(b"id", b"signed"))
        async with book.changing():
            await write(book, laid(1, "coming"), laid(2))
        await book.settle(b"id", is_committed=False)
        assert await known(book) == [("1", "held")]
