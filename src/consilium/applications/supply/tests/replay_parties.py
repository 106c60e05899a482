"""Who plays whom when cases with known answers are replayed, and what each of them keeps.

Cases share a network, and each begins with packs that nobody has made: the same serial numbers come again and again. So
each case has products and cases of its own. What its files call them is known here alone.
"""

from __future__ import annotations

import tempfile
from collections import defaultdict
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.supply import client
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.formats import codes
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import Amount, ErrorDeclaration, Event, Label
from consilium.applications.supply.workflows.capture import Recorder
from consilium.client.rpc import RpcClient
from consilium.client.rpc.socket_client import SocketClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people.identity import ISSUER
from consilium.testkit.cases import Case, Network, NotReplayable, admit

ACCREDITED_MS: Final = 40 * 365 * DAY_MS


class Parties:
    """The institutions of the network, and more of them where the files name more. Each has a book."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._open = AsyncExitStack()
        self.recorders: dict[str, Recorder] = {}
        self.prefixes: dict[str, str] = {}

    async def begin(self, about: Mapping[str, Mapping[str, Any]]) -> None:
        """Let everybody in whom the files name, with the company prefix of their PGLN."""
        folder = Path(self._open.enter_context(tempfile.TemporaryDirectory(prefix="consilium-books-")))
        founders = [self._network.session(index) for index in range(len(self._network.clients))]
        free = [one for one in founders if ISSUER not in (await one.identity_of(one.identity)).roles]
        for name, said in about.items():
            session = free.pop(0) if free else None
            session = session or await admit(self._network, Wallet.create(name, "institution"))
            self.prefixes[name] = str(said["pgln"]).rpartition(":")[2].partition(".")[0]
            await self._accredit(session.identity, self.prefixes[name])
            book = await self._open.enter_async_context(InventoryDatabase(folder / f"{name}.sqlite"))
            self.recorders[name] = Recorder(await self._busy(session), book)

    async def end(self) -> None:
        """Close their books and connections."""
        await self._open.aclose()

    def recorder(self, name: str) -> Recorder:
        """Of a party. Raises NotReplayable."""
        if name not in self.recorders:
            raise NotReplayable(f"{name!r} is no party here: these are {', '.join(self.recorders)}")
        return self.recorders[name]

    def at(self, gln: str) -> str | None:
        """Who is at a place."""
        return next((name for name, prefix in self.prefixes.items() if gln.startswith(prefix)), None)

    def name(self, who: bytes) -> str | None:
        """What the files call an institution."""
        return next((name for name, one in self.recorders.items() if one.session.identity == who), None)

    async def _busy(self, session: Session) -> Session:
        """With one connection for many questions at the same time."""
        rpc = session.rpc
        if isinstance(rpc, RpcClient):
            rpc = await self._open.enter_async_context(SocketClient(rpc.urls, rpc.token, tls=rpc.tls))
        return Session(rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms)

    async def _accredit(self, subject: bytes, prefix: str) -> None:
        """The last founder is an issuer, and nobody in these cases: an issuer may recall any lot."""
        issuer = self._network.session(len(self._network.clients) - 1)
        await client.accredit(issuer, prefix, subject, issuer.clock_ms + ACCREDITED_MS)


class Numbers:
    """GTINs and SSCCs for the cases of a network: each gets others for those that its files have."""

    def __init__(self, prefixes: Mapping[str, str]) -> None:
        self._prefixes = sorted(prefixes.values(), key=len, reverse=True)
        self._drawn: dict[str, int] = defaultdict(int)

    def event(self, case: Case, event: Event | ErrorDeclaration) -> Event | ErrorDeclaration:
        """An event as it is recorded."""
        if isinstance(event, ErrorDeclaration):
            return msgspec.structs.replace(event, event=self.event(case, event.event))
        mark = f"#{self._place(case)}"
        changes: dict[str, Any] = {"id": event.id + mark, "hash": event.hash + mark}
        for name in event.__struct_fields__:
            value = getattr(event, name)
            if isinstance(value, gs1_keys.Key):
                changes[name] = self.key(case, value)
            elif isinstance(value, tuple):
                changes[name] = tuple(self._one(case, one) for one in value)
        return msgspec.structs.replace(event, **changes)

    def key(self, case: Case, key: gs1_keys.Key) -> gs1_keys.Key:
        """What a code of a case's files names on this network."""
        match key:
            case gs1_keys.Pack() | gs1_keys.Lot() | gs1_keys.Product():
                return msgspec.structs.replace(key, gtin=self._own(case, key.gtin))
            case gs1_keys.Case():
                return gs1_keys.Case(self._own(case, key.sscc))
            case gs1_keys.Other():
                return gs1_keys.Other(f"{key.named}#{self._place(case)}")
        return key

    def read(self, case: Case, code: str) -> gs1_keys.Key:
        """The same of a code as it is written."""
        return self.key(case, codes.identified(code))

    def _one(self, case: Case, one: Any) -> Any:
        if isinstance(one, gs1_keys.Key):
            return self.key(case, one)
        if isinstance(one, Amount | Label):
            return msgspec.structs.replace(one, of=self.key(case, one.of))
        return one

    def _place(self, case: Case) -> int:
        place: int = case.notes.setdefault("place", self._drawn["case"])
        if place == self._drawn["case"]:
            self._drawn["case"] += 1
        return place

    def _own(self, case: Case, number: str) -> str:
        """Another number of the same firm. The first digit says how it is packed, and stays."""
        known: dict[str, str] = case.notes.setdefault("numbers", {})
        if number not in known:
            prefix = next((one for one in self._prefixes if number[1:].startswith(one)), number[1:8])
            room = len(number) - 2 - len(prefix)
            drawn = self._drawn[prefix] = self._drawn[prefix] + 1
            if len(str(drawn)) > room:
                raise NotReplayable(f"the cases have too many products and cases of {prefix}")
            digits = f"{number[0]}{prefix}{drawn:0{room}}"
            known[number] = digits + gs1_keys.check_digit(digits)
        return known[number]
