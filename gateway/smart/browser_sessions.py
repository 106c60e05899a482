"""Manage the portal's browser session keys, which the institution authorises to sign for a logged-in user.

The private key stays in the browser's memory. It is revoked within seconds of locking, closing or logging out.
Active keys are stored on disk, so that they can still be revoked after a restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from pathlib import Path
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from consilium.client.operations.identity import sessions
from consilium.client.session import Session
from consilium.contracts.people.sessions import SESSIONS_PER_PRACTITIONER_MAX
from consilium.gateway.smart.session_keys import SHIFT_MS
from consilium.gateway.smart.store import GRANTS_MAX, Grant, Store
from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded, write_atomically

SCREENS_FILE: Final = "screens.json"
SCREENS_BYTES_MAX: Final = 8 * 1024 * 1024
SCREENS_PER_PERSON_MAX: Final = SESSIONS_PER_PRACTITIONER_MAX - 2
"""Two keys are reserved for the endpoint, which starts its next session before the current one ends."""

_Hex32 = Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


class Asked(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to authorise a browser's key: the public key, its expiry, and its signature over `session_digest`."""

    key: _Hex32
    not_after: int
    proof: Annotated[str, Meta(pattern="^[0-9a-f]{128}$")]


class Screen(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An authorised browser key, with its practitioner and grant."""

    key: _Hex32
    practitioner: str
    grant: str
    until_ms: int


class BrowserSessions:
    """Authorises browser session keys, and revokes them when their login ends."""

    def __init__(self, institution: Session, store: Store, folder: Path) -> None:
        self._institution = institution
        self._store = store
        self._path = folder / SCREENS_FILE
        self._open = _read(self._path)
        self._turn = asyncio.Lock()

    async def about(self, grant: Grant) -> dict[str, str | int]:
        """Return the logged-in user and the latest allowed expiry of a session key."""
        tip_ms = min(self._institution.clock_ms, await self._institution.tip_ms())
        return {
            "practitioner": grant.practitioner.hex(),
            "name": grant.name,
            "institution": self._institution.identity.hex(),
            "until_ms": min(grant.until_ms, tip_ms + SHIFT_MS),
        }

    async def begin(self, grant: Grant, asked: Asked) -> None:
        """Authorise a browser's key, revoking the user's oldest if they have too many.

        Raises:
            Refused: `smart.busy`, or as `sessions.admit`.
        """
        if len(self._open) >= GRANTS_MAX:
            raise Refused("smart.busy", f"at most {GRANTS_MAX} browser sessions can be open at the same time")
        async with self._turn:
            own = [one for one in self._open if one.practitioner == grant.practitioner.hex()]
            await self._end(own[: max(0, len(own) - SCREENS_PER_PERSON_MAX + 1)])
            screen = Screen(asked.key, grant.practitioner.hex(), grant.id.hex(), asked.not_after)
            # Store the key first, so that a crash cannot leave it untracked.
            await self._keep([*self._open, screen])
            key, proof = bytes.fromhex(asked.key), bytes.fromhex(asked.proof)
            await sessions.admit(self._institution, grant.practitioner, key, asked.not_after, proof)

    async def sweep(self) -> None:
        """Revoke the keys whose logins have ended."""
        now_ms = self._institution.clock_ms
        standing = {one.id.hex() for one in self._store.standing()}
        async with self._turn:
            await self._keep([one for one in self._open if one.until_ms > now_ms])
            await self._end([one for one in self._open if one.grant not in standing])

    async def _end(self, screens: Collection[Screen]) -> None:
        for one in screens:
            try:
                await sessions.end(self._institution, bytes.fromhex(one.practitioner), bytes.fromhex(one.key))
            except Refused as refusal:
                if refusal.code != "session.unknown":
                    raise
            await self._keep([other for other in self._open if other != one])

    async def _keep(self, screens: list[Screen]) -> None:
        if screens != self._open:
            await asyncio.to_thread(write_atomically, self._path, msgspec.json.encode(screens), 0o600)
            self._open = screens


def _read(path: Path) -> list[Screen]:
    if not path.exists():
        return []
    try:
        return msgspec.json.decode(read_bounded(path, SCREENS_BYTES_MAX), type=list[Screen])
    except msgspec.DecodeError as error:
        raise Refused("config.malformed", f"{path}: {error}") from None
