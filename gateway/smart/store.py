"""The login database: staff, session keys, grants and tokens, in one file with mode 0600.

A *grant* is the result of one login through one application, or of one service authentication. Tokens are stored as
SHA-256 digests, and private keys are encrypted to the institution's wallet. Token lookups are served from memory.

Refresh tokens are single-use. Reuse indicates theft, so it revokes the whole grant (RFC 9700, section 4.14.2).
"""

from __future__ import annotations

import hashlib
import secrets
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE

STORE_FILE: Final = "logins.sqlite"
LOCK_TIMEOUT_S: Final = 10.0
GRANTS_MAX: Final = 20_000
"""The maximum number of active grants."""
GRANTS_PER_PERSON_MAX: Final = 64
"""At this limit, a new grant revokes the person's oldest."""
STAFF_MAX: Final = 100_000
SEEN_MAX: Final = 100_000
"""The maximum number of used, unexpired assertions. Further ones are rejected until some expire."""

ACCESS: Final = "access"
REFRESH: Final = "refresh"

_TABLES: Final = """
CREATE TABLE IF NOT EXISTS staff (
    subject TEXT PRIMARY KEY, practitioner BLOB NOT NULL, name TEXT NOT NULL, sealed BLOB
);
CREATE TABLE IF NOT EXISTS shift (
    key BLOB PRIMARY KEY, practitioner BLOB NOT NULL, sealed BLOB NOT NULL, until_ms INTEGER NOT NULL
);
CREATE TABLE IF NOT EXISTS granted (
    id BLOB PRIMARY KEY, client TEXT NOT NULL, practitioner BLOB NOT NULL, scope TEXT NOT NULL, patient BLOB,
    until_ms INTEGER NOT NULL, subject TEXT NOT NULL, name TEXT NOT NULL, login TEXT NOT NULL, browser TEXT NOT NULL
);
CREATE TABLE IF NOT EXISTS token (
    digest BLOB PRIMARY KEY, granted BLOB NOT NULL, kind TEXT NOT NULL, scope TEXT NOT NULL,
    since_ms INTEGER NOT NULL, until_ms INTEGER NOT NULL, used INTEGER NOT NULL
);
CREATE INDEX IF NOT EXISTS token_granted ON token (granted);
CREATE TABLE IF NOT EXISTS seen (digest BLOB PRIMARY KEY, until_ms INTEGER NOT NULL);
"""


class Person(NamedTuple):
    """A staff member: their login `subject` and practitioner id (16 bytes).

    `sealed` is the encrypted root of their wallet, if this endpoint enrolled them.
    """

    subject: str
    practitioner: bytes
    name: str
    sealed: bytes | None = None


class Shift(NamedTuple):
    """A practitioner's session key: its public key and the encrypted root of its wallet."""

    key: bytes
    practitioner: bytes
    sealed: bytes
    until_ms: int


class Grant(NamedTuple):
    """One authorisation of a client. `subject` and `name` are empty for a backend service.

    `login` and `browser` are the identity provider's `sub` and `sid`, used to match a logout.
    """

    id: bytes
    client: str
    practitioner: bytes
    scope: str
    patient: bytes | None
    until_ms: int
    subject: str = ""
    name: str = ""
    login: str = ""
    browser: str = ""


class Token(NamedTuple):
    """A stored token. `scope` may be narrower than its grant's."""

    digest: bytes
    grant: Grant
    kind: str
    scope: str
    since_ms: int
    until_ms: int
    used: bool


def digest(token: str) -> bytes:
    """Return the SHA-256 digest under which a token is stored."""
    return hashlib.sha256(token.encode("utf-8", "surrogatepass")).digest()


class _TokenCache:
    """The in-memory copy of the stored grants and tokens."""

    def __init__(self) -> None:
        self.grants: dict[bytes, Grant] = {}
        self.tokens: dict[bytes, Token] = {}
        self.of_grant: dict[bytes, set[bytes]] = {}

    def keep_grant(self, grant: Grant) -> None:
        self.grants[grant.id] = grant
        self.of_grant[grant.id] = set()

    def keep_token(self, token: Token) -> None:
        self.tokens[token.digest] = token
        self.of_grant[token.grant.id].add(token.digest)

    def drop_grant(self, grant: Grant) -> None:
        self.grants.pop(grant.id, None)
        for name in self.of_grant.pop(grant.id, ()):
            self.tokens.pop(name, None)


class Store:
    """The login database. Methods are thread-safe, may block on disk I/O, and raise Refused `smart.store_unusable`."""

    def __init__(self, folder: Path, clock_ms: Callable[[], int]) -> None:
        self._path = folder / STORE_FILE
        self._clock_ms = clock_ms
        self._turn = threading.RLock()
        self._known = _TokenCache()
        with self._mapped_errors():
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._path.touch(SECRET_MODE)
            self._disk = sqlite3.connect(self._path, timeout=LOCK_TIMEOUT_S, check_same_thread=False)
            self._disk.execute("PRAGMA synchronous = FULL")
            self._disk.execute("PRAGMA secure_delete = ON")
            self._disk.executescript(_TABLES)
        self._version = -1
        self.sweep()

    def close(self) -> None:
        """Close the database."""
        with self._turn:
            self._disk.close()

    # --- staff --------------------------------------------------------------------------------------------------------

    def person(self, subject: str) -> Person | None:
        """Return the staff member with this subject, or None."""
        with self._changing() as disk:
            row = disk.execute(
                "SELECT subject, practitioner, name, sealed FROM staff WHERE subject = ?", (subject,)
            ).fetchone()
        return None if row is None else Person(*row)

    def people(self) -> list[Person]:
        """Return all staff members, ordered by subject."""
        with self._changing() as disk:
            rows = disk.execute(
                "SELECT subject, practitioner, name, sealed FROM staff ORDER BY subject"
            ).fetchall()
        return [Person(*row) for row in rows]

    def put_person(self, person: Person) -> None:
        """Add or replace a staff member, and revoke their existing tokens."""
        with self._changing() as disk:
            (count,) = disk.execute("SELECT count(*) FROM staff").fetchone()
            if count >= STAFF_MAX:
                raise Refused("smart.busy", f"at most {STAFF_MAX} staff members can be registered")
            disk.execute("INSERT OR REPLACE INTO staff VALUES (?, ?, ?, ?)", person)
            self._end_all(disk, [one for one in self._known.grants.values() if one.subject == person.subject])

    def forget_person(self, subject: str) -> bool:
        """Delete a staff member and revoke their tokens. Return whether they existed."""
        with self._changing() as disk:
            found = disk.execute("DELETE FROM staff WHERE subject = ?", (subject,)).rowcount > 0
            self._end_all(disk, [one for one in self._known.grants.values() if one.subject == subject])
        return found

    # --- session keys -------------------------------------------------------------------------------------------------

    def shifts(self, practitioner: bytes) -> list[Shift]:
        """Return a practitioner's unexpired session keys, latest expiry first."""
        with self._changing() as disk:
            rows = disk.execute(
                "SELECT key, practitioner, sealed, until_ms FROM shift WHERE practitioner = ? AND until_ms > ? "
                "ORDER BY until_ms DESC",
                (practitioner, self._clock_ms()),
            ).fetchall()
        return [Shift(*row) for row in rows]

    def put_shift(self, shift: Shift) -> None:
        """Store a session key."""
        with self._changing() as disk:
            disk.execute("INSERT INTO shift VALUES (?, ?, ?, ?)", shift)

    def forget_shift(self, key: bytes) -> None:
        """Delete a session key."""
        with self._changing() as disk:
            disk.execute("DELETE FROM shift WHERE key = ?", (key,))

    # --- grants and tokens ---

    def add_tokens(self, grant: Grant, tokens: dict[str, tuple[str, str, int]], spent: Token | None) -> None:
        """Store tokens, and their grant if it is new. Raises Refused `smart.busy`.

        `tokens` maps each kind to a token, scope and expiry. `spent` is the refresh token that was exchanged.
        """
        with self._changing() as disk:
            if grant.id not in self._known.grants:
                self._begin(disk, grant)
            if spent is not None:
                disk.execute("UPDATE token SET used = 1 WHERE digest = ?", (spent.digest,))
                self._known.tokens[spent.digest] = spent._replace(used=True)
            now_ms = self._clock_ms()
            for kind, (token, scope, until_ms) in tokens.items():
                kept = Token(digest(token), grant, kind, scope, now_ms, until_ms, False)
                row = (kept.digest, grant.id, kind, scope, now_ms, until_ms, 0)
                disk.execute("INSERT INTO token VALUES (?, ?, ?, ?, ?, ?, ?)", row)
                self._known.keep_token(kept)

    def token(self, token: str) -> Token | None:
        """Look up a token in memory. Return None if it is unknown or has expired."""
        found = self._known.tokens.get(digest(token))
        return None if found is None or found.until_ms <= self._clock_ms() else found

    def grants_of(self, practitioner: bytes) -> list[Grant]:
        """Return a practitioner's active grants, from memory."""
        return [one for one in self.standing() if one.practitioner == practitioner]

    def standing(self) -> list[Grant]:
        """Return all active grants, from memory."""
        now_ms = self._clock_ms()
        return [one for one in list(self._known.grants.values()) if one.until_ms > now_ms]

    def end_token(self, token: Token) -> None:
        """Revoke a token, and its grant if no other token remains."""
        with self._changing() as disk:
            disk.execute("DELETE FROM token WHERE digest = ?", (token.digest,))
            self._known.tokens.pop(token.digest, None)
            left = self._known.of_grant.get(token.grant.id, set())
            left.discard(token.digest)
            if not left:
                self._end_all(disk, [token.grant])

    def end(self, grant: Grant) -> None:
        """Revoke a grant and all its tokens."""
        with self._changing() as disk:
            self._end_all(disk, [grant])

    def leave(self, login: str, browser: str) -> set[bytes]:
        """Revoke the grants that match a logout's `sub` and `sid`, either of which may be empty.

        Return their practitioners.
        """
        with self._changing() as disk:
            left = [
                one
                for one in self._known.grants.values()
                if (login or browser)
                and login in ("", one.login)
                and (browser in ("", one.browser) or (login and not one.browser))
            ]
            self._end_all(disk, left)
        return {one.practitioner for one in left}

    # --- assertions ---

    def see(self, client: str, jti: str, until_ms: int) -> bool:
        """Record an assertion's `jti`, and return whether it is new. Raises Refused `smart.busy`."""
        name = hashlib.sha256(f"{len(client)}:{client}{jti}".encode("utf-8", "surrogatepass")).digest()
        with self._changing() as disk:
            disk.execute("DELETE FROM seen WHERE until_ms <= ?", (self._clock_ms(),))
            if disk.execute("SELECT 1 FROM seen WHERE digest = ?", (name,)).fetchone():
                return False
            if disk.execute("SELECT count(*) FROM seen").fetchone()[0] >= SEEN_MAX:
                raise Refused("smart.busy", f"the limit of {SEEN_MAX} unexpired assertions is reached")
            disk.execute("INSERT INTO seen VALUES (?, ?)", (name, until_ms))
        return True

    def sweep(self) -> set[bytes]:
        """Delete expired rows and load other processes' changes. Return the practitioners whose grants ended."""
        now_ms = self._clock_ms()
        self._reload()
        with self._changing() as disk:
            for table in ("shift", "seen"):
                disk.execute(f"DELETE FROM {table} WHERE until_ms <= ?", (now_ms,))
            for token in [one for one in self._known.tokens.values() if one.until_ms <= now_ms]:
                disk.execute("DELETE FROM token WHERE digest = ?", (token.digest,))
                del self._known.tokens[token.digest]
                self._known.of_grant[token.grant.id].discard(token.digest)
            ended = [
                one
                for one in self._known.grants.values()
                if one.until_ms <= now_ms or not self._known.of_grant[one.id]
            ]
            self._end_all(disk, ended)
        return {one.practitioner for one in ended}

    # --- internals ----------------------------------------------------------------------------------------------------

    def _reload(self) -> None:
        with self._changing() as disk:
            (version,) = disk.execute("PRAGMA data_version").fetchone()
            if version == self._version:
                return
            known = _TokenCache()
            for row in disk.execute(
                "SELECT id, client, practitioner, scope, patient, until_ms, subject, name, login, browser FROM granted"
            ):
                known.keep_grant(Grant(*row))
            for name, granted, kind, scope, since_ms, until_ms, used in disk.execute(
                "SELECT digest, granted, kind, scope, since_ms, until_ms, used FROM token"
            ):
                if (grant := known.grants.get(granted)) is not None:
                    known.keep_token(Token(name, grant, kind, scope, since_ms, until_ms, bool(used)))
            # Swap in one step, because other threads keep reading.
            self._known, self._version = known, version

    def _begin(self, disk: sqlite3.Connection, grant: Grant) -> None:
        own = [one for one in self._known.grants.values() if one.practitioner == grant.practitioner]
        self._end_all(disk, own[: max(0, len(own) - GRANTS_PER_PERSON_MAX + 1)])
        if len(self._known.grants) >= GRANTS_MAX:
            raise Refused("smart.busy", f"at most {GRANTS_MAX} logins can be active at the same time")
        disk.execute("INSERT INTO granted VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", grant)
        self._known.keep_grant(grant)

    def _end_all(self, disk: sqlite3.Connection, grants: list[Grant]) -> None:
        for one in grants:
            disk.execute("DELETE FROM token WHERE granted = ?", (one.id,))
            disk.execute("DELETE FROM granted WHERE id = ?", (one.id,))
            self._known.drop_grant(one)

    @contextmanager
    def _changing(self) -> Iterator[sqlite3.Connection]:
        with self._turn, self._mapped_errors(), self._disk:
            yield self._disk

    @contextmanager
    def _mapped_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, sqlite3.Error) as error:
            raise Refused("smart.store_unusable", f"{self._path}: {error}") from None


def new_grant_id() -> bytes:
    """Return a random grant id (16 bytes)."""
    return secrets.token_bytes(16)
