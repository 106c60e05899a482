"""A year of a region, sent by the product's own client: patients with payers, who fall ill, are treated, and move on.

Each operation is kept as everybody sees it, with the truth about it beside: whom it is about, and what was done.
"""

from __future__ import annotations

import heapq
import random
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from typing import Any, Final, Literal, NamedTuple

from consilium.applications.claims import client
from consilium.applications.claims.contract import Entry, Used
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Decided,
    Paid,
    Remittance,
    ResponseDocument,
)
from consilium.applications.claims.model.nullifiers import marked
from consilium.applications.claims.model.private_data import BillText, CoverText, PaymentText, signed
from consilium.applications.claims.tests.plan_fixtures import bill, cover, line
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, sign_transaction
from consilium.testkit.contracts import ContractHarness
from consilium.testkit.memory.chain import wallet_of

PAYERS: Final = tuple(wallet_of(f"payer {number}") for number in range(3))
CLINICS: Final = tuple(wallet_of(f"clinic {number}") for number in range(4))
PATIENTS: Final = 140
JANUARY: Final = date(2024, 1, 1)
OPEN: Final = tuple(JANUARY + timedelta(14 * number) for number in range(26))
"""The days on which anybody is treated: few, and known to everybody, so that all can be tried."""
HOUR_MS: Final = DAY_MS // 24

Kind = Literal["opened", "changed", "ended", "authorisation", "claim", "payment"]


class Service(NamedTuple):
    """What is done for an illness: its share, the codes of a claim's lines, units that are authorised before."""

    name: str
    share: int
    codes: tuple[str, ...]
    units: tuple[int, ...] = ()
    visits: int = 1


SERVICES: Final = (
    Service("a visit", 40, ("VISIT",)),
    Service("a visit with tests", 20, ("VISIT", "LAB")),
    Service("teeth", 14, ("DENTAL",)),
    Service("a scan", 8, ("MRI",), (1,)),
    Service("physiotherapy", 12, ("PHYSIO",), (6, 10), 3),
    Service("an operation", 6, ("SURGERY", "ROOM", "LAB"), (1,)),
)
CODES: Final = tuple(sorted({code for one in SERVICES for code in one.codes}))


class Truth(NamedTuple):
    """Whom and what an operation is about. A payment is about many."""

    kind: Kind
    patient: int = -1
    card: Card | None = None
    clinic: bytes = b""
    service: str = ""
    codes: tuple[str, ...] = ()
    day: date = JANUARY


class Act(NamedTuple):
    """An operation as everybody sees it, and the truth, which only some know."""

    transaction: int
    sender: bytes
    time_ms: int
    body: Any
    truth: Truth


@dataclass
class Patient:
    """`person` is the same for every payer. `claims` are numbered for each card and clinic, `versions` for each card;
    nobody is treated twice on a day."""

    number: int
    person: bytes
    usual: Wallet
    cards: list[Card] = field(default_factory=list)
    claims: dict[tuple[bytes, bytes], int] = field(default_factory=dict)
    versions: dict[bytes, int] = field(default_factory=dict)
    treated: set[date] = field(default_factory=set)

    def next_number(self, card: Card, clinic: Wallet) -> int:
        place = card.secret, clinic.identity
        self.claims[place] = self.claims.get(place, -1) + 1
        return self.claims[place]


class Sender(Session):
    """The product's client, on rules without a network around them."""

    def __init__(self, region: Region, wallet: Wallet) -> None:
        ledger: Any = region
        super().__init__(ledger, region.world.genesis, wallet, clock_ms=lambda: region.world.time_ms)
        self.region = region

    async def tip_ms(self) -> int:
        return self.region.world.time_ms

    async def submit(self, operations: Sequence[Operation], **_: Any) -> Any:
        self.region.send(self.wallet, operations)


class Region:
    """The chain, what everybody there knows, and what is still to happen."""

    def __init__(self, seed: int = 5) -> None:
        self.chance = random.Random(seed)
        self.world = ContractHarness()
        self.world.time_ms = _ms(JANUARY)
        self.acts: list[Act] = []
        self.patients: list[Patient] = []
        self.truth = Truth("payment")
        self.sent = 0
        self._waiting: list[tuple[int, int, Callable[[], Awaitable[None]]]] = []
        self._granted: dict[tuple[bytes, bytes], list[bytes]] = {}
        for one in (*PAYERS, *CLINICS):
            self._settle(one)

    # --- what a client asks of a node ---------------------------------------------------------------------------------

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        return self.world.state.get(key), self.world.height

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [self.world.state.get(key) for key in keys]

    async def status(self) -> dict[str, Any]:
        """Name no validator, so that no disclosure log is written. The log is off the chain."""
        return {"institution": None, "validators": []}

    async def ask(self, method: str, *_: Any, **__: Any) -> None:
        if method == "institutions.ask":  # No member has a node that could keep such a log.
            raise Refused("institutions.unreached")
        assert method == "letters.leave"

    def send(self, who: Wallet, operations: Sequence[Operation]) -> None:
        """Have it decided, and keep it as everybody sees it."""
        self.sent += 1
        transaction = sign_transaction(
            who.signing,
            chain_id=self.world.chain_id,
            sender=who.identity,
            nonce=self.sent.to_bytes(16, "big"),
            valid_until=self.world.time_ms + 60_000,
            operations=list(operations),
        )
        outcome = self.world.block([transaction])
        assert not outcome.refusals, outcome.refusals
        for one in operations:
            body = codec.decode(one.body, self.world.registry.operations[one.name].body, len(one.body))
            self.acts.append(Act(self.sent, who.identity, self.world.time_ms, body, self.truth))

    # --- a year -------------------------------------------------------------------------------------------------------

    async def live(self) -> Region:
        """Let the year happen."""
        for number in range(PATIENTS):
            patient = Patient(number, self.chance.randbytes(16), self.chance.choice(CLINICS))
            self.patients.append(patient)
            self._insure(patient, PAYERS[number % len(PAYERS)], self.chance.randrange(60))
            for _ in range(self.chance.choice((1, 2, 3, 4))):
                day = self.chance.choice(OPEN[6:])
                service = self.chance.choices(SERVICES, [one.share for one in SERVICES])[0]
                self._at(
                    day, lambda patient=patient, service=service, day=day: self._treat(patient, service, day)
                )
        for month in range(1, 13):
            self._at(JANUARY + timedelta(30 * month), self._pay)
        while self._waiting:
            time_ms, _, happen = heapq.heappop(self._waiting)
            self.world.time_ms = max(self.world.time_ms, time_ms)
            await happen()
        return self

    def _at(self, day: date, happen: Callable[[], Awaitable[None]]) -> None:
        """At some hour of the day, when people work."""
        time_ms = _ms(day) + self.chance.randrange(8 * 60, 18 * 60) * 60_000
        heapq.heappush(self._waiting, (time_ms, len(self._waiting) + self.chance.randrange(10**9), happen))

    def _insure(self, patient: Patient, payer: Wallet, after_days: int) -> None:
        """A card, whose coverage changes now and then. Some end, and the patient goes to another payer."""
        card = Card(payer.identity, self.chance.randbytes(16))
        day = JANUARY + timedelta(after_days)
        self._at(day, lambda: self._cover(patient, payer, card, "opened"))
        if self.chance.random() < 0.3:
            self._at(day + timedelta(40), lambda: self._cover(patient, payer, card, "changed"))
        if len(patient.cards) == 0 and self.chance.random() < 0.3:
            leaves = after_days + self.chance.randrange(60, 280)
            self._at(JANUARY + timedelta(leaves), lambda: self._cover(patient, payer, card, "ended"))
            following = PAYERS[(PAYERS.index(payer) + self.chance.choice((1, 2))) % len(PAYERS)]
            patient.cards.append(card)
            self._insure(patient, following, leaves + self.chance.randrange(3))
            patient.cards.remove(card)

    async def _cover(self, patient: Patient, payer: Wallet, card: Card, kind: Kind) -> None:
        if kind == "opened":
            patient.cards.append(card)
        version = patient.versions.get(card.secret, -1) + 1
        patient.versions[card.secret] = version
        last = _day(self.world.time_ms) if kind == "ended" else None
        self.truth = Truth(kind, patient.number, card)
        text = CoverText(patient.person, cover(first_day=JANUARY, last_day=last), None, card.point)
        await client.cover(Sender(self, payer), card, text, version)

    async def _treat(self, patient: Patient, service: Service, day: date) -> None:
        """At the usual clinic, or another one. What has to be authorised is asked for some days before."""
        clinic = patient.usual if self.chance.random() < 0.8 else self.chance.choice(CLINICS)
        card = patient.cards[-1]
        if not service.units:
            self._at(
                day + timedelta(self.chance.randrange(1, 6)),
                lambda: self._claim(patient, clinic, card, service, day),
            )
            return
        units = self.chance.choice(service.units)
        asked = bill(line(service.codes[0], units=Decimal(units), first_day=day), use="standard")
        self.truth = Truth(
            "authorisation", patient.number, card, clinic.identity, service.name, service.codes[:1], day
        )
        authorisation = await self._sent(patient, clinic, card, asked)
        await self._answer(clinic, card, authorisation, asked, [units])
        for visit in range(service.visits):
            on = day + timedelta(14 * visit)
            self._at(
                on + timedelta(self.chance.randrange(1, 6)),
                lambda on=on: self._claim(patient, clinic, card, service, on, authorisation),
            )

    async def _claim(
        self,
        patient: Patient,
        clinic: Wallet,
        card: Card,
        service: Service,
        day: date,
        authorisation: bytes | None = None,
    ) -> None:
        if day in patient.treated:
            return
        patient.treated.add(day)
        asked = bill(*(line(code, first_day=day) for code in service.codes), written=day)
        uses = [] if authorisation is None else [Used(authorisation, 0, 1)]
        truth = Truth("claim", patient.number, card, clinic.identity, service.name, service.codes, day)
        self.truth = truth
        claim = await self._sent(patient, clinic, card, asked, uses=uses)

        async def answer() -> None:
            self.truth = truth
            await self._answer(clinic, card, claim, asked, [])
            self._granted.setdefault((card.payer, clinic.identity), []).append(claim)

        self._at(_day(self.world.time_ms) + timedelta(self.chance.randrange(1, 20)), answer)

    async def _sent(
        self, patient: Patient, clinic: Wallet, card: Card, asked: ClaimDocument, **other: Any
    ) -> bytes:
        proofs = marked(clinic, self.world.chain_id, patient.person, asked) if asked.use == "claim" else ()
        number = patient.next_number(card, clinic)
        view = card.at(clinic.point)
        return await client.submit(
            Sender(self, clinic),
            view,
            BillText(asked, proofs),
            number=number,
            patient=patient.person,
            **other,
        )

    async def _answer(
        self, clinic: Wallet, card: Card, claim: bytes, asked: ClaimDocument, units: Sequence[int]
    ) -> None:
        payer = next(one for one in PAYERS if one.identity == card.payer)
        lines = tuple(Decided(number=one.number, allowed=one.net, paid=one.net) for one in asked.lines)
        reply = ResponseDocument(
            document=b"", names=(), claim=asked.names, outcome="granted", currency="USD", lines=lines
        )
        said = signed(payer, self.world.chain_id, claim, reply)
        await client.answer(Sender(self, payer), card.at(clinic.point), claim, said, units=units)

    async def _pay(self) -> None:
        """All that was granted in a month, for each clinic together."""
        granted, self._granted = self._granted, {}
        for (payer, clinic), claims in granted.items():
            self.truth = Truth("payment")
            parts = tuple(Paid(claim=("Claim|c1",), amount=1) for _ in claims)
            said = Remittance(document=b"", names=(), payer=(), currency="USD", total=len(parts), parts=parts)
            wallet = next(one for one in PAYERS if one.identity == payer)
            entries = [Entry(claim, False) for claim in claims]
            payment = self.chance.randbytes(16)
            await client.pay(Sender(self, wallet), payment, clinic, entries, PaymentText(said))

    def _settle(self, who: Wallet) -> None:
        known = identity.Identity(
            kind="institution",
            status="active",
            sponsor=None,
            keys=[who.signing.public],
            encryption_key=who.encryption.public,
            author_point=who.point,
            roles=["author"],
            since_ms=self.world.time_ms,
        )
        entry = identity.KeyEntry(who.identity, self.world.time_ms, None)
        self.world.state.values[identity.IDENTITIES.key(who.identity)] = codec.encode(known)
        self.world.state.values[identity.KEYS.key(who.signing.public)] = codec.encode(entry)


def _ms(day: date) -> int:
    return round(datetime(day.year, day.month, day.day, tzinfo=UTC).timestamp() * 1000)


def _day(time_ms: int) -> date:
    return datetime.fromtimestamp(time_ms / 1000, UTC).date()
