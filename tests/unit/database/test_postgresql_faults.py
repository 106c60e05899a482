"""A real PostgreSQL server is cut off, frozen, demoted, pooled and misconfigured."""

import asyncio
import threading
from contextlib import ExitStack, closing
from functools import partial

import psycopg
import pytest

from consilium.client.wallet import Wallet
from consilium.database import checking, open_database
from consilium.database.backends import PostgresqlBackend
from consilium.database.postgresql import commits, connections
from consilium.database.schema import CORE
from consilium.database.write_probe import probe_writes
from consilium.ledger.errors import Refused
from tests.database_proxies import FaultyProxy, running_pgbouncer
from tests.databases import REPLICATION_SETTINGS, institution_config, running_postgresql

pytestmark = pytest.mark.integration
on_postgresql = pytest.mark.parametrize("database_url", ["postgresql"], indirect=True)


def query(url, statement):
    with psycopg.connect(url, autocommit=True) as connection:
        cursor = connection.execute(statement)
        return [row[0] for row in cursor] if cursor.description else None


def write(backend, statement):
    with backend.transaction(write=True) as connection:
        connection.exec_driver_sql(statement)


def count(database):
    with database.write() as transaction:
        return transaction.next_number("test")


@pytest.fixture
def proxied(postgresql, database_url):
    """Provide a proxy, and a backend behind it whose database has the table `numbers`."""
    query(database_url, "CREATE TABLE numbers (number int)")
    with FaultyProxy(postgresql.port) as proxy:
        url = database_url.replace(f":{postgresql.port}/", f":{proxy.port}/")
        with closing(PostgresqlBackend(url)) as backend:
            yield proxy, backend


@on_postgresql
def test_a_write_whose_commit_is_cut_succeeds_exactly_if_it_is_stored(proxied, database_url, monkeypatch):
    monkeypatch.setattr(commits, "OUTCOME_TIMEOUT_S", 120)
    proxy, backend = proxied
    for number, fault in enumerate(
        ("lose request", "lose answer", "lose request", "hold request", "lose answer")
    ):
        proxy.at_commit = fault
        if fault == "lose answer":
            write(backend, f"INSERT INTO numbers VALUES ({number})")
        else:
            with pytest.raises(Refused, match=r"database\.unreachable") as raised:
                write(backend, f"INSERT INTO numbers VALUES ({number})")
            assert "may have been stored" not in raised.value.detail
        assert not proxy.at_commit
    assert query(database_url, "SELECT number FROM numbers ORDER BY number") == [1, 4]

    monkeypatch.setattr(commits, "OUTCOME_TIMEOUT_S", 0)
    proxy.at_commit, proxy.after_cut = (
        "lose answer",
        partial(setattr, backend._connector, "connect_briefly", refuse),
    )
    with pytest.raises(Refused, match="may have been stored"):
        write(backend, "INSERT INTO numbers VALUES (5)")


def refuse():
    raise psycopg.OperationalError("connection refused")


@on_postgresql
def test_a_silent_connection_is_given_up_and_a_long_statement_is_not(proxied, database_url, monkeypatch):
    proxy, backend = proxied
    examine, was_examined = backend._connector.examine, threading.Event()

    def examine_patiently(session):
        with monkeypatch.context() as patch:
            patch.setattr(connections, "SILENCE_TIMEOUT_S", 60)
            cause = examine(session)
        was_examined.set()
        return cause

    monkeypatch.setattr(backend._connector, "examine", examine_patiently)
    with (
        psycopg.connect(database_url, autocommit=True) as rival,
        backend.transaction(write=True) as connection,
    ):
        rival.execute("SELECT pg_advisory_lock(1)")
        unlocking = threading.Thread(target=lambda: (was_examined.wait(60), rival.close()))
        unlocking.start()
        with monkeypatch.context() as patch:
            patch.setattr(connections, "SILENCE_TIMEOUT_S", 1.5)
            connection.exec_driver_sql("INSERT INTO numbers SELECT 1 FROM pg_advisory_xact_lock(1)")
        unlocking.join()
    assert was_examined.is_set()

    def freeze_during_a_write():
        with backend.transaction(write=True) as connection, monkeypatch.context() as patch:
            patch.setattr(connections, "SILENCE_TIMEOUT_S", 1.5)
            proxy.freeze()
            connection.exec_driver_sql("INSERT INTO numbers VALUES (2)")

    with pytest.raises(Refused, match=r"database\.unreachable.*stopped answering.*proxy"):
        freeze_during_a_write()
    write(backend, "INSERT INTO numbers VALUES (3)")  # The frozen session has lost the write lock.
    assert query(database_url, "SELECT number FROM numbers ORDER BY number") == [1, 3]


def test_a_connection_to_a_standby_is_never_opened_or_else_discarded():
    with ExitStack() as stack:
        primary = stack.enter_context(running_postgresql(REPLICATION_SETTINGS))
        standby = stack.enter_context(running_postgresql(REPLICATION_SETTINGS, standby_of=primary))
        primary.execute("CREATE TABLE numbers (number int)")
        proxy = stack.enter_context(FaultyProxy(standby.port))
        for choice in ("", "target_session_attrs=any"):
            proxy.target_port = standby.port
            address = f"host=127.0.0.1 port={proxy.port} user=consilium dbname=postgres {choice}"
            backend = stack.enter_context(closing(PostgresqlBackend(address)))
            with pytest.raises(Refused, match=r"database\.unreachable.*standby"):
                write(backend, "CREATE TEMPORARY TABLE scratch ()")
            proxy.target_port = primary.port
            write(backend, "INSERT INTO numbers VALUES (1)")

        # The answer is lost, and the primary crashes. The new primary knows the outcome.
        def promote():
            primary.stop()
            standby.promote()
            standby.execute(
                "SET synchronous_commit = local; ALTER ROLE consilium SET synchronous_commit = local"
            )
            proxy.target_port = standby.port

        backend.disconnect()
        proxy.at_commit, proxy.after_cut = "lose answer", promote
        write(backend, "INSERT INTO numbers VALUES (2)")
        assert query(standby.url("postgres"), "SELECT number FROM numbers ORDER BY number") == [1, 1, 2]


@on_postgresql
async def test_no_write_commits_under_a_lost_lock(database, database_url):
    ways = (database.run, database.write_grouped, asyncio.to_thread)
    with open_database(database.config, database.wallet) as rival:
        async with database.exclusive("source", 60):
            assert [await run(count, database) for run in ways] == [1, 2, 3]
            query(
                database_url,
                "SELECT pg_terminate_backend(pid, 60000) FROM pg_locks WHERE locktype = 'advisory' "
                "AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) GROUP BY pid",
            )
            async with rival.exclusive("source", 60):
                for run in ways:
                    with pytest.raises(Refused, match=r"database\.lock_lost"):
                        await run(count, database)
                assert await rival.run(count, rival) == 4
        assert await database.write_grouped(count, database) == 5


@on_postgresql
async def test_pgbouncer_works_with_session_pooling_and_other_modes_are_named(
    postgresql, database_url, tmp_path
):
    wallet = Wallet.create("")
    with running_pgbouncer(postgresql, database_url.rsplit("/", 1)[1]) as pooler:
        with open_database(institution_config(tmp_path, f"{pooler}/session"), wallet) as database:
            async with database.exclusive("source", 60):
                assert [await database.run(count, database) for _ in range(8)] == list(range(1, 9))
        for mode in ("transaction", "statement"):
            config = institution_config(tmp_path, f"{pooler}/{mode}")
            for attempt in (partial(open_database, config, wallet), partial(checking.probe, config, [])):
                with pytest.raises(Refused, match=r"database\.pooling.*pool_mode"):
                    attempt()


@on_postgresql
def test_errors_name_a_missing_privilege_an_unknown_user_and_a_connection_limit(
    database, database_url, tmp_path
):
    def refusal_for(user):
        config = institution_config(database.folder, database_url.replace("consilium@", f"{user}:secret@"))
        with pytest.raises(Refused) as raised, open_database(config, database.wallet) as limited:
            probe_writes(limited, [CORE])
        assert "secret" not in str(raised.value)
        return str(raised.value)

    assert 'role "clerk" does not exist' in refusal_for("clerk")
    query(database_url, "CREATE ROLE clerk LOGIN CONNECTION LIMIT 0; REVOKE ALL ON SCHEMA public FROM PUBLIC")
    try:
        assert "too many connections" in refusal_for("clerk")
        query(database_url, "ALTER ROLE clerk CONNECTION LIMIT -1")
        for grant, cause in (
            ("USAGE ON SCHEMA public, consilium_keys", "lacks the privilege USAGE on the schema public"),
            ("SELECT ON ALL TABLES IN SCHEMA public, consilium_keys", "permission denied for table"),
            ("USAGE ON SCHEMA public", "lacks the privilege"),
        ):
            message = refusal_for("clerk")
            assert message.startswith("database.denied")
            assert cause in message
            query(database_url, f"GRANT {grant} TO clerk")
    finally:
        query(database_url, "DROP OWNED BY clerk; DROP ROLE clerk")
