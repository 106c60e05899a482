"""Manage the session keys that sign for logged-in practitioners, so that the ledger logs the person.

A key is created at login (`session.begin`) and revoked after the person's last logout. Logins share a key, because
the ledger allows only eight per practitioner. Keys are stored encrypted in the database, so all gateways
use the same ones and logins survive a restart.

While the ledger cannot authorise a session key, the permanent key that the gateway has for the person signs instead.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from functools import partial
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.operations.identity import sessions
from consilium.client.rpc.quorum import NO_QUORUM, outage_since_ms
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.contracts.people.sessions import SESSION_MS_MAX
from consilium.database import Database
from consilium.gateway.protocols.smart.staff_keys import valid_wallet
from consilium.gateway.protocols.smart.store import Shift, Store
from consilium.gateway.shared.state import locks
from consilium.ledger.errors import Refused
from consilium.runtime.cache import ExpiringCache
from consilium.runtime.shared_lookups import wait_shared

SHIFT_MS: Final = SESSION_MS_MAX - 5 * 60 * 1_000
"""The key lifetime. It is below the ledger's limit because block time may lag the local clock."""
LOGIN_MS_MIN: Final = 4 * 60 * 60 * 1_000
"""The minimum remaining lifetime of the key that a new login receives."""
CREATION_WAIT_S: Final = 2.0
"""How long a person who has a permanent key here waits for a new session key."""
STANDBY_CACHED_S: Final = 30.0
STANDBY_CACHED_MAX: Final = 10_000
_NO_STANDBY_KEY: Final = "this person has a personal wallet, and has not authorised a standby key"


class SessionKeyManager:
    """Creates, caches and revokes practitioners' session keys, using the institution's session."""

    def __init__(self, institution: Session, store: Store) -> None:
        self._institution = institution
        self._store = store
        self._database = store.database
        self._cached_sessions: dict[bytes, tuple[list[Shift], Session]] = {}
        """Each practitioner's stored keys and open session. Another gateway may add or revoke a key at any time."""
        self._locks: dict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._standby_wallets: ExpiringCache[bytes, Wallet] = ExpiringCache(
            STANDBY_CACHED_MAX, STANDBY_CACHED_S
        )
        self._creations: dict[tuple[bytes, int], asyncio.Task[Shift]] = {}

    async def begin(self, practitioner: bytes, lasting_ms: int = LOGIN_MS_MIN) -> int:
        """Make sure that a key signs for a practitioner for at least `lasting_ms`, and return when their login ends.

        Raises the same errors as `sessions.begin`, or Refused `database.*`.
        """
        key = await self._key_for(practitioner, lasting_ms)
        return key.until_ms if isinstance(key, Shift) else self._institution.clock_ms + SHIFT_MS

    async def _key_for(self, practitioner: bytes, lasting_ms: int) -> Shift | Wallet:
        """Return a session key, or the wallet of a permanent key if the ledger cannot authorise one now."""
        if (session_key := await self._find_usable_key(practitioner, lasting_ms)) is not None:
            return session_key
        if outage_since_ms() is not None:
            if (wallet := await self._standby_wallet(practitioner)) is None:
                raise Refused(NO_QUORUM, _NO_STANDBY_KEY)
            return wallet
        if (creation := self._creations.get((practitioner, lasting_ms))) is None:
            creation = asyncio.create_task(self._find_or_create(practitioner, lasting_ms), name="logins.key")
            self._creations[practitioner, lasting_ms] = creation
            creation.add_done_callback(partial(self._forget_creation, (practitioner, lasting_ms)))
        # A creation that has already been too slow for one request does not delay the next.
        await asyncio.wait(
            [creation], timeout=0 if practitioner in self._standby_wallets else CREATION_WAIT_S
        )
        if not creation.done() and (wallet := await self._standby_wallet(practitioner)) is not None:
            return wallet
        return await wait_shared(creation)

    def _forget_creation(self, key: tuple[bytes, int], creation: asyncio.Task[Shift]) -> None:
        del self._creations[key]
        if not creation.cancelled() and creation.exception() is None:
            self._standby_wallets.pop(key[0], None)

    async def _standby_wallet(self, practitioner: bytes) -> Wallet | None:
        if (wallet := self._standby_wallets.get(practitioner)) is None:
            person = await self._database.query(self._store.person_of, practitioner)
            if person is not None and (wallet := await valid_wallet(self._institution, person)) is not None:
                self._standby_wallets[practitioner] = wallet
        return wallet

    async def _find_or_create(self, practitioner: bytes, lasting_ms: int) -> Shift:
        async with self._locks[practitioner], locks.exclusive(self._database, "session-keys", practitioner):
            try:
                return await self._find_usable_key(practitioner, lasting_ms) or await self._create(
                    practitioner
                )
            except Refused as refusal:
                if refusal.code != "transaction.expired":
                    raise
                # The first block after a long outage expires every transaction that was signed before it.
                return await self._create(practitioner)

    async def _find_usable_key(self, practitioner: bytes, lasting_ms: int) -> Shift | None:
        for session_key in await self._database.query(self._store.shifts, practitioner):
            if session_key.until_ms >= self._institution.clock_ms + lasting_ms and await self._is_valid(
                session_key
            ):
                return session_key
        return None

    async def _create(self, practitioner: bytes) -> Shift:
        wallet = Wallet.create("shift", "practitioner")
        until_ms = min(self._institution.clock_ms, await self._institution.tip_ms()) + SHIFT_MS
        await sessions.begin(self._institution, practitioner, wallet, until_ms)
        encrypted_root = boxes.seal_to(self._institution.wallet.encryption_public, wallet.root)
        session_key = Shift(wallet.signing.public, practitioner, encrypted_root, until_ms)
        await self._database.run(self._store.put_shift, session_key)
        return session_key

    async def _is_valid(self, session_key: Shift) -> bool:
        """Return whether a key is still valid on the ledger. `consilium sessions end` may have revoked it."""
        ledger_key = await self._institution.state(identity.KEYS, session_key.key)
        return ledger_key is not None and ledger_key.revoked_ms is None

    async def session(self, practitioner: bytes, stored_keys: list[Shift] | None = None) -> Session:
        """Return a session that signs as the practitioner. Raises the same errors as `begin`.

        A caller that has just read the practitioner's `stored_keys` saves a lookup by passing them.
        """
        if stored_keys is None:
            stored_keys = await self._database.query_shared(self._store.shifts, practitioner)
        cache_entry = self._cached_sessions.get(practitioner)
        if cache_entry is None or cache_entry[0] != stored_keys:
            session_key = await self._key_for(practitioner, lasting_ms=1)
            if isinstance(session_key, Wallet):
                return _session_with(self._institution, practitioner, session_key)
            session = _session_of(self._institution, session_key)
            cache_entry = self._cached_sessions[practitioner] = (
                stored_keys if session_key in stored_keys else [session_key, *stored_keys],
                session,
            )
        return cache_entry[1]

    async def end(self, practitioner: bytes) -> None:
        """Revoke a practitioner's session keys, unless they still have an active login."""
        # In an outage, the lock may belong to a creation that waits for its timeout.
        async with self._locks[practitioner] if outage_since_ms() is None else contextlib.nullcontext():
            for session_key in await self._database.run(self._store.take_unused_shifts, practitioner):
                self._cached_sessions.pop(practitioner, None)
                # The private key is already deleted, so a failed revocation is harmless: the key will expire.
                with contextlib.suppress(Refused):
                    await sessions.end(self._institution, practitioner, session_key.key)


def stored_session(database: Database, institution: Session, practitioner: bytes) -> Session | None:
    """Return a session with a practitioner's newest key, or None if they are not logged in. This blocks."""
    session_keys = Store(database, lambda: institution.clock_ms).shifts(practitioner)
    return _session_of(institution, session_keys[0]) if session_keys else None


def _session_of(institution: Session, session_key: Shift) -> Session:
    root = boxes.open_sealed(institution.wallet.encryption, session_key.sealed)
    return _session_with(institution, session_key.practitioner, Wallet.of_root(root, "shift", "practitioner"))


def _session_with(institution: Session, practitioner: bytes, wallet: Wallet) -> Session:
    return Session(
        institution.rpc,
        institution.genesis,
        wallet,
        clock_ms=lambda: institution.clock_ms,
        sender=practitioner,
    )
