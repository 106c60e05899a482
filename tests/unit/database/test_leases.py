"""A lease has one holder, and passes on when it expires or is released."""

import asyncio

import pytest
import sqlalchemy as sa

from consilium.database import StoreSchema, leases
from consilium.database.leases import Lease, LeaseTable
from consilium.ledger.errors import Refused

LEASE_MS = 8_000
SCHEMA = StoreSchema("example")


def lease_table(name, kind, *, nullable=False, until="until_ms", **options):
    key, holder = sa.Column("key", kind, primary_key=True), sa.Column("holder", kind, nullable=nullable)
    table = SCHEMA.table(name, key, holder, sa.Column(until, sa.BigInteger, nullable=False))
    return table, LeaseTable(table, LEASE_MS, until_column=until, **options)


JOBS, JOB_LEASES = lease_table("jobs", sa.Text)
KINDS = {
    "rows that are only leases": (*lease_table("charts", sa.LargeBinary), str.encode, 0),
    "rows that stay": (*lease_table("queue", sa.LargeBinary, nullable=True, keeps_rows=True), str.encode, 2),
    "rows that need a holder": (*lease_table("calls", sa.Text, until="held_ms", keeps_rows=True), str, 2),
}


@pytest.fixture
def now_ms(database, monkeypatch):
    """Prepare the tables, and provide the leases' clock as a list of one number."""
    database.prepare(SCHEMA)
    clock = [1_000]
    monkeypatch.setattr(leases, "wall_ms", lambda: clock[0])
    monkeypatch.setattr(leases, "monotonic_s", lambda: clock[0] / 1_000)
    return clock


def acquire(database, table, key, holder):
    with database.write() as transaction:
        return table.acquire(transaction, key, holder)


def holder_of(database, table, key):
    with database.read() as transaction:
        return table.holder_of(transaction, key)


def test_another_holder_gets_a_lease_only_after_its_expiry_or_release(database, now_ms):
    first, second = Lease(database, JOB_LEASES, "job"), Lease(database, JOB_LEASES, "job")

    def holders_after(milliseconds, *renewing):
        now_ms[0] += milliseconds
        for lease in renewing:
            lease.renew()
        return first.is_held, second.is_held

    assert holders_after(0, first, second) == (True, False)
    assert holders_after(LEASE_MS - 1, second, first) == (True, False)
    assert holders_after(LEASE_MS - 1, second) == (True, False)
    assert holders_after(1, second, first) == (False, True)
    second.release()
    assert holders_after(0, second, first) == (True, False)


def test_only_its_holder_renews_and_releases_a_lease(database, now_ms):
    for _, table, encode, _ in KINDS.values():
        key, first, second = map(encode, ("key", "first", "second"))
        assert acquire(database, table, key, first)
        now_ms[0] += LEASE_MS - 1
        table.renew(database, [key], first)
        now_ms[0] += LEASE_MS - 1
        table.renew(database, [key], second)
        table.release(database, key, second)
        assert not acquire(database, table, key, second)
        now_ms[0] += 1
        assert holder_of(database, table, key) is None
        assert acquire(database, table, key, second)
        table.release(database, key, second)
        table.renew(database, [key], second)  # A late renewal does not bring a released lease back.
        assert acquire(database, table, key, first)


def test_a_holder_that_stops_frees_only_its_own_leases(database, now_ms):
    for rows, table, encode, rows_kept in KINDS.values():
        for key, holder in (("a", "first"), ("b", "first"), ("c", "second")):
            assert acquire(database, table, encode(key), encode(holder))
        table.release_all(database, encode("first"))
        assert [holder_of(database, table, encode(key)) for key in "abc"] == [None, None, encode("second")]
        for holder, count in (("first", rows_kept), ("second", rows_kept + 1)):
            with database.read() as transaction:
                available = rows.select().where(table.is_available)
                assert len(transaction.execute(available, table.parameters(encode(holder))).all()) == count


async def test_background_lease_renewal_survives_a_failure_and_stops_when_its_context_exits(
    database, now_ms, monkeypatch
):
    monkeypatch.setattr(leases, "RENEW_EVERY_S", 0.001)
    write_grouped, failures, renewed = database.write_grouped, [Refused("database.locked")], asyncio.Event()

    async def fail_once(*arguments):
        if failures:
            raise failures.pop()
        await write_grouped(*arguments)
        renewed.set()

    monkeypatch.setattr(database, "write_grouped", fail_once)
    assert acquire(database, JOB_LEASES, "job", "first")
    now_ms[0] += LEASE_MS - 1
    async with asyncio.timeout(30), JOB_LEASES.renewing(database, "job", "first"):
        await renewed.wait()
    assert f"{JOBS.name}.lease" not in [task.get_name() for task in asyncio.all_tasks()]
    now_ms[0] += 1
    assert holder_of(database, JOB_LEASES, "job") == "first"
