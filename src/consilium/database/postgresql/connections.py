"""Open connections to the primary, and end those on which the server has gone silent.

TCP keepalives cannot detect a frozen server or proxy, because its kernel still answers. A fixed timeout would end long
statements. A connection that hears nothing therefore asks over a second connection whether its statement still runs.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Any, Final, NamedTuple

import psycopg
from psycopg.conninfo import conninfo_attempts

from consilium.database.postgresql import address, causes
from consilium.ledger.errors import Refused
from consilium.runtime.clock import stopwatch_s

SILENCE_TIMEOUT_S: Final = 10.0
"""How long a connection may hear nothing before it asks what its session is doing."""
BRIEF_TIMEOUT_S: Final = 10.0
"""How long a connection that only runs short statements waits for an answer."""
FAILED_INQUIRIES_MAX: Final = 2
"""After this many consecutive inquiries reach no primary, a connection gives up. A busy server may miss one."""
STATEMENT_TIMEOUT_S: Final = 3_600.0
"""How long a statement may run without an answer, even if the server confirms that it runs."""
POOLING_PROBES: Final = 4

_IDENTIFY: Final = "SELECT pg_backend_pid(), extract(epoch FROM pg_postmaster_start_time())::text"
_SERVER_KEEPALIVES: Final = """
SELECT set_config(name, wanted, false) FROM pg_show_all_settings()
JOIN (VALUES ('tcp_keepalives_idle', '10'), ('tcp_keepalives_interval', '5'), ('tcp_keepalives_count', '3'),
    ('tcp_user_timeout', '25000')) AS defaults (name, wanted) USING (name)
WHERE source = 'default'
"""
"""Makes the server end the session of a client whose machine has gone, and so release its locks."""
# A hardened server denies access to the views `pg_settings` and `pg_stat_activity`, but not to their functions.
_SESSION: Final = (
    "FROM pg_stat_get_activity(%s) WHERE extract(epoch FROM pg_postmaster_start_time())::text = %s"
)
_WAITS_FOR_CLIENT: Final = (
    "(state LIKE 'idle%%' OR wait_event_type = 'Client') "
    "AND state_change < clock_timestamp() - interval '1 second'"
)
_ACTIVITY: Final = f"SELECT wait_event, {_WAITS_FOR_CLIENT} {_SESSION}"
_END_IF_STALLED: Final = (
    f"SELECT pg_terminate_backend(pid) {_SESSION} AND xact_start IS NOT NULL AND {_WAITS_FOR_CLIENT}"
)
_SERVER_REFUSES_LOGIN: Final = ("FATAL:", "no password supplied", "no more connections allowed")
"""A server that has too many connections, or whose password has changed, still serves its existing sessions."""


class ServerSession(NamedTuple):
    """The process that serves a connection, and the start time that tells its server from any other."""

    process_id: int
    server_started: str


class WatchedConnection(psycopg.Connection[Any]):
    """A connection that fails as if it had been cut if its server goes silent."""

    connector: Connector
    session: ServerSession | None = None
    """None for a connection that only runs short statements, and therefore gives up without asking."""
    has_unreplicated_commit = False
    """Whether the server has reported a commit as successful without waiting for its synchronous standby."""
    _silence_cause = ""
    _failed_inquiries = 0

    def handle_notice(self, notice: psycopg.errors.Diagnostic) -> None:
        """Detect a cancelled wait for the standby. The server only warns of it, in the operator's language."""
        if notice.source_function == "SyncRepWaitForLSN":
            self.has_unreplicated_commit = True

    def wait(self, gen: Any, *args: Any, **kwargs: Any) -> Any:
        """Run one exchange with the server. The driver sends every statement through this method."""
        try:
            return super().wait(self._watch(gen), *args, **kwargs)
        except psycopg.OperationalError:
            if self._silence_cause:
                raise psycopg.OperationalError(self._silence_cause) from None
            raise

    def _watch(self, exchange: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
        """Relay the driver's exchange. The driver resumes it with a false value if a short wait has brought nothing."""
        heard_s = asked_s = stopwatch_s()
        cause = ""
        timeout_s = BRIEF_TIMEOUT_S if self.session is None else SILENCE_TIMEOUT_S
        try:
            awaited_events = next(exchange)
            while True:
                ready_events = yield awaited_events
                if ready_events:
                    heard_s, cause, self._failed_inquiries = stopwatch_s(), "", 0
                elif cause:  # The answer has not arrived during the inquiry either.
                    self._cut(cause)
                elif stopwatch_s() - max(heard_s, asked_s) > timeout_s:
                    cause, asked_s = self._diagnose(stopwatch_s() - heard_s), stopwatch_s()
                awaited_events = exchange.send(ready_events)
        except StopIteration as finished:
            return finished.value

    def _diagnose(self, silent_s: float) -> str:
        """Return why no answer will come, or an empty string if the statement still runs."""
        silence = "the server has stopped answering"
        if self.session is None or silent_s > STATEMENT_TIMEOUT_S:
            return silence
        try:
            cause, self._failed_inquiries = self.connector.examine(self.session), 0
        except psycopg.Error as error:
            is_alive = any(words in str(error) for words in _SERVER_REFUSES_LOGIN)
            self._failed_inquiries = 0 if is_alive else self._failed_inquiries + 1
            if self._failed_inquiries < FAILED_INQUIRIES_MAX:
                return ""
            cause = f"a new connection fails too: {causes.describe(error)}"
        return cause and f"{silence}, and {cause}"

    def _cut(self, cause: str) -> None:
        """Shut the socket down, so that the driver and the pool see an ordinary lost connection."""
        self._silence_cause = cause
        with suppress(OSError), socket.socket(fileno=os.dup(self.fileno())) as duplicate:
            duplicate.shutdown(socket.SHUT_RDWR)
        if self.session is not None and cause.endswith(causes.NOT_RELAYED):
            self.connector.end_if_stalled(self.session)


class Connector:
    """Opens connections for one connection string. Its methods block, and raise the driver's errors."""

    def __init__(self, connection_string: str, password: str) -> None:
        """Raises Refused `config.invalid_value` if libpq does not accept the string."""
        self._parameters = address.parse(connection_string) | ({"password": password} if password else {})
        self.name = address.display_name(self._parameters)
        self._last_server: tuple[object, ...] = ()
        self._has_session_pooling = False

    def connect(self, **driver_options: Any) -> WatchedConnection:
        """Open a connection for any statement. Raises Refused `database.pooling` if it has no session of its own."""
        connection = self.connect_briefly(**driver_options)
        try:
            session = _identify(connection)
            # A pooler announces a process id of its own.
            if session.process_id != connection.info.backend_pid and not self._has_session_pooling:
                self._require_session_pooling(connection)
            connection.execute(_SERVER_KEEPALIVES)
        except BaseException:
            connection.close()
            raise
        connection.connector, connection.session = self, session
        return connection

    def connect_briefly(self, **driver_options: Any) -> WatchedConnection:
        """Open a connection for short statements.

        The primary that answered last is tried first, so that a silent host does not delay every connection.
        """
        parameters = address.with_defaults(self._parameters)
        try:
            attempts = conninfo_attempts(parameters)
        except UnicodeError:
            raise psycopg.OperationalError("the host name is not valid") from None
        if parameters["target_session_attrs"] in ("read-write", "primary"):
            attempts.sort(key=lambda attempt: _server_of(attempt) != self._last_server)
        failures = []
        for attempt in attempts:
            options: dict[str, Any] = {**attempt, **driver_options}
            try:
                connection = WatchedConnection.connect(autocommit=True, **options)
            except psycopg.Error as error:
                failures.append(causes.describe(error))
            else:
                self._last_server = _server_of(attempt)
                connection.add_notice_handler(connection.handle_notice)
                return connection
        raise psycopg.OperationalError("; ".join(dict.fromkeys(failures)))

    def examine(self, session: ServerSession) -> str:
        """Return why a session will not answer, or an empty string if it is working."""
        with self._as_login_role() as connection:
            row = connection.execute(_ACTIVITY, session).fetchone()
        if row is None:
            return "the session does not exist on the current primary"
        wait_event, waits_for_client = row
        if wait_event == "SyncRep":
            return causes.NO_STANDBY
        return causes.NOT_RELAYED if waits_for_client else ""

    def end_if_stalled(self, session: ServerSession) -> None:
        """End the session of a lost connection if it waits inside a transaction, because it may hold the write lock.

        A commit that waits for a standby is left alone, because ending it would show its changes before they are
        replicated. If this call fails, the server's own timeout ends the session later.
        """
        with suppress(psycopg.Error), self._as_login_role() as connection:
            connection.execute(_END_IF_STALLED, session)

    @contextmanager
    def _as_login_role(self) -> Iterator[WatchedConnection]:
        """Yield a connection that can see the user's other sessions, which a default `role` would hide."""
        with closing(self.connect_briefly()) as connection:
            connection.execute("BEGIN; SET LOCAL ROLE NONE")
            yield connection
            connection.execute("COMMIT")

    def _require_session_pooling(self, connection: WatchedConnection) -> None:
        """Check that two connections each keep a session of their own. This leaves no state in a shared session."""
        with closing(self.connect_briefly()) as other:
            pairs = {(_identify(connection), _identify(other)) for _ in range(POOLING_PROBES)}
        if len(pairs) > 1 or any(first == second for first, second in pairs):
            raise Refused("database.pooling", f"{self.name}: {causes.POOLING}")
        self._has_session_pooling = True


def driver_of(connection: Any) -> WatchedConnection:
    """Return the driver's connection behind one of SQLAlchemy's."""
    driver: WatchedConnection = connection.connection.dbapi_connection
    return driver


def _identify(connection: WatchedConnection) -> ServerSession:
    return ServerSession(*connection.execute(_IDENTIFY, prepare=False).fetchall()[0])


def _server_of(attempt: dict[str, Any]) -> tuple[object, ...]:
    return attempt.get("host"), attempt.get("hostaddr"), attempt.get("port")
