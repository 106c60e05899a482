"""Who plays whom when cases with known answers are replayed: institutions and patients, by their names in the files."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Final

from consilium.appkit import plugins
from consilium.applications.datasets import client
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.contract import Placed
from consilium.applications.datasets.formats.documents import OfferDescription
from consilium.applications.datasets.model.ontology import Ontology
from consilium.client.certified_state import CertifiedState
from consilium.client.operations.charts import research
from consilium.client.operations.consent import consent
from consilium.client.operations.network import governance
from consilium.client.operations.records import records
from consilium.client.session import Session, new_id
from consilium.client.wallet import Wallet
from consilium.contracts.access.consent import Effect
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.formats import money
from consilium.testkit.cases import Network, admit, vote_in

HOSPITAL: Final = "hospital"
CURRENCY: Final = "JPY"
"""Files have whole numbers."""
DIGITS: Final = money.digits_of(CURRENCY)
PURSE: Final = 1_000_000 * 10**DIGITS
"""What each buyer has."""
OFFERED_MS: Final = 366 * DAY_MS


class Parties:
    """The first institution is the hospital, and the last the bank, which issues money and takes people's vouchers. Who
    buys is one between them, and more join where the files name more. All talk to one node: so each finds at once what
    another has just done."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._sessions: dict[str, Session] = {HOSPITAL: network.session(0)}
        founders = [network.institution(place) for place in range(1, len(network.clients))]
        *self._free, self.bank = [network.session(0, one) for one in founders]
        self._joining = asyncio.Lock()
        self._publishing = asyncio.Lock()
        self._published: dict[tuple[bytes, bytes], bytes] = {}
        self.diseases: Final = CertifiedState(self.hospital.rpc)
        """What the terms are held against: it stays as it was placed at the beginning."""
        self._currency = b""

    @property
    def hospital(self) -> Session:
        """Whose patients' data are offered."""
        return self._sessions[HOSPITAL]

    async def begin(self) -> None:
        """Let there be money."""
        self._currency = (await plugins.offered("issue")(self.bank, CURRENCY, 1_000 * PURSE)).id

    async def institution(self, name: str) -> Session:
        """One by its name, with money."""
        async with self._joining:
            if name not in self._sessions:
                wallet = Wallet.create(name, "institution")
                if not self._free:
                    await admit(self._network, wallet)
                    self._free.append(self._network.session(0, wallet))
                session = self._free.pop(0)
                parts = [(session.identity, PURSE, new_id())]
                await plugins.offered("payments")(self.bank, self._currency, parts)
                self._sessions[name] = session
        return self._sessions[name]

    async def allow_opt_out(self) -> None:
        """Have the members vote that the law allows opt-out use, if they have not yet."""
        async with self._joining:
            if not (await research.rules(self.hospital)).opt_out:
                await vote_in(self._network, partial(governance.propose_research, opt_out=True))

    async def patient(self) -> Session:
        """Somebody new with an account at the hospital, who has permitted and denied nothing."""
        wallet = Wallet.create("patient", "patient")
        await records.enrol(self.hospital, "patient", wallet)
        own = self._network.session(0, wallet)
        opened = await records.open_compartments(own, wallet, self.hospital.identity, lambda _: None)
        return self._network.session(0, opened)

    async def permit(
        self, patient: Session, effect: Effect = "permit", seller: Session | None = None
    ) -> bytes:
        """Let the hospital, or another seller, use the data for research, or not. Returns the consent's id."""
        made, done = await consent.grant(
            patient,
            (seller or self.hospital).identity,
            [research.RESEARCH],
            not_after_ms=consent.FOREVER,
            effect=effect,
        )
        await patient.rpc.wait(done.id, certified=True)
        return made

    async def withdraw(self, patient: Session, permitted: bytes) -> None:
        """Take a consent back."""
        done = await consent.revoke(patient, permitted)
        await patient.rpc.wait(done.id, certified=True)

    async def offer(self, session: Session, described: OfferDescription, **more: Any) -> ListedOffer:
        """Many at the same time: what they say alike is published once."""
        said = session.identity, described.document
        async with self._publishing:
            if said not in self._published:
                self._published[said] = await client.publish(session, described)
        until_ms = await session.tip_ms() + OFFERED_MS
        return await client.offer(session, described, until_ms, document=self._published[said], **more)

    async def place(self, ontology: Ontology, seller: Session | None = None) -> None:
        """Tell the ledger which diseases are narrower than others, as the hospital or another seller."""
        lines: list[Placed] = ontology.lines()
        if lines:
            await client.place(seller or self.hospital, lines)
