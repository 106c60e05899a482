"""A real PostgreSQL server is cut off, frozen, demoted, pooled and misconfigured."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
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
from tests.support.databases import REPLICATION_SETTINGS, institution_config, running_postgresql
from tests.support.servers.database_proxies import FaultyProxy, running_pgbouncer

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


@pytest.fixture(autouse=True)
def _wait_patiently(monkeypatch):
    """A slow machine must not exceed the limits that these tests do not examine."""
    monkeypatch.setattr(commits, "OUTCOME_TIMEOUT_S", 120)
    monkeypatch.setattr(connections, "BRIEF_TIMEOUT_S", 120)
    monkeypatch.setenv("PGCONNECT_TIMEOUT", "120")


@pytest.fixture
def proxied(postgresql, database_url):
    """Provide a proxy, and a backend behind it whose database has the table `numbers`.

    The server is hardened: the user acts as a group role, and may not read the views of activity and settings.
    """
    query(
        database_url,
        "CREATE TABLE numbers (number int); CREATE ROLE owners; CREATE ROLE member LOGIN IN ROLE owners;"
        "ALTER ROLE member SET role = owners; GRANT ALL ON SCHEMA public TO owners;"
        "GRANT ALL ON numbers TO owners; REVOKE SELECT ON pg_stat_activity, pg_settings FROM PUBLIC",
    )
    try:
        with FaultyProxy(postgresql.port) as proxy:
            url = database_url.replace(f":{postgresql.port}/", f":{proxy.port}/")
            with closing(PostgresqlBackend(url.replace("consilium@", "member@"))) as backend:
                yield proxy, backend
    finally:
        query(
            database_url,
            "GRANT SELECT ON pg_stat_activity, pg_settings TO PUBLIC; DROP OWNED BY owners; DROP ROLE member, owners",
        )


@pytest.mark.extended
@on_postgresql
def test_a_write_whose_commit_is_cut_succeeds_exactly_if_it_is_stored(proxied, database_url, monkeypatch):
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


def refuse(*_):
    raise psycopg.OperationalError("connection refused")


@on_postgresql
def test_a_user_without_the_table_of_commits_can_write(proxied, database_url):
    proxy, backend = proxied
    query(database_url, "REVOKE CREATE ON SCHEMA public FROM owners, PUBLIC")
    write(backend, "INSERT INTO numbers VALUES (1)")
    with closing(PostgresqlBackend(database_url)) as administrator:  # This user creates and owns the table.
        write(administrator, "INSERT INTO numbers VALUES (2)")
    proxy.at_commit = "lose answer"
    with pytest.raises(Refused, match=r"may have been stored.*privileges.*database_commits"):
        write(backend, "INSERT INTO numbers VALUES (3)")

    query(
        database_url, "GRANT ALL ON database_commits TO owners; UPDATE database_commits SET written = 'epoch'"
    )
    proxy.at_commit = "lose answer"
    write(backend, "INSERT INTO numbers VALUES (4)")
    assert query(database_url, "SELECT number FROM numbers ORDER BY number") == [1, 2, 3, 4]
    assert query(database_url, "SELECT count(*) FROM database_commits") == [1]


@pytest.mark.extended
def test_a_commit_that_no_standby_has_confirmed_is_not_acknowledged(monkeypatch):
    with running_postgresql(REPLICATION_SETTINGS) as primary, ThreadPoolExecutor(1) as thread:
        url = primary.url("postgres")
        query(url, "SET synchronous_commit = local; CREATE TABLE numbers (number int)")
        cancel = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
        with closing(PostgresqlBackend(f"{url}?options=-cclient_min_messages=error")) as backend:
            writing = thread.submit(write, backend, "INSERT INTO numbers VALUES (1)")
            while not writing.done() and not query(url, cancel):
                time.sleep(0.02)
            with pytest.raises(Refused, match=r"may have been stored.*synchronous standby"):
                writing.result()

            monkeypatch.setattr(connections, "SILENCE_TIMEOUT_S", 0.1)
            monkeypatch.setattr(commits, "OUTCOME_TIMEOUT_S", 0)
            monkeypatch.setattr(commits, "INQUIRY_LOCK_TIMEOUT_MS", 10)
            with pytest.raises(Refused, match=r"may have been stored.*synchronous standby"):
                write(backend, "INSERT INTO numbers VALUES (2)")
        assert query(url, "SELECT number FROM numbers") == [
            1
        ]  # The second commit still waits, and is invisible.


@pytest.mark.extended
@on_postgresql
def test_a_silent_connection_is_given_up_and_a_long_statement_is_not(proxied, database_url, monkeypatch):
    proxy, backend = proxied
    examine = backend._connector.examine

    def refuse_password(_):
        raise psycopg.OperationalError("FATAL:  password authentication failed")

    with (
        psycopg.connect(database_url, autocommit=True) as rival,
        backend.transaction(write=True) as connection,
        monkeypatch.context() as patch,
    ):

        def examine_as_the_statement_ends(session):
            """The inquiry takes so long that the session is idle, and its answer is waiting in the socket."""
            rival.close()
            while not (cause := examine(session)):
                time.sleep(0.1)
            return cause

        def examine_while_the_statement_waits(session):
            while not query(database_url, "SELECT 1 FROM pg_locks WHERE NOT granted"):
                time.sleep(0.02)
            return examine(session)

        inquiries = [
            refuse,
            examine_while_the_statement_waits,
            refuse,
            refuse_password,
            refuse_password,
            examine_as_the_statement_ends,
        ]
        rival.execute("SELECT pg_advisory_lock(1)")
        connection.exec_driver_sql(
            "SET LOCAL lock_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0"
        )
        patch.setattr(connections, "SILENCE_TIMEOUT_S", 0.1)
        patch.setattr(backend._connector, "examine", lambda session: inquiries.pop(0)(session))
        connection.exec_driver_sql("INSERT INTO numbers SELECT 1 FROM pg_advisory_xact_lock(1)")
    assert not inquiries

    def freeze_during_a_write():
        with backend.transaction(write=True) as connection, monkeypatch.context() as patch:
            patch.setattr(connections, "SILENCE_TIMEOUT_S", 0.1)
            proxy.freeze()
            connection.exec_driver_sql("INSERT INTO numbers VALUES (2)")

    with pytest.raises(Refused, match=r"database\.unreachable.*stopped answering.*proxy"):
        freeze_during_a_write()
    write(backend, "INSERT INTO numbers VALUES (3)")  # The frozen session has lost the write lock.
    assert query(database_url, "SELECT number FROM numbers ORDER BY number") == [1, 3]


@pytest.mark.extended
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
