"""Session keys: what speaks for a practitioner while they are logged in, so that the ledger logs the person.

The institution begins one at a login (`session.begin`), and ends it when the last application of that person is logged
out. Logins of the same hours share it: the ledger lets a practitioner have eight at once, and a day on a ward has more
logins than that. Its wallet is on disk, sealed to the institution, so that a restart logs nobody out.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from typing import Final

from consilium.client.crypto import boxes
from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.people import identity
from consilium.contracts.people.sessions import SESSION_MS_MAX
from consilium.gateway.smart.store import Shift, Store
from consilium.ledger.errors import Refused

SHIFT_MS: Final = SESSION_MS_MAX - 5 * 60 * 1_000
"""Less than the ledger allows: block time may be behind this computer's clock."""
LOGIN_MS_MIN: Final = 4 * 60 * 60 * 1_000
"""A person who logs in gets a key that lasts at least so long."""


class Shifts:
    """`institution` is the institution's own session at its node."""

    def __init__(self, institution: Session, store: Store) -> None:
        self._institution = institution
        self._store = store
        self._open: dict[bytes, tuple[int, Session]] = {}
        """By practitioner: until when, and the session."""
        self._turns: dict[bytes, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def begin(self, practitioner: bytes, lasting_ms: int = LOGIN_MS_MIN) -> Shift:
        """A session key that lasts for so long at least. Raises Refused, as `sessions.begin`."""
        async with self._turns[practitioner]:
            now_ms = self._institution.clock_ms
            for shift in await asyncio.to_thread(self._store.shifts, practitioner):
                if shift.until_ms >= now_ms + lasting_ms and await self._stands(shift):
                    return shift
            self._open.pop(practitioner, None)
            wallet = Wallet.create("shift", "practitioner")
            until_ms = min(now_ms, await self._institution.tip_ms()) + SHIFT_MS
            await sessions.begin(self._institution, practitioner, wallet, until_ms)
            sealed = boxes.seal_to(self._institution.wallet.encryption_public, wallet.root)
            shift = Shift(wallet.signing.public, practitioner, sealed, until_ms)
            await asyncio.to_thread(self._store.put_shift, shift)
            return shift

    async def _stands(self, shift: Shift) -> bool:
        """Whether nobody has ended it elsewhere, as by `consilium sessions end`."""
        entry = await self._institution.state(identity.KEYS, shift.key)
        return entry is not None and entry.revoked_ms is None

    async def session(self, practitioner: bytes) -> Session:
        """A session in which a practitioner acts. Raises Refused, as `begin`."""
        known = self._open.get(practitioner)
        if known is None or known[0] <= self._institution.clock_ms:
            shift = await self.begin(practitioner, lasting_ms=1)
            root = boxes.open_sealed(self._institution.wallet.encryption, shift.sealed)
            session = Session(
                self._institution.rpc,
                self._institution.genesis,
                Wallet.of_root(root, "shift", "practitioner"),
                clock_ms=lambda: self._institution.clock_ms,
                sender=practitioner,
            )
            known = self._open[practitioner] = (shift.until_ms, session)
        return known[1]

    async def end(self, practitioner: bytes) -> None:
        """Log a practitioner out where no login of theirs stands any more."""
        async with self._turns[practitioner]:
            if self._store.grants_of(practitioner):
                return
            self._open.pop(practitioner, None)
            for shift in await asyncio.to_thread(self._store.shifts, practitioner):
                await asyncio.to_thread(self._store.forget_shift, shift.key)
                # nobody has the key any more: what the ledger is not told now ends by itself
                with contextlib.suppress(Refused):
                    await sessions.end(self._institution, practitioner, shift.key)
