"""A process reuses its PostgreSQL sessions for bursts of calls and for named locks, and ends the unused ones."""

import threading
import time
from contextlib import ExitStack, closing

import psycopg
import pytest

from consilium.database.backends import CONNECTIONS_MAX, IDLE_CONNECTIONS_MAX, PostgresqlBackend
from consilium.database.postgresql import pool
from consilium.ledger.errors import Refused

pytestmark = [pytest.mark.integration, pytest.mark.parametrize("database_url", ["postgresql"], indirect=True)]

SESSIONS = "SELECT pid FROM pg_stat_activity WHERE application_name = 'pools'"
LOCK_HOLDERS = f"SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND pid IN ({SESSIONS})"


@pytest.fixture
def backend(database_url):
    """Provide a backend whose sessions have a name, which also keeps the fixtures from recycling them."""
    with closing(PostgresqlBackend(f"{database_url}?application_name=pools")) as opened:
        yield opened


def query(url, statement):
    with psycopg.connect(url, autocommit=True) as connection:
        return {row[0] for row in connection.execute(statement)}


def wait_for_session_count(url, session_count):
    while len(query(url, SESSIONS)) != session_count:
        time.sleep(0.01)


def run_burst(backend, call_count):
    """Overlap transactions, as a process does when it resumes after a pause, and return their sessions."""
    with ExitStack() as stack:
        connections = [stack.enter_context(backend.transaction(write=False)) for _ in range(call_count)]
        return {connection.exec_driver_sql("SELECT pg_backend_pid()").scalar() for connection in connections}


def release_all(locks):
    for release in locks:
        release()
    for thread in threading.enumerate():
        if thread.name == "database lock":
            thread.join()


def run_jobs(backend, url, job_count):
    """Hold one lock for each job at the same time, release them, and return their sessions."""
    locks = [backend.try_lock(f"job-{number}") for number in range(job_count)]
    holders = query(url, LOCK_HOLDERS)
    release_all(locks)
    assert (len(holders), query(url, LOCK_HOLDERS)) == (job_count, set())
    return holders


def test_bursts_reuse_their_sessions_until_the_busy_period_is_over(backend, database_url, monkeypatch):
    sessions = run_burst(backend, CONNECTIONS_MAX)
    run_burst(backend, 1)
    assert run_burst(backend, CONNECTIONS_MAX) == sessions
    monkeypatch.setattr(pool, "SURPLUS_IDLE_S", 0)
    assert run_burst(backend, 1) < sessions
    wait_for_session_count(database_url, IDLE_CONNECTIONS_MAX)
    assert len(run_burst(backend, CONNECTIONS_MAX)) == CONNECTIONS_MAX


def test_locks_reuse_their_sessions_which_then_do_not_expire(backend, database_url):
    assert run_jobs(backend, database_url, 3) == run_jobs(backend, database_url, 3)
    with backend._lock_engine.connect() as connection:
        assert connection.exec_driver_sql("SHOW idle_session_timeout").scalar() == "0"


def test_idle_sessions_that_the_server_has_ended_are_replaced(backend, database_url):
    sessions = run_burst(backend, 6) | run_jobs(backend, database_url, 3)
    query(database_url, f"SELECT pg_terminate_backend(pid, 60000) FROM ({SESSIONS}) AS sessions")
    assert not sessions & (run_jobs(backend, database_url, 3) | run_burst(backend, 6))


def test_locks_leave_a_server_that_refuses_writes(backend, database_url):
    sessions = run_jobs(backend, database_url, 2)
    with pytest.raises(Refused, match="read-only"), backend.transaction(write=False) as connection:
        connection.exec_driver_sql("CREATE TABLE numbers (number int)")
    assert not sessions & run_jobs(backend, database_url, 2)


def test_closing_ends_every_session_even_if_a_lock_is_released_later(backend, database_url):
    run_burst(backend, 6)
    run_jobs(backend, database_url, 3)
    lock = backend.try_lock("late")
    backend.close()
    wait_for_session_count(database_url, 1)
    release_all([lock])
    wait_for_session_count(database_url, 0)
    assert query(database_url, LOCK_HOLDERS) == set()
