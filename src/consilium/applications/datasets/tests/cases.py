"""Bodies of data on terms for tests, the cases of their golden files, and what happened in a world that was lived in.

North offers data and looks at visas; South buys. The money waits as `applications/accounts` says it does.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from consilium.applications.datasets import contract
from consilium.applications.datasets.contract.duo import Asked, Terms
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import programme_of
from consilium.contracts.kernel.payments import PLEDGED, pledge
from consilium.contracts.network import documents
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

OFFER, ORDER = some("offer"), some("order")
USD = some("dollars")
PEOPLE = programme_of(NORTH.id, "People")
LEAFLET = b"Blood of people with melanoma"
FILE, OTHER_FILE = some("file", 32), some("another file", 32)
MELANOMA, CANCER, DIABETES = "MONDO:0005105", "MONDO:0004992", "MONDO:0005015"
ANY = Terms(["HMB"], [], [], None, None)
ABOUT_CANCER = Terms(["DS", "US", "PUB"], [CANCER], [], None, None)


def published(who: Actor = NORTH, content: bytes = LEAFLET) -> tuple[tuple[Actor, Body], ...]:
    """What an offer names."""
    body = w.publishing(who, content, "datasets.offer")
    return (who, documents.Supply(body.document, 0, content)), (who, body)


def placing(disease: str = MELANOMA, *wider: str) -> contract.Place:
    return contract.Place([contract.Placed(disease, list(wider or (CANCER,)))])


def offering(terms: Terms = ANY, who: Actor = NORTH, **changes: Any) -> contract.Offer:
    """For 1,000, of which 200 are the patients', until in ninety days."""
    plain: dict[str, Any] = {
        "offer": OFFER,
        "document": w.publishing(who, LEAFLET, "datasets.offer").document,
        "currency": USD,
        "price": 1_000,
        "share": 200,
        "fund": PEOPLE,
        "people_min": 3,
        "by_objection": False,
        "deliver_ms": 14 * DAY_MS,
        "until_ms": START_MS + 90 * DAY_MS,
        "checkers": [NORTH.id],
        "content": None,
    }
    return contract.Offer(terms=terms, **{**plain, **changes})


FREE: dict[str, Any] = {"currency": None, "price": 0, "share": 0, "fund": None}


def asking(**changes: Any) -> Asked:
    plain: dict[str, Any] = {
        "aims": ["disease"],
        "diseases": [MELANOMA],
        "topics": [],
        "type": None,
        "region": "DE",
        "months": 12,
        "genetic": True,
        "commercial": False,
        "for_profit": False,
        "agrees": [],
    }
    return Asked(**{**plain, **changes})


def word(
    world: ContractHarness,
    label: str = "order",
    *,
    met: Sequence[str] = (),
    checker: Actor = NORTH,
    buyer: Actor = SOUTH,
    until_ms: int = START_MS + 30 * DAY_MS,
    offer: bytes = OFFER,
) -> contract.Word:
    """What the checker says of a researcher."""
    bare = contract.Word(some(label), checker.id, checker.key.public, list(met), until_ms, bytes(64))
    digest = contract.attestation_digest(world.chain_id, offer, buyer.id, bare)
    return msgspec.structs.replace(bare, signature=checker.key.sign(digest))


def ordering(
    label: str = "order",
    *,
    asked: Asked | None = None,
    who: Actor = SOUTH,
    price: int = 1_000,
    waits: bool = True,
    days: int = 14,
    deliveries: int = 1,
    **said: Any,
) -> Callable[[ContractHarness], contract.Order]:
    """An order, whose money waits unless it says otherwise."""

    def make(world: ContractHarness) -> contract.Order:
        until_ms = world.time_ms + w.STEP_MS + days * DAY_MS
        its = word(world, label, buyer=who, **said)
        parts = contract.parts_of(its.order, NORTH.id, offering()) if waits else []
        for to, amount, fact, subject in parts:
            about = pledge(USD, to, amount, fact.name, subject, until_ms)
            key = facts.FACTS.key(PLEDGED.code, who.id, about)
            world.state.values[key] = codec.encode(facts.Fact(until_ms))
        return contract.Order(OFFER, asked or asking(), its, price, deliveries, until_ms)

    return make


def delivering(people: int = 5, content: bytes = FILE, order: bytes = ORDER) -> contract.Deliver:
    return contract.Deliver(order, people, content)


def accepting(content: bytes = FILE) -> contract.Accept:
    return contract.Accept(ORDER, content)


READY: tuple[tuple[Actor, Body], ...] = (*published(), (NORTH, offering()))
ORDERED = (*READY, (SOUTH, ordering()))
UNSURE = (*READY, (SOUTH, ordering(asked=asking(topics=["children"]))))
DELIVERED = (*ORDERED, (NORTH, delivering()))
ACCEPTED = (*DELIVERED, (SOUTH, accepting()))
DISPUTED = (*DELIVERED, (SOUTH, contract.Dispute(ORDER)))
STRICT = (*published(), (NORTH, placing()), (NORTH, offering(ABOUT_CANCER)))


def live(world: ContractHarness) -> None:
    """An order that was delivered, one that a person decides about, and one that is open."""
    steps = (
        *DELIVERED,
        (SOUTH, ordering("second", asked=asking(topics=["crime"]))),
        (SOUTH, ordering("third")),
        (NORTH, placing()),
    )
    for who, body in steps:
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))


def later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


def _renewing(**said: Any) -> Callable[[ContractHarness], contract.Renew]:
    return lambda world: contract.Renew(word(world, until_ms=START_MS + 60 * DAY_MS, **said))


CASES: dict[str, list[Case]] = {
    "datasets.place": [
        ("below one", by(NORTH, placing())),
        ("by somebody of the staff", by(DORA, placing())),
    ],
    "datasets.offer": [
        ("for a price", by(NORTH, offering(), *published())),
        ("with another price", by(NORTH, offering(price=1_500, share=300), *READY)),
        ("for nothing", by(NORTH, offering(**FREE), *published())),
        ("that another made", by(SOUTH, offering(who=SOUTH), *READY, *published(SOUTH))),
        ("with two permissions", by(NORTH, offering(msgspec.structs.replace(ANY, codes=["HMB", "GRU"])))),
        (
            "for a disease that it does not name",
            by(NORTH, offering(msgspec.structs.replace(ANY, codes=["DS"]))),
        ),
        ("with a share of more than the price", by(NORTH, offering(share=1_001))),
        ("until yesterday", by(NORTH, offering(until_ms=START_MS - DAY_MS))),
        ("with another's document", by(NORTH, offering(who=SOUTH), *published(SOUTH))),
        (
            "of data that were bought",
            by(
                SOUTH,
                offering(who=SOUTH, offer=some("resale"), content=FILE, **FREE),
                *DELIVERED,
                *published(SOUTH),
            ),
        ),
        ("by somebody of the staff", by(DORA, offering())),
    ],
    "datasets.order": [
        ("for health research", by(SOUTH, ordering(), *READY)),
        ("about which a person decides", by(SOUTH, ordering(asked=asking(topics=["children"])), *READY)),
        (
            "for a narrower disease, by an approved user",
            by(SOUTH, ordering(asked=asking(agrees=["PUB"]), met=["US"]), *STRICT),
        ),
        (
            "for another disease",
            by(
                SOUTH,
                ordering(asked=asking(diseases=[DIABETES], agrees=["PUB"]), met=["US"]),
                *STRICT,
                (NORTH, placing(DIABETES, "MONDO:0000001")),
            ),
        ),
        (
            "for a disease that nobody placed",
            by(SOUTH, ordering(asked=asking(diseases=[DIABETES], agrees=["PUB"]), met=["US"]), *STRICT),
        ),
        ("by who is no approved user", by(SOUTH, ordering(asked=asking(agrees=["PUB"])), *STRICT)),
        ("for what the terms forbid", by(SOUTH, ordering(asked=asking(aims=["ancestry"])), *READY)),
        ("for a disease that it does not name", by(SOUTH, ordering(asked=asking(diseases=[])), *READY)),
        ("at another price", by(SOUTH, ordering(price=900), *READY)),
        ("without the money", by(SOUTH, ordering(waits=False), *READY)),
        ("for longer than the offer says", by(SOUTH, ordering(days=15), *READY)),
        ("with the word of somebody else", by(SOUTH, ordering(checker=WEST), *READY)),
        ("with a word that ended", by(SOUTH, ordering(until_ms=START_MS), *READY)),
        ("with another's word", by(WEST, ordering(), *READY)),
        ("a second time", by(SOUTH, ordering(), *ORDERED)),
        ("of an offer that ended", later(90, by(SOUTH, ordering(), *READY))),
    ],
    "datasets.decide": [
        ("yes", by(NORTH, contract.Decide(ORDER, True), *UNSURE)),
        ("no", by(NORTH, contract.Decide(ORDER, False), *UNSURE)),
        ("by the buyer", by(SOUTH, contract.Decide(ORDER, True), *UNSURE)),
        ("where the terms did", by(NORTH, contract.Decide(ORDER, False), *ORDERED)),
    ],
    "datasets.renew": [
        ("for longer", by(SOUTH, _renewing(), *ORDERED)),
        ("by who did not order", by(WEST, _renewing(), *ORDERED)),
        ("with the word of somebody else", by(SOUTH, _renewing(checker=WEST), *ORDERED)),
        (
            "with a word that says less",
            by(SOUTH, _renewing(), *STRICT, (SOUTH, ordering(asked=asking(agrees=["PUB"]), met=["US"]))),
        ),
    ],
    "datasets.deliver": [
        ("in time", by(NORTH, delivering(), *ORDERED)),
        ("after a dispute", by(NORTH, delivering(content=OTHER_FILE), *DISPUTED)),
        ("too few", by(NORTH, delivering(2), *ORDERED)),
        ("by the buyer", by(SOUTH, delivering(), *ORDERED)),
        ("once more than was ordered", by(NORTH, delivering(), *ACCEPTED)),
        ("too late", later(14, by(NORTH, delivering(), *ORDERED))),
        (
            "when the researcher's permission has ended",
            later(4, by(NORTH, delivering(), *READY, (SOUTH, ordering(until_ms=START_MS + 3 * DAY_MS)))),
        ),
        ("before a person has decided", by(NORTH, delivering(), *UNSURE)),
        ("without an order", by(NORTH, delivering())),
    ],
    "datasets.accept": [
        ("the very file", by(SOUTH, accepting(), *DELIVERED)),
        ("another file", by(SOUTH, accepting(OTHER_FILE), *DELIVERED)),
        ("before it came", by(SOUTH, accepting(), *ORDERED)),
    ],
    "datasets.dispute": [
        ("by the buyer", by(SOUTH, contract.Dispute(ORDER), *DELIVERED)),
        ("after days of silence", later(3, by(SOUTH, contract.Dispute(ORDER), *DELIVERED))),
    ],
    "datasets.earn": [
        ("once it was accepted", by(NORTH, contract.Earn(ORDER), *ACCEPTED)),
        ("after days of silence", later(3, by(NORTH, contract.Earn(ORDER), *DELIVERED))),
        ("too early", by(NORTH, contract.Earn(ORDER), *DELIVERED)),
        ("after a dispute", by(NORTH, contract.Earn(ORDER), *DISPUTED)),
        (
            "with a delivery to come",
            by(
                NORTH,
                contract.Earn(ORDER),
                *READY,
                (SOUTH, ordering(deliveries=2)),
                (NORTH, delivering()),
                (SOUTH, accepting()),
            ),
        ),
    ],
    "datasets.rate": [
        ("by who had them", by(SOUTH, contract.Rate(OFFER, 4), *DELIVERED)),
        ("by who never had them", by(WEST, contract.Rate(OFFER, 1), *DELIVERED)),
        ("twice", by(SOUTH, contract.Rate(OFFER, 5), *DELIVERED, (SOUTH, contract.Rate(OFFER, 4)))),
    ],
}
