"""Manage the sessions in which an institution's practitioners read records in other networks."""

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
    introduced_to: set[bytes] = field(default_factory=set)


class Readers:
    """The sessions of an institution's practitioners in other networks, for the hook `foreign_readers`.

    Their keys stay in memory, and only the addresses in a recognised description are contacted.
    """

    def __init__(self, institution: Session) -> None:
        self._institution = institution
        self._admissions_by_key: dict[bytes, _Admission] = {}
        """All admissions that have not expired, by key."""
        self._newest_keys: dict[tuple[bytes, bytes], bytes] = {}
        self._locks: WeakValueDictionary[tuple[bytes, bytes], asyncio.Lock] = WeakValueDictionary()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def session(self, network: bytes, practitioner: bytes) -> Session:
        """Return a practitioner's session in a linked network, and have them admitted first if necessary."""
        link = await client.trusted_link(self._institution, network)
        reader_key = (link.network.chain_id, practitioner)
        async with self._locks.setdefault(reader_key, asyncio.Lock()):
            now_ms = self._institution.clock_ms
            admission = self._admissions_by_key.get(self._newest_keys.get(reader_key, b""))
            if admission is None or admission.terms != link.terms or admission.not_after <= now_ms + RENEW_MS:
                await self._close_expired(now_ms)
                admission = await self._admit(link, practitioner)
                self._newest_keys[reader_key] = public_key = admission.session.wallet.signing.public
                self._admissions_by_key[public_key] = admission
            return admission.session

    async def introduce(self, reader: Session, patient: bytes, name: str) -> None:
        """Send the reader's name to a patient's access log. This happens only once for each admission and patient."""
        admission = self._admissions_by_key.get(reader.wallet.signing.public)
        if name and admission is not None and patient not in admission.introduced_to:
            await client.introduce(reader, patient, name)
            admission.introduced_to.add(patient)

    async def close(self) -> None:
        """Close all connections."""
        await self._close_expired(None)

    async def _admit(self, link: Link, practitioner: bytes) -> _Admission:
        if len(self._admissions_by_key) >= SESSIONS_MAX:
            raise Refused("rpc.busy", f"{SESSIONS_MAX} sessions in other networks are open")
        wallet, network = Wallet.create("reader", "guest"), link.network

        def clock_ms() -> int:
            return self._institution.clock_ms

        async with AsyncExitStack() as stack:
            remote_client = PortalClient(network.addresses, network.chain_id, wallet.signing, clock_ms)
            await stack.enter_async_context(remote_client)
            genesis = await client.genesis_of(remote_client, link)
            guest_session = Session(remote_client, genesis, wallet, clock_ms=clock_ms)
            admission = await client.admit(self._institution, practitioner, guest_session)
            session = Session(remote_client, genesis, wallet, clock_ms=clock_ms, sender=admission.reader)
            return _Admission(session, link.terms, admission.not_after, stack.pop_all())

    async def _close_expired(self, now_ms: int | None) -> None:
        expired_keys = [
            key
            for key, admission in self._admissions_by_key.items()
            if now_ms is None or admission.not_after <= now_ms
        ]
        expired_admissions = [self._admissions_by_key.pop(key) for key in expired_keys]
        self._newest_keys = {
            reader_key: key for reader_key, key in self._newest_keys.items() if key in self._admissions_by_key
        }
        for admission in expired_admissions:
            await admission.connections.aclose()
