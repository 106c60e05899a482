"""Keep the sessions in which an institution's practitioners read in other networks."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from typing import Final, Self
from weakref import WeakValueDictionary

from consilium.applications.federation import client
from consilium.applications.federation.contract.links import Link
from consilium.client import PortalClient, Session, Wallet
from consilium.ledger.api import Refused

RENEW_MS: Final = 5 * 60 * 1000
"""A session is replaced this long before its key expires, so that no read outlasts it."""
SESSIONS_MAX: Final = 1_024


@dataclass(slots=True)
class _Admission:
    session: Session
    terms: bytes
    not_after: int
    connections: AsyncExitStack
    introduced: set[bytes] = field(default_factory=set)


class Readers:
    """Implements the hook `foreign_readers`. Keys stay in memory, and only the recognised addresses are contacted."""

    def __init__(self, institution: Session) -> None:
        self._institution = institution
        self._open: dict[bytes, _Admission] = {}
        """All admissions that have not expired, by key."""
        self._newest: dict[tuple[bytes, bytes], bytes] = {}
        self._locks: WeakValueDictionary[tuple[bytes, bytes], asyncio.Lock] = WeakValueDictionary()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def session(self, network: bytes, practitioner: bytes) -> Session:
        """Return a practitioner's session in a linked network, and have them admitted first if necessary."""
        link = await client.trusted_link(self._institution, network)
        place = (link.network.chain_id, practitioner)
        async with self._locks.setdefault(place, asyncio.Lock()):
            now_ms = self._institution.clock_ms
            known = self._open.get(self._newest.get(place, b""))
            if known is None or known.terms != link.terms or known.not_after <= now_ms + RENEW_MS:
                await self._close_expired(now_ms)
                known = await self._admit(link, practitioner)
                self._newest[place] = key = known.session.wallet.signing.public
                self._open[key] = known
            return known.session

    async def introduce(self, reader: Session, patient: bytes, name: str) -> None:
        """Tell a patient the reader's name, once for each admission."""
        known = self._open.get(reader.wallet.signing.public)
        if name and known is not None and patient not in known.introduced:
            await client.introduce(reader, patient, name)
            known.introduced.add(patient)

    async def close(self) -> None:
        """Close all connections."""
        await self._close_expired(None)

    async def _admit(self, link: Link, practitioner: bytes) -> _Admission:
        if len(self._open) >= SESSIONS_MAX:
            raise Refused("rpc.busy", f"{SESSIONS_MAX} sessions in other networks are open")
        wallet, network = Wallet.create("reader", "guest"), link.network

        def clock_ms() -> int:
            return self._institution.clock_ms

        async with AsyncExitStack() as stack:
            remote = PortalClient(network.addresses, network.chain_id, wallet.signing, clock_ms)
            await stack.enter_async_context(remote)
            genesis = await client.genesis_of(remote, link)
            visitor = Session(remote, genesis, wallet, clock_ms=clock_ms)
            admitted = await client.admit(self._institution, practitioner, visitor)
            session = Session(remote, genesis, wallet, clock_ms=clock_ms, sender=admitted.reader)
            return _Admission(session, link.terms, admitted.not_after, stack.pop_all())

    async def _close_expired(self, now_ms: int | None) -> None:
        expired = [key for key, one in self._open.items() if now_ms is None or one.not_after <= now_ms]
        closing = [self._open.pop(key) for key in expired]
        self._newest = {place: key for place, key in self._newest.items() if key in self._open}
        for one in closing:
            await one.connections.aclose()
