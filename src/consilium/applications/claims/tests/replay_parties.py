"""Who plays whom when cases with known answers are replayed: institutions with a book and a desk each.

Files that HL7 published name nobody of the network. There, one institution is the payer and one the provider, and what
a claim rests on without bringing it along is opened for it.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any, Final

from consilium.applications.claims.database.store import ClaimsDatabase
from consilium.applications.claims.model.documents import Names
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.client.rpc import RpcClient
from consilium.client.rpc.socket_client import SocketClient
from consilium.client.session import Session
from consilium.client.transactions.batching import Together
from consilium.client.wallet import Wallet
from consilium.ledger.crypto import Tag
from consilium.testkit.cases import Network, NotReplayable, admit

PAYER: Final = "payer1"
PROVIDER: Final = "clinic"
PAYERS: Final = "payer"
PATIENTS: Final = "patient"

_PERSON: Final = Tag("consilium/claims/replay-person/1")


class Parties:
    """See the module."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._open = AsyncExitStack()
        self.payers: dict[str, PayerService] = {}
        self.providers: dict[str, Billing] = {}

    async def begin(self, about: Mapping[str, Any]) -> None:
        """Let everybody in whom the files name, but for patients."""
        folder = Path(self._open.enter_context(tempfile.TemporaryDirectory(prefix="consilium-books-")))
        names = dict.fromkeys((PAYER, PROVIDER, *(one for one in about if not one.startswith(PATIENTS))))
        for place, name in enumerate(names):
            busy = await self._busy(await self._wallet(place, name))
            book = await self._open.enter_async_context(ClaimsDatabase(folder / f"{name}.sqlite"))
            if name.startswith(PAYERS):
                self.payers[name] = PayerService(busy, book)
            else:
                self.providers[name] = Billing(busy, book)

    async def end(self) -> None:
        """Close their books and connections."""
        await self._open.aclose()

    def name(self, who: bytes) -> str:
        """What the files call an institution."""
        desks: dict[str, PayerService | Billing] = {**self.payers, **self.providers}
        return next(name for name, one in desks.items() if one.session.identity == who)

    def meant(self, names: Names, otherwise: str) -> str:
        """The party whom a document means, if it is one of these."""
        said = {one.rpartition("|")[2] for one in names}
        return next((one for one in (*self.payers, *self.providers) if one in said), otherwise)

    async def _wallet(self, place: int, name: str) -> Wallet:
        """Of an institution with a node, or of one that is let in."""
        if place < len(self._network.clients):
            return self._network.institution(place)
        newcomer = Wallet.create(name, "institution")
        await admit(self._network, newcomer)
        return newcomer

    async def _busy(self, wallet: Wallet) -> Session:
        """With one connection for many questions, and one transaction for what happens within moments. All ask the same
        node: so each sees at once what the others did."""
        session = self._network.session(0, wallet)
        rpc = session.rpc
        if isinstance(rpc, RpcClient):
            rpc = await self._open.enter_async_context(SocketClient(rpc.urls, rpc.token, tls=rpc.tls))
        return Together(rpc, session.genesis, session.wallet, clock_ms=lambda: session.clock_ms)

    def payer(self, name: str) -> PayerService:
        """Of a party. Raises NotReplayable."""
        return _known(self.payers, name)

    def provider(self, name: str) -> Billing:
        """Of a party. Raises NotReplayable."""
        return _known(self.providers, name)


def person_of(case: str, name: str) -> bytes:
    """The id of a case's patient (16 bytes), which is the same for every payer."""
    return bytes(_PERSON.digest(f"{case} {name}".encode())[:16])


def _known[D](parties: Mapping[str, D], name: str) -> D:
    if name not in parties:
        raise NotReplayable(f"{name!r} cannot do that here: these can: {', '.join(parties)}")
    return parties[name]
