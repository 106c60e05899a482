"""Named locks and the loading of many keys, on both engines."""

import asyncio
import threading

import pytest

from consilium.database import open_database
from consilium.ledger.errors import Refused


async def test_a_named_lock_excludes_other_holders_but_no_transaction(database):
    with open_database(database.config, database.wallet) as other:
        async with database.exclusive("first", 60), other.exclusive("second", 60):
            for rival in (database, other):
                with pytest.raises(Refused, match=r"database\.locked"):
                    await rival.exclusive("first", 0).__aenter__()
            with other.write() as transaction:
                assert transaction.next_number("test") == 1
        async with other.exclusive("first", 60):
            pass


async def test_a_cancelled_waiter_does_not_keep_the_lock(database, monkeypatch):
    try_lock, cancelled = database.backend.try_lock, threading.Event()
    monkeypatch.setattr(database.backend, "try_lock", lambda name: cancelled.wait() and try_lock(name))
    waiter = asyncio.create_task(database.exclusive("first", 60).__aenter__())
    await asyncio.sleep(0)
    waiter.cancel()
    cancelled.set()
    with pytest.raises(asyncio.CancelledError):
        await waiter
    async with database.exclusive("first", 60):
        pass


def test_a_lock_acquired_during_event_loop_shutdown_is_released(database, monkeypatch):
    started, ending, released = threading.Event(), threading.Event(), []

    def slow_lock(name):
        started.set()
        ending.wait()
        return lambda: released.append(name)

    async def announce_the_end():
        try:
            await asyncio.Event().wait()
        finally:
            ending.set()

    async def main():
        tasks = [asyncio.create_task(database.exclusive("job", 0).__aenter__())]
        tasks.append(asyncio.create_task(announce_the_end()))
        await asyncio.to_thread(started.wait)
        return tasks  # `asyncio.run` cancels them.

    monkeypatch.setattr(database.backend, "try_lock", slow_lock)
    asyncio.run(main())
    assert released == ["job"]


def test_preloaded_patient_keys_encrypt_and_decrypt_without_another_query(database, monkeypatch):
    refs = [database.patient_ref(bytes([number]) * 16) for number in range(3)]
    with database.write() as transaction:
        values = [transaction.encrypt(ref, ref) for ref in refs[:2]]
    with database.read() as transaction:
        transaction.load_keys(refs)
        monkeypatch.setattr(database.keys, "_find", None)
        assert [transaction.decrypt(value) for value in values] == refs[:2]
        assert transaction.decrypt(transaction.encrypt(refs[0], b"new")) == b"new"
