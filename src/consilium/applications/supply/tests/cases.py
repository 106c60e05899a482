"""Goods for tests, the cases of supply's golden files, and what has happened in a world that was lived in.

North makes packs, by the word of the issuer West; South buys and sells them."""

from __future__ import annotations

from typing import Any

from consilium.applications.supply import contract
from consilium.applications.supply.contract import Goods
from consilium.applications.supply.contract.packs import Span
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.testkit.contracts import NORTH, PAUL, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

TODAY_MS = START_MS // DAY_MS * DAY_MS
LAST_MS = TODAY_MS + 700 * DAY_MS
LATER_MS = TODAY_MS + 1_000 * DAY_MS
PREFIX = "9521001"


def packs(first: int, count: int = 1, lot: str = "lot") -> Goods:
    """Packs that are told apart."""
    return Goods(some(lot), count, [Span(first, count)])


def some_of(count: int, lot: str = "vials") -> Goods:
    """Packs that are not."""
    return Goods(some(lot), count, [])


def accrediting(who: Actor = NORTH, not_after: int = LATER_MS, prefix: str = PREFIX) -> contract.Accredit:
    return contract.Accredit(prefix, who.id, not_after)


def making(count: int = 300, lot: str = "lot", **changes: Any) -> contract.Make:
    plain: dict[str, Any] = {
        "first": 0,
        "told": "packs",
        "until_ms": LAST_MS,
        "prefix": PREFIX,
        "made_of": [],
    }
    return contract.Make(lot=some(lot), count=count, **{**plain, **changes})


def describing(**changes: Any) -> contract.Describe:
    plain = {"page": some("page"), "key": some("door", 32), "until_ms": LAST_MS, "text": some("list", 32)}
    return contract.Describe(**{**plain, **changes})


def sending(
    *goods: Goods, to: Actor = SOUTH, shipment: str = "shipment", back: bool = False
) -> contract.Send:
    return contract.Send(some(shipment), to.id, back, list(goods), some("what is in it", 32))


def receiving(*goods: Goods, shipment: str = "shipment") -> contract.Receive:
    return contract.Receive(some(shipment), list(goods))


def recalling(lot: str = "lot", reach: contract.Reach = "patients") -> contract.Recall:
    return contract.Recall(some(lot), reach, some("why", 32))


ACCREDITED: tuple[Actor, Body] = (WEST, accrediting())
MADE: tuple[Actor, Body] = (NORTH, making())
COUNTED: tuple[Actor, Body] = (NORTH, making(1_000, "vials", told="never"))
SCANNED_WHEN_SOLD: tuple[Actor, Body] = (NORTH, making(50, "tablets", told="sales"))
SENT: tuple[Actor, Body] = (NORTH, sending(packs(0, 250)))
TAKEN: tuple[Actor, Body] = (SOUTH, receiving(packs(0, 250)))
SOLD: tuple[Actor, Body] = (SOUTH, contract.Sell([packs(7)]))
RECALLED: tuple[Actor, Body] = (NORTH, recalling())
READY = (ACCREDITED, MADE)
TRADED = (*READY, SENT, TAKEN)


def live(world: ContractHarness) -> None:
    """Some packs are with their maker, some on their way, some sold."""
    for who, body in (*TRADED, SOLD, COUNTED, (NORTH, sending(packs(250, 20), shipment="second"))):
        assert isinstance(body, codec.Wire)
        world.ok(who, body)


def _later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


CASES: dict[str, list[Case]] = {
    "supply.accredit": [
        ("a maker", by(WEST, accrediting())),
        ("taken back", by(WEST, accrediting(not_after=0), ACCREDITED)),
        ("a patient", by(WEST, accrediting(PAUL))),
        ("by who is no issuer", by(NORTH, accrediting(SOUTH))),
    ],
    "supply.make": [
        ("300 packs", by(NORTH, making(), ACCREDITED)),
        ("some more", by(NORTH, making(20, first=300), *READY)),
        ("vials that nobody tells apart", by(NORTH, making(1_000, "vials", told="never"), ACCREDITED)),
        ("from outside", by(SOUTH, making(3, prefix=None))),
        ("of another lot", by(NORTH, making(10, "new", made_of=[some("lot")]), *READY)),
        ("a second time", by(NORTH, making(), *READY)),
        ("by who is not accredited", by(SOUTH, making(), ACCREDITED)),
        ("that ended yesterday", by(NORTH, making(until_ms=TODAY_MS), ACCREDITED)),
        ("of a recalled lot", by(NORTH, making(20, first=300), *READY, RECALLED)),
        ("by a patient", by(PAUL, making(prefix=None))),
    ],
    "supply.describe": [
        ("a page", by(NORTH, describing(), *READY)),
        ("another's page", by(SOUTH, describing(), (NORTH, describing()))),
    ],
    "supply.send": [
        ("packs", by(NORTH, sending(packs(0, 250)), *READY)),
        ("packs and vials", by(NORTH, sending(packs(3), some_of(600)), *READY, COUNTED)),
        ("what was sold", by(SOUTH, sending(packs(7), to=NORTH, back=True), *TRADED, SOLD)),
        ("what another has", by(SOUTH, sending(packs(255), to=WEST), *TRADED)),
        ("what is on its way", by(NORTH, sending(packs(5), shipment="second"), *READY, SENT)),
        ("to a patient", by(NORTH, sending(packs(0), to=PAUL), *READY)),
        ("recalled packs", by(SOUTH, sending(packs(1), to=WEST), *TRADED, RECALLED)),
        ("recalled packs back", by(SOUTH, sending(packs(1), to=NORTH, back=True), *TRADED, RECALLED)),
        ("more than there is", by(NORTH, sending(some_of(1_001)), ACCREDITED, COUNTED)),
        ("what the lot has not", by(NORTH, sending(packs(299, 2)), *READY)),
    ],
    "supply.receive": [
        ("all of it", by(SOUTH, receiving(packs(0, 250)), *READY, SENT)),
        ("all but one", by(SOUTH, receiving(packs(1, 249)), *READY, SENT)),
        ("more than was sent", by(SOUTH, receiving(packs(0, 251)), *READY, SENT)),
        ("by another", by(WEST, receiving(packs(0)), *READY, SENT)),
    ],
    "supply.call_off": [
        ("all of it", by(NORTH, contract.CallOff(some("shipment"), [packs(0, 250)]), *READY, SENT)),
        ("what was received", by(NORTH, contract.CallOff(some("shipment"), [packs(0)]), *TRADED)),
    ],
    "supply.sell": [
        ("a pack", by(SOUTH, contract.Sell([packs(7)]), *TRADED)),
        ("a second time", by(SOUTH, contract.Sell([packs(7)]), *TRADED, SOLD)),
        ("what another has", by(WEST, contract.Sell([packs(7)]), *TRADED)),
        ("recalled", by(SOUTH, contract.Sell([packs(8)]), *TRADED, RECALLED)),
        ("after its last day", _later(700, by(SOUTH, contract.Sell([packs(8)]), *TRADED))),
        ("vials", by(NORTH, contract.Sell([some_of(450)]), ACCREDITED, COUNTED)),
        (
            "scanned when it is sold",
            by(NORTH, contract.Sell([packs(3, lot="tablets")]), ACCREDITED, SCANNED_WHEN_SOLD),
        ),
        ("without a number", by(NORTH, contract.Sell([some_of(1, "lot")]), *READY)),
    ],
    "supply.reverse": [
        ("within ten days", _later(10, by(SOUTH, contract.Reverse([packs(7)]), *TRADED, SOLD))),
        ("too late", _later(11, by(SOUTH, contract.Reverse([packs(7)]), *TRADED, SOLD))),
        ("another's sale", by(NORTH, contract.Reverse([packs(7)]), *TRADED, SOLD)),
    ],
    "supply.remove": [
        ("destroyed", by(SOUTH, contract.Remove([packs(7, 3)], "destroyed"), *TRADED)),
        ("what was sold", by(SOUTH, contract.Remove([packs(7)], "destroyed"), *TRADED, SOLD)),
    ],
    "supply.stop": [
        ("stolen", by(SOUTH, contract.Stop([packs(7, 3)], "stolen"), *TRADED)),
        ("another's", by(NORTH, contract.Stop([packs(7)], "suspect"), *TRADED)),
    ],
    "supply.resume": [
        (
            "what is right",
            by(
                SOUTH,
                contract.Resume([packs(7)], "suspect"),
                *TRADED,
                (SOUTH, contract.Stop([packs(7)], "suspect")),
            ),
        ),
        (
            "what was never destroyed",
            by(
                SOUTH,
                contract.Resume([packs(7)], "destroyed"),
                *TRADED,
                (SOUTH, contract.Remove([packs(7, 3)], "destroyed")),
            ),
        ),
        ("what nobody stopped", by(SOUTH, contract.Resume([packs(7)], "suspect"), *TRADED)),
    ],
    "supply.recall": [
        ("by its maker", by(NORTH, recalling(), *TRADED)),
        ("by an issuer", by(WEST, recalling(reach="pharmacies"), *TRADED)),
        ("by who bought some", by(SOUTH, recalling(), *TRADED)),
        ("a second time", by(NORTH, recalling(), *TRADED, RECALLED)),
    ],
    "supply.lift": [
        ("by who recalled it", by(NORTH, contract.Lift(some("lot")), *TRADED, RECALLED)),
        ("by another", by(WEST, contract.Lift(some("lot")), *TRADED, RECALLED)),
        ("what is not recalled", by(NORTH, contract.Lift(some("lot")), *TRADED)),
    ],
    "supply.answer": [
        ("by a pharmacy", by(SOUTH, contract.Answer(some("lot"), 249, 1), *TRADED, SOLD, RECALLED)),
        ("to no recall", by(SOUTH, contract.Answer(some("lot"), 250, 0), *TRADED)),
        ("of more than there are", by(SOUTH, contract.Answer(some("lot"), 300, 1), *TRADED, RECALLED)),
    ],
    "supply.clear": [
        (
            "after its last day",
            _later(700, by(PAUL, contract.Clear([some("lot")], [some("page")], []), *TRADED)),
        ),
        ("too early", by(PAUL, contract.Clear([some("lot")], [], []), *TRADED)),
    ],
}
