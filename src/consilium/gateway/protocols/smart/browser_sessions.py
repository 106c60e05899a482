"""Manage the portal's browser session keys, which the institution authorises to sign for a logged-in user.

The private key stays in the browser's memory. It is revoked within seconds of locking, closing or logging out.
Active keys are in the database, so that any gateway can revoke them, also after a restart.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Annotated, Final

import msgspec
import sqlalchemy as sa
from msgspec import Meta

from consilium.client.operations.identity import sessions
from consilium.client.rpc.quorum import require_quorum
from consilium.client.session import Session
from consilium.contracts.people.sessions import SESSIONS_PER_PRACTITIONER_MAX
from consilium.database import Database, DatabaseTransaction
from consilium.database.jobs import ItemId, for_each
from consilium.gateway.protocols.smart.schema import BROWSER_KEYS, GRANTS
from consilium.gateway.protocols.smart.session_keys import SHIFT_MS
from consilium.gateway.protocols.smart.store import GRANTS_MAX, Grant, lookup
from consilium.gateway.shared.state import locks, rows
from consilium.ledger.errors import Refused

REVOCATION_RETRY_S_MAX: Final = 10.0
SCREENS_PER_PERSON_MAX: Final = SESSIONS_PER_PRACTITIONER_MAX - 2
"""The maximum number of browser session keys per practitioner.

Two more session keys are reserved for the gateway itself, which creates its next key before the current one expires.
"""
TIME_MS_MAX: Final = 2**62
"""The upper bound on a key's requested expiry, so that it fits in a database column. The ledger rejects an invalid
expiry.
"""

_Hex32 = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


class SessionKeyRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to authorise a browser's key: the public key, its expiry, and its signature over `session_digest`."""

    key: _Hex32
    not_after: Annotated[int, Meta(ge=0, le=TIME_MS_MAX)]
    proof: Annotated[str, Meta(pattern="^[0-9a-f]{128}$")]


class Screen(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An authorised browser key, with its practitioner and grant."""

    key: _Hex32
    practitioner: str
    grant: str
    until_ms: int


class BrowserSessions:
    """Authorises browser session keys, and revokes them when their login ends.

    `systems` are the institution's medical record number systems.
    """

    def __init__(self, institution: Session, database: Database, systems: Sequence[str]) -> None:
        self._institution = institution
        self._systems = systems
        self._database = database

    async def describe_login(self, grant: Grant) -> dict[str, object]:
        """Return the logged-in user the latest allowed expiry of a session key, and the end of the login."""
        tip_ms = min(self._institution.clock_ms, await self._institution.tip_ms())
        return {
            "practitioner": grant.practitioner.hex(),
            "name": grant.name,
            "institution": self._institution.identity.hex(),
            "record_number_systems": list(self._systems),
            "until_ms": min(grant.until_ms, tip_ms + SHIFT_MS),
            "login_until_ms": grant.until_ms,
        }

    async def begin(self, grant: Grant, key_request: SessionKeyRequest) -> None:
        """Authorise a browser's session key. If the user has too many keys, revoke the oldest first.

        Raises:
            Refused: `smart.busy`, or as `sessions.admit`.
        """
        database = self._database
        require_quorum()
        async with locks.exclusive(database, "browser-keys", grant.practitioner):
            is_own = BROWSER_KEYS.c.practitioner == lookup(database, "practitioner", grant.practitioner)
            practitioner_keys = await database.query(self._load_browser_keys, is_own)
            await self._revoke(
                practitioner_keys[: max(0, len(practitioner_keys) - SCREENS_PER_PERSON_MAX + 1)]
            )
            # Store the key first, so that a crash cannot leave it untracked.
            await database.run(
                self._add,
                Screen(key_request.key, grant.practitioner.hex(), grant.id.hex(), key_request.not_after),
            )
            key, proof = bytes.fromhex(key_request.key), bytes.fromhex(key_request.proof)
            await sessions.admit(self._institution, grant.practitioner, key, key_request.not_after, proof)

    async def sweep(self) -> None:
        """Revoke the keys whose logins have ended."""
        now_ms = self._institution.clock_ms
        await self._database.run(rows.delete_expired, self._database, BROWSER_KEYS, now_ms)
        has_login = sa.exists().where(GRANTS.c.id == BROWSER_KEYS.c.grant_id, GRANTS.c.until_ms > now_ms)
        await for_each(
            self._database,
            "logins.expiry",
            await self._database.query(self._load_browser_keys, ~has_login),
            lambda browser_key: self._revoke([browser_key]),
            identify=lambda browser_key: ItemId(browser_key.key, None),
            clock_ms=lambda: self._institution.clock_ms,
            delay_s_max=REVOCATION_RETRY_S_MAX,
        )

    async def _revoke(self, browser_keys: Collection[Screen]) -> None:
        for browser_key in browser_keys:
            try:
                await sessions.end(
                    self._institution, bytes.fromhex(browser_key.practitioner), bytes.fromhex(browser_key.key)
                )
            except Refused as refusal:
                if refusal.code != "session.unknown":
                    raise
            await self._database.run(self._delete, browser_key)

    def _load_browser_keys(self, condition: sa.ColumnElement[bool]) -> list[Screen]:
        statement = sa.select(BROWSER_KEYS.c.value).where(condition).order_by(BROWSER_KEYS.c.position)
        with self._database.read() as transaction:
            return [
                transaction.unpack(packed_key, Screen)
                for packed_key in transaction.execute(statement).scalars().all()
            ]

    def _add(self, browser_key: Screen) -> None:
        with self._database.write() as transaction:
            if rows.count(transaction, BROWSER_KEYS) >= GRANTS_MAX:
                raise Refused(
                    "smart.busy", f"at most {GRANTS_MAX} browser sessions can be open at the same time"
                )
            save_browser_key(transaction, browser_key)

    def _delete(self, browser_key: Screen) -> None:
        with self._database.write() as transaction:
            transaction.execute(
                BROWSER_KEYS.delete().where(BROWSER_KEYS.c.id == _id(self._database, browser_key))
            )


def save_browser_key(transaction: DatabaseTransaction, browser_key: Screen) -> None:
    """Write a browser key's row."""
    row = {
        "id": _id(transaction.database, browser_key),
        "position": transaction.next_number("logins"),
        "practitioner": lookup(transaction.database, "practitioner", bytes.fromhex(browser_key.practitioner)),
        "grant_id": bytes.fromhex(browser_key.grant),
        "value": transaction.pack(None, browser_key),
        "until_ms": browser_key.until_ms,
    }
    transaction.insert_new(BROWSER_KEYS, row)


def _id(database: Database, browser_key: Screen) -> bytes:
    """Return a browser key's row id. It hashes all fields, so a request with another user's public key cannot replace
    their row.
    """
    return lookup(database, "browser key", msgspec.json.encode(browser_key))
