"""Sales of data, step by step, for cases with known answers: a seller, its buyers and its patients.

Each step is taken by whom the file names: the ledger says whether it is theirs to take.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from secrets import token_hex
from typing import Any, Final

from consilium.appkit import plugins
from consilium.appkit.cli.inputs import moment
from consilium.applications.datasets import client, contract
from consilium.applications.datasets.client import Placed, queries
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.formats.documents import OfferDescription
from consilium.applications.datasets.model import delivery
from consilium.applications.datasets.model.delivery import Row
from consilium.applications.datasets.model.ontology import Ontology
from consilium.applications.datasets.tests.replay_parties import CURRENCY, DIGITS, Parties
from consilium.client.session import Session
from consilium.formats import money
from consilium.ledger.errors import Refused

PATIENT: Final = "patient "


@dataclass(eq=False)
class Order:
    """An order, who placed it, and what came of it."""

    buyer: Session
    seller: Session
    offered: ListedOffer
    placed: Placed
    parcels: dict[str, bytes] = field(default_factory=dict)
    """What was delivered, by what the file calls it."""
    people: Sequence[str] = ()
    vouchers: dict[str, str] = field(default_factory=dict)


@dataclass(eq=False)
class Person:
    """A patient, and the consent or objection that stands."""

    session: Session
    permitted: bytes | None
    objection: bytes | None = None


class Sale:
    """What happens in one case. Money is in the file's units."""

    def __init__(self, parties: Parties, ontology: Ontology) -> None:
        self._parties = parties
        self._ontology = ontology
        self._seller = parties.hospital
        self._offers: dict[str, tuple[ListedOffer, Mapping[str, Any]]] = {}
        self._orders: dict[str, Order] = {}
        self._people: dict[str, Person] = {}
        self._after = dict.fromkeys(("hospital", "patients", "returned"), 0)

    async def do(self, said: Mapping[str, Any]) -> None:
        """One step. Raises Refused where somebody says no; KeyError where the file names what it never made."""
        await getattr(self, f"_{said['does']}")(said)

    @classmethod
    def can(cls, verb: str) -> bool:
        """Whether a step is known."""
        return hasattr(cls, f"_{verb}")

    # --- offers and orders --------------------------------------------------------------------------------------------

    async def _offer(self, said: Mapping[str, Any]) -> None:
        seller = await self._who(said)
        described = self._described(said)
        if described.by_objection:
            await self._parties.allow_opt_out()
        if said.get("persons"):
            self._seller = seller
        if described.terms.diseases and seller is not self._parties.hospital:
            await self._parties.place(self._ontology, seller)
        for name in said.get("persons", ()):
            if name not in self._people:
                patient = await self._parties.patient()
                permitted = (
                    None if described.by_objection else await self._parties.permit(patient, seller=seller)
                )
                self._people[name] = Person(patient, permitted)
        known = await self._parties.offer(seller, described, content=self._content(said.get("digest")))
        self._offers[said["dataset"]] = known, said

    async def _change_price(self, said: Mapping[str, Any]) -> None:
        known, before = self._offered(said)
        now = {**before, "price": said["price"]}
        described = self._described(now)
        seller = await self._who(said)
        changed = await self._parties.offer(seller, described, identifier=known.id)
        self._offers[said["dataset"]] = changed, now

    async def _order(self, said: Mapping[str, Any]) -> None:
        buyer = await self._who(said)
        offered, terms = self._offered(said)
        request = documents.request_of({**said, "disease": self._diseases(said.get("disease"))})
        met = request.met(self._described(terms).named)
        until_ms = moment(said["visa_until"], 0)
        word = await client.vouch(await self._who(terms), offered.id, buyer.identity, met, until_ms)
        placed = await client.order(
            buyer,
            offered.id,
            request.asked,
            word,
            price=money.minor_units(said["pays"], DIGITS),
            deliveries=said.get("deliveries", 1),
        )
        self._orders[said["order"]] = Order(buyer, await self._who(terms), offered, placed)

    async def _renew_visa(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        until_ms, met = moment(said["visa_until"], 0), order.placed.order.word.met
        word = await client.vouch(
            order.seller,
            order.offered.id,
            order.buyer.identity,
            met,
            until_ms,
            order.placed.id,
        )
        await client.renew(await self._who(said), word)

    async def _decide(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        await client.decide(await self._who(said), order.placed.id, said.get("allow") is not False)

    async def _take_back(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        self._after["returned"] += await client.take_back(await self._who(said), order.placed.id)

    # --- people and their data ----------------------------------------------------------------------------------------

    async def _withdraw(self, said: Mapping[str, Any]) -> None:
        """Who consented takes that back; who was in without it objects."""
        person = self._people[said["who"].removeprefix(PATIENT)]
        if person.permitted is not None:
            await self._parties.withdraw(person.session, person.permitted)
            person.permitted = None
        elif person.objection is None:
            person.objection = await self._parties.permit(person.session, "deny", self._seller)

    async def _consent(self, said: Mapping[str, Any]) -> None:
        """Somebody permits it, for the first time or once more."""
        person = self._people[said["who"].removeprefix(PATIENT)]
        if person.objection is not None:
            await self._parties.withdraw(person.session, person.objection)
            person.objection = None
        person.permitted = person.permitted or await self._parties.permit(person.session, seller=self._seller)

    async def _deliver(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        for name in said["persons"]:
            if name not in self._people:  # nobody ever asked them
                self._people[name] = Person(await self._parties.patient(), None)
        rows = [
            Row(self._people[name].session.identity, {one: f"{one} of {name}" for one in said["fields"]})
            for name in said["persons"]
        ]
        parcel = await client.deliver(await self._who(said), order.placed.id, rows)
        order.parcels[said["digest"]], order.people = parcel.sealed, said["persons"]

    async def _accept(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        other = delivery.encrypt_table(token_hex().encode(), order.buyer.wallet.encryption.public)
        await client.accept(await self._who(said), order.placed.id, order.parcels.get(said["digest"], other))

    async def _dispute(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        await client.dispute(await self._who(said), order.placed.id)

    async def _rate(self, said: Mapping[str, Any]) -> None:
        offered, _ = self._offered(said)
        await client.rate(await self._who(said), offered.id, said["stars"])

    # --- money --------------------------------------------------------------------------------------------------------

    async def _collect(self, said: Mapping[str, Any]) -> None:
        order = self._placed(said)
        earned = await client.earn(await self._who(said), order.placed.id)
        self._after["hospital"] += earned.own
        order.vouchers = dict(zip(order.people, earned.vouchers, strict=False))

    async def _collect_share(self, said: Mapping[str, Any]) -> None:
        """The patient shows a voucher at the bank."""
        code = self._placed(said).vouchers.get(said["who"].removeprefix(PATIENT))
        if code is None:
            raise contract.NOT_HAD("there is no voucher for this person")
        there = await plugins.offered("funds")(self._parties.bank, code)
        await plugins.offered("take")(self._parties.bank, code)
        self._after["patients"] += there.amount

    # --- what is known afterwards -------------------------------------------------------------------------------------

    async def known(self) -> Mapping[str, Any]:
        """By the names that files use. `held` is what the ledger keeps beside what the hospital may collect."""
        held = may_collect = delivered = 0
        waiting, funds = plugins.offered("waiting"), plugins.offered("funds")
        for one in self._orders.values():
            now = await queries.order(one.buyer, one.placed.id)
            own = await waiting(one.buyer, one.placed.id)
            if now.state == "accepted" and not now.left:
                may_collect += own
            else:
                held += own
            held += await waiting(one.buyer, contract.people_of(one.placed.id))
            for code in one.vouchers.values():
                left = await funds(one.buyer, code)
                held += left.amount if left else 0
            delivered = now.people or delivered
        sums = {**self._after, "held": held, "hospital_may_collect": may_collect}
        found = [await queries.offer(self._parties.hospital, one.id) for one, _ in self._offers.values()]
        ratings, stars = sum(one.offered.ratings for one in found), sum(one.offered.stars for one in found)
        return {
            **{name: _whole(units) for name, units in sums.items()},
            "delivered": delivered,
            "ratings": ratings,
            "stars": stars / ratings if ratings else 0,
        }

    async def _who(self, said: Mapping[str, Any]) -> Session:
        return await self._parties.institution(said["who"])

    def _placed(self, said: Mapping[str, Any]) -> Order:
        """Raises Refused `datasets.unknown` where the ledger never took it."""
        if said["order"] not in self._orders:
            raise contract.UNKNOWN(f"order {said['order']}")
        return self._orders[said["order"]]

    def _offered(self, said: Mapping[str, Any]) -> tuple[ListedOffer, Mapping[str, Any]]:
        """As `_placed`."""
        if said["dataset"] not in self._offers:
            raise contract.UNKNOWN(f"offer {said['dataset']}")
        return self._offers[said["dataset"]]

    def _described(self, said: Mapping[str, Any]) -> OfferDescription:
        """As the file has it, in the bank's money."""
        return documents.offer_of(
            {"smallest": 1, "currency": CURRENCY, **said, "DS": self._diseases(said.get("DS"))}
        )

    def _diseases(self, named: str | Sequence[str] | None) -> list[str]:
        """By their codes. What no ontology of the case knows has a code that is made up: it is like itself alone."""
        found = []
        for one in [named] if isinstance(named, str) else named or ():
            try:
                found.append(self._ontology.code(one))
            except Refused:
                found.append(f"CASE:{sha256(one.casefold().encode()).hexdigest()[:16]}")
        return found

    def _content(self, digest: str | None) -> bytes | None:
        """The table that a file's digest means: what a buyer has opened."""
        for order in self._orders.values():
            if digest is not None and digest in order.parcels:
                return delivery.decrypt_table(order.parcels[digest], order.buyer.wallet.encryption)
        return None if digest is None else digest.encode()


def _whole(units: int) -> float:
    return float(money.written(units, DIGITS))
