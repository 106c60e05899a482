"""The login store: staff, session keys, grants and tokens.

A *grant* is the result of one login through one application, or of one service authentication. Only keyed hashes of
tokens are stored. Nothing is cached, so a revocation takes effect at all gateways at once.

Refresh tokens are single-use. Reuse indicates theft, so it revokes the whole grant (RFC 9700, section 4.14.2).
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Callable
from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.gateway.protocols.smart.schema import (
    ACCOUNTS,
    ASSERTIONS,
    GRANTS,
    LOGIN_CHECKS,
    SCHEMA,
    SESSION_KEYS,
    STAFF,
    TOKENS,
)
from consilium.gateway.protocols.smart.scopes import OFFLINE
from consilium.gateway.shared.state import rows
from consilium.ledger.errors import Refused

GRANTS_MAX: Final = 20_000
"""The maximum number of active grants.

Grants that last longer than a day are counted separately, both for this limit and for the limit per person.
"""
GRANTS_PER_PERSON_MAX: Final = 64
"""At this limit, a new grant revokes the person's oldest."""
DAY_MS: Final = 24 * 3_600_000
SPENT_KEPT_MS: Final = 7 * DAY_MS
"""The maximum time for which a used refresh token is stored, so that its reuse can be detected."""
CHECK_INTERVAL_MS: Final = 150_000
"""The time between two checks of a login with the provider. Five minutes then leave room for two failed checks."""
STAFF_MAX: Final = 100_000
SEEN_MAX: Final = 100_000
"""The maximum number of used, unexpired assertions. Further ones are rejected until some expire."""

ACCESS: Final = "access"
REFRESH: Final = "refresh"

_TOKEN: Final = (
    sa.select(TOKENS, GRANTS.c.value)
    .join(GRANTS, GRANTS.c.id == TOKENS.c.grant_id)
    .where(TOKENS.c.digest == sa.bindparam("digest"), TOKENS.c.until_ms > sa.bindparam("now_ms"))
)
_SESSION_KEYS: Final = (
    sa.select(SESSION_KEYS.c.value)
    .where(
        SESSION_KEYS.c.practitioner == sa.bindparam("practitioner"),
        SESSION_KEYS.c.until_ms > sa.bindparam("now_ms"),
    )
    .order_by(SESSION_KEYS.c.until_ms.desc())
)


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

    `login` and `browser` are the identity provider's `sub` and `sid`, used to match a logout. For a patient's
    app, `practitioner` is the guest's id and `guest_key` is the encrypted root of the guest's wallet.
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
    guest_key: bytes = b""
    encounter: str = ""

    @property
    def is_offline(self) -> bool:
        """Whether the grant gives offline access in a staff member's name."""
        return bool(self.subject) and not self.guest_key and OFFLINE in self.scope.split()


class ProviderToken(NamedTuple):
    """The identity provider's refresh token for a login, and when the gateway last asked the provider about it."""

    issuer: str
    refresh_token: str
    checked_ms: int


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
    """Return a token's SHA-256 digest, which is all that earlier releases stored of it."""
    return hashlib.sha256(token.encode("utf-8", "surrogatepass")).digest()


def lookup(database: Database, column: str, value: bytes | str) -> bytes:
    """Return the keyed hash of a value in one of the login tables' lookup columns."""
    return database.lookup(f"logins.{column}", value if isinstance(value, bytes) else rows.utf8(value))


def save_person(transaction: DatabaseTransaction, person: Person) -> None:
    """Write a staff member's row."""
    subject = lookup(transaction.database, "subject", person.subject)
    transaction.upsert(STAFF, {"subject": subject, "value": transaction.pack(None, person)})


def save_shift(transaction: DatabaseTransaction, session_key: Shift) -> None:
    """Write a session key's row."""
    row = {
        "id": lookup(transaction.database, "key", session_key.key),
        "practitioner": lookup(transaction.database, "practitioner", session_key.practitioner),
        "value": transaction.pack(None, session_key),
        "until_ms": session_key.until_ms,
    }
    transaction.upsert(SESSION_KEYS, row)


def save_tokens(transaction: DatabaseTransaction, grant: Grant, tokens: list[Token]) -> None:
    """Write a grant's row if it is new, and the rows of its new tokens, whose `digest` is their SHA-256 digest."""
    database = transaction.database
    patient_ref = None if grant.patient is None else database.patient_ref(grant.patient)
    if rows.first(transaction, GRANTS, GRANTS.c.id == grant.id) is None:
        hashed_columns = ("client", "practitioner", "subject", "login", "browser")
        row: dict[str, object] = {
            **{name: lookup(database, name, getattr(grant, name)) for name in hashed_columns},
            "id": grant.id,
            "patient": patient_ref,
            "value": transaction.pack(patient_ref, grant),
            "position": transaction.next_number("logins"),
            "until_ms": 0,
        }
        transaction.insert(GRANTS, row)
    for token in tokens:
        row = {
            "digest": lookup(database, "token", token.digest),
            "grant_id": grant.id,
            "patient": patient_ref,
            "kind": token.kind,
            "scope": transaction.pack(None, token.scope),
            "since_ms": token.since_ms,
            "until_ms": token.until_ms,
            "used": token.used,
        }
        transaction.insert(TOKENS, row)
    _update_expiry(transaction, grant)


def revoke_grants(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> None:
    """Delete the matching grants and their tokens."""
    matching_ids_query = sa.select(GRANTS.c.id).where(*conditions)
    transaction.execute(TOKENS.delete().where(TOKENS.c.grant_id.in_(matching_ids_query)))
    transaction.execute(LOGIN_CHECKS.delete().where(LOGIN_CHECKS.c.grant_id.in_(matching_ids_query)))
    transaction.execute(GRANTS.delete().where(*conditions))


def _update_expiry(transaction: DatabaseTransaction, grant: Grant) -> None:
    """Set a grant's stored expiry to that of its last token, but no later than the grant's own end."""
    last_expiry_query = sa.select(sa.func.max(TOKENS.c.until_ms)).where(TOKENS.c.grant_id == grant.id)
    until_ms = min(grant.until_ms, transaction.execute(last_expiry_query).scalar() or 0)
    transaction.execute(GRANTS.update().where(GRANTS.c.id == grant.id).values(until_ms=until_ms))


def _grants(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[Grant]:
    grant_rows = transaction.execute(sa.select(GRANTS.c.value).where(*conditions).order_by(GRANTS.c.position))
    return [transaction.unpack(packed_grant, Grant) for packed_grant in grant_rows.scalars().all()]


class Store:
    """The login store. The constructor and all methods block, and raise Refused `database.*`."""

    def __init__(self, database: Database, clock_ms: Callable[[], int]) -> None:
        database.prepare(SCHEMA)
        self.database: Final = database
        self._clock_ms = clock_ms

    # --- staff --------------------------------------------------------------------------------------------------------

    def person(self, subject: str) -> Person | None:
        """Return the staff member with this subject, or None."""
        with self.database.read() as transaction:
            row = rows.first(transaction, STAFF, self._equals(STAFF.c.subject, subject))
            return None if row is None else transaction.unpack(row.value, Person)

    def people(self) -> list[Person]:
        """Return all staff members, ordered by subject."""
        with self.database.read() as transaction:
            staff_members = [
                transaction.unpack(row.value, Person) for page in transaction.pages(STAFF) for row in page
            ]
        return sorted(staff_members, key=lambda person: person.subject)

    def person_of(self, practitioner: bytes) -> Person | None:
        """Return a practitioner's login, preferring one with a stored key. This reads all staff."""
        logins = [person for person in self.people() if person.practitioner == practitioner]
        return max(logins, key=lambda person: person.sealed is not None, default=None)

    def staff_listing(self) -> list[dict[str, str]]:
        """Return all staff members as JSON objects without their keys, ordered by subject."""
        return [
            {"subject": person.subject, "practitioner": person.practitioner.hex(), "name": person.name}
            for person in self.people()
        ]

    def put_person(self, person: Person) -> None:
        """Add or replace a staff member, and revoke their existing tokens."""
        with self.database.write() as transaction:
            if rows.count(transaction, STAFF) >= STAFF_MAX:
                raise Refused("smart.busy", f"at most {STAFF_MAX} staff members can be registered")
            if (previous := self.person(person.subject)) and previous.practitioner != person.practitioner:
                self.release_account(person.subject)
            save_person(transaction, person)
            revoke_grants(transaction, self._equals(GRANTS.c.subject, person.subject))

    def forget_person(self, subject: str) -> bool:
        """Delete a staff member and revoke their tokens. Return whether they existed."""
        with self.database.write() as transaction:
            if not transaction.execute(STAFF.delete().where(self._equals(STAFF.c.subject, subject))).rowcount:
                return False
            self.release_account(subject)
        return True

    def release_account(self, subject: str) -> None:
        """Let the next login bind this name to its account at the identity provider, and revoke the name's tokens."""
        with self.database.write() as transaction:
            transaction.execute(ACCOUNTS.delete().where(self._equals(ACCOUNTS.c.subject, subject)))
            revoke_grants(transaction, self._equals(GRANTS.c.subject, subject))

    # --- session keys -------------------------------------------------------------------------------------------------

    def shifts(self, practitioner: bytes) -> list[Shift]:
        """Return a practitioner's unexpired session keys, latest expiry first."""
        bindings = {
            "practitioner": lookup(self.database, "practitioner", practitioner),
            "now_ms": self._clock_ms(),
        }
        with self.database.read() as transaction:
            packed_keys = transaction.execute(_SESSION_KEYS, bindings).scalars().all()
            return [transaction.unpack(packed_key, Shift) for packed_key in packed_keys]

    def put_shift(self, session_key: Shift) -> None:
        """Store a session key."""
        with self.database.write() as transaction:
            save_shift(transaction, session_key)

    def take_unused_shifts(self, practitioner: bytes) -> list[Shift]:
        """Delete and return a practitioner's session keys, unless they still have an active login."""
        with self.database.write() as transaction:
            if self.grants_of(practitioner):
                return []
            session_keys = self.shifts(practitioner)
            is_own = self._equals(SESSION_KEYS.c.practitioner, practitioner)
            transaction.execute(SESSION_KEYS.delete().where(is_own))
        return session_keys

    # --- grants and tokens ---

    def add_tokens(
        self, grant: Grant, tokens_by_kind: dict[str, tuple[str, str, int]], used_token: Token | None
    ) -> None:
        """Store tokens, and their grant if it is new. Raises Refused `smart.busy`.

        `tokens_by_kind` maps each kind to a token, scope and expiry. `used_token` is the refresh token that
        was exchanged.
        """
        with self.database.write() as transaction:
            if rows.first(transaction, GRANTS, GRANTS.c.id == grant.id) is None:
                self._make_room(transaction, grant)
            now_ms = self._clock_ms()
            if used_token is not None:
                values = {"used": True, "until_ms": min(used_token.until_ms, now_ms + SPENT_KEPT_MS)}
                transaction.execute(TOKENS.update().where(self._is_token(used_token)).values(values))
            new_tokens = [
                Token(digest(token), grant, kind, scope, now_ms, until_ms, False)
                for kind, (token, scope, until_ms) in tokens_by_kind.items()
            ]
            save_tokens(transaction, grant, new_tokens)

    def schedule_checks(self, grant: Grant, token: ProviderToken) -> None:
        """Store the provider's token for a new grant, so that `login_checks` keeps checking the login."""
        with self.database.write() as transaction:
            row = {"grant_id": grant.id, "value": transaction.pack(None, token)}
            transaction.insert(LOGIN_CHECKS, {**row, "due_ms": token.checked_ms + CHECK_INTERVAL_MS})

    def token(self, token: str) -> Token | None:
        """Return a token's record, or None if it is unknown or has expired."""
        values = {"digest": lookup(self.database, "token", digest(token)), "now_ms": self._clock_ms()}
        with self.database.read() as transaction:
            if (row := transaction.execute(_TOKEN, values).first()) is None:
                return None
            grant, scope = transaction.unpack(row.value, Grant), transaction.unpack(row.scope, str)
        return Token(digest(token), grant, row.kind, scope, row.since_ms, row.until_ms, row.used)

    def grants_of(self, practitioner: bytes) -> list[Grant]:
        """Return a practitioner's active grants, oldest first."""
        with self.database.read() as transaction:
            is_own = self._equals(GRANTS.c.practitioner, practitioner)
            return _grants(transaction, is_own, GRANTS.c.until_ms > self._clock_ms())

    def end_token(self, token: Token) -> None:
        """Revoke a token, and its grant if no other token remains."""
        with self.database.write() as transaction:
            transaction.execute(TOKENS.delete().where(self._is_token(token)))
            _update_expiry(transaction, token.grant)

    def end(self, grant: Grant) -> None:
        """Revoke a grant and all its tokens."""
        with self.database.write() as transaction:
            revoke_grants(transaction, GRANTS.c.id == grant.id)

    def revoke_for_logout(self, provider_subject: str, provider_session_id: str) -> set[bytes]:
        """Revoke the grants that match a logout's `sub` and `sid`, either of which may be empty.

        A logout with a `sid` ends one browser session and keeps offline grants. A logout without a `sid` also revokes
        offline grants. Return the practitioners whose grants were revoked.
        """
        if not provider_subject and not provider_session_id:
            return set()
        is_match = (
            self._equals(GRANTS.c.login, provider_subject)
            if provider_subject
            else self._equals(GRANTS.c.browser, provider_session_id)
        )
        if provider_subject and provider_session_id:
            is_match &= self._equals(GRANTS.c.browser, provider_session_id) | self._equals(
                GRANTS.c.browser, ""
            )
        with self.database.write() as transaction:
            revoked_grants = [
                grant
                for grant in _grants(transaction, is_match)
                if not (provider_session_id and grant.is_offline)
            ]
            revoke_grants(transaction, GRANTS.c.id.in_([grant.id for grant in revoked_grants]))
        return {grant.practitioner for grant in revoked_grants}

    # --- assertions ---

    def see(self, client_id: str, jti: str, until_ms: int) -> bool:
        """Record an assertion's `jti`, and return whether it is new. Raises Refused `smart.busy`."""
        assertion_hash = lookup(self.database, "assertion", digest(f"{len(client_id)}:{client_id}{jti}"))
        is_current = ASSERTIONS.c.until_ms > self._clock_ms()
        with self.database.write() as transaction:
            if rows.first(transaction, ASSERTIONS, ASSERTIONS.c.digest == assertion_hash, is_current):
                return False
            if rows.count(transaction, ASSERTIONS, is_current) >= SEEN_MAX:
                raise Refused("smart.busy", f"the limit of {SEEN_MAX} unexpired assertions is reached")
            transaction.upsert(ASSERTIONS, {"digest": assertion_hash, "until_ms": until_ms})
        return True

    def sweep(self) -> set[bytes]:
        """Delete expired rows. Return the practitioners whose grants ended."""
        now_ms = self._clock_ms()
        for table in (SESSION_KEYS, ASSERTIONS, TOKENS):
            rows.delete_expired(self.database, table, now_ms)
        with self.database.read() as transaction:
            expired_grants = _grants(transaction, GRANTS.c.until_ms <= now_ms)
        if expired_grants:
            with self.database.write() as transaction:
                revoke_grants(transaction, GRANTS.c.until_ms <= now_ms)
        return {grant.practitioner for grant in expired_grants}

    # --- internals ----------------------------------------------------------------------------------------------------

    def _make_room(self, transaction: DatabaseTransaction, grant: Grant) -> None:
        """Enforce the grant limits before adding `grant`.

        Short and long grants are counted separately, so that logins and offline grants do not evict each other.
        """
        now_ms = self._clock_ms()
        is_long = GRANTS.c.until_ms > now_ms + DAY_MS
        is_same_kind = is_long if grant.until_ms > now_ms + DAY_MS else ~is_long
        practitioner_grants = sa.select(GRANTS.c.id).where(
            self._equals(GRANTS.c.practitioner, grant.practitioner), is_same_kind
        )
        surplus_query = practitioner_grants.order_by(GRANTS.c.position.desc()).offset(
            GRANTS_PER_PERSON_MAX - 1
        )
        if oldest_ids := transaction.execute(surplus_query).scalars().all():
            revoke_grants(transaction, GRANTS.c.id.in_(oldest_ids))
        if rows.count(transaction, GRANTS, GRANTS.c.until_ms > now_ms, is_same_kind) >= GRANTS_MAX:
            raise Refused("smart.busy", f"at most {GRANTS_MAX} logins can be active at the same time")

    def _equals(self, column: sa.ColumnClause[bytes], value: bytes | str) -> sa.ColumnElement[bool]:
        return column == lookup(self.database, column.name, value)

    def _is_token(self, token: Token) -> sa.ColumnElement[bool]:
        return TOKENS.c.digest == lookup(self.database, "token", token.digest)


def new_grant_id() -> bytes:
    """Return a random grant id (16 bytes)."""
    return secrets.token_bytes(16)
