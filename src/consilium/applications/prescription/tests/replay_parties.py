"""Who plays whom when cases with known answers are replayed: each party by its name in the files.

`doctor` works at a clinic of her own, and so does `doctor2`: who is not the prescriber is another institution. A
`pharmacy` is an institution that dispenses. Whoever else prescribes is an employee whom nobody accredited to do so.
Patients, and who acts for them, have the slip, and a wallet that no institution vouches for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import AsyncExitStack
from typing import Final

from consilium.applications.prescription import client, contract
from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.rpc.socket_client import SocketClient
from consilium.client.session import Session
from consilium.client.transactions.batching import Together
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.cases import Network, NotReplayable, admit

DOCTOR, PHARMACY, PHARMACIST = "doctor", "pharmacy", "pharmacist"
ACCREDITED_MS: Final = 40 * 365 * DAY_MS


class Parties:
    """The institutions of the network, and more of them where the files name more."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._people: Sequence[str] = ()
        self._sessions: dict[str, Session] = {}
        self._doctors: dict[str, Wallet] = {}
        self._hiring = asyncio.Lock()
        self._lines = AsyncExitStack()

    async def begin(self, names: Iterable[str]) -> None:
        """Let everybody in whom the files name."""
        self._people = names = list(names)
        founders = [self._network.session(index) for index in range(len(self._network.clients))]
        named = [name for name in names if name.startswith((DOCTOR, PHARMACY)) and name != PHARMACIST]
        for name in sorted(
            named, key=lambda name: (name[-1:].isdigit() and name[-1] > "3", name != DOCTOR, name)
        ):
            wallet = Wallet.create(name, "institution")
            session = await self._busy(founders.pop(0) if founders else await admit(self._network, wallet))
            self._sessions[name] = session
            if name.startswith(DOCTOR):
                await self._accredit(session.identity, "prescribe")
                await self._accredit((await self.doctor(name)).identity, "prescribe")
            else:
                await self._accredit(session.identity, "dispense")

    async def end(self) -> None:
        """Close their connections."""
        await self._lines.aclose()

    def session(self, name: str) -> Session:
        """Of the institution that a party is, or works for; of a person who does neither. Raises NotReplayable."""
        if name == PHARMACIST:
            name = next((one for one in self._sessions if one.startswith(PHARMACY)), name)
        if name not in self._sessions:
            if name.startswith((DOCTOR, PHARMACY)) or name not in self._people:
                raise NotReplayable(f"{name!r} is no party here: these are {', '.join(self._people)}")
            self._sessions[name] = self._network.session(0, Wallet.create(name, "patient"))
        return self._sessions[name]

    def anybody(self) -> Session:
        """A member who hands in what a patient signs."""
        return next(iter(self._sessions.values()))

    def name(self, institution: bytes | None) -> str | None:
        """What the files call an institution."""
        return next((name for name, one in self._sessions.items() if one.identity == institution), None)

    async def doctor(self, name: str) -> Wallet:
        """Who signs prescriptions there, accredited or not."""
        async with self._hiring:
            if name not in self._doctors:
                wallet, employer = Wallet.create(name, "practitioner"), self.session(name)
                if employer.wallet.role != "patient":
                    await records.enrol(employer, "practitioner", wallet)
                self._doctors[name] = wallet
        return self._doctors[name]

    async def _busy(self, session: Session) -> Session:
        """For an institution that does much at the same time: one connection, and one transaction for what it does
        within moments."""
        rpc = session.rpc
        if isinstance(rpc, RpcClient):
            rpc = await self._lines.enter_async_context(SocketClient(rpc.urls, rpc.token, tls=rpc.tls))
        return Together(rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms)

    async def _accredit(self, subject: bytes, task: contract.Task) -> None:
        """Nobody accredits itself or its own staff: of two issuers there is always another."""
        *_, second, first = (self._network.session(index) for index in range(len(self._network.clients)))
        issuer = second if subject == first.identity else first
        await client.accredit(issuer, subject, task, issuer.clock_ms + ACCREDITED_MS)
