"""What happens to packs, as cases with known answers: each kind of event, with packs in each state.

A case is its events in their order; `no` names why one is refused, in the words of such files. What is right
follows from EPCIS 2.0, and of sales and recalls from Regulation (EU) 2016/161.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import count
from typing import Any

from consilium.applications.supply.tests import market
from consilium.applications.supply.tests.market import case, lot, pack, packs, wrong

MAKER, WHOLESALER, PHARMACY, OTHER = "9521001", "9521003", "9521005", "9521006"
PARTIES = {"maker": MAKER, "wholesaler": WHOLESALER, "pharmacy": PHARMACY, "other": OTHER}
OUTSIDE = "9529990"
LATER = "2025-03-01T08:00:00.000+00:00"
"""After the lot's last day."""

Event = dict[str, Any]
_number = count()


def no(event: Event, why: str, by: str = "") -> Event:
    """An event that is refused."""
    return {"refused": why, "event": event, "by": by}


def made(items: Sequence[str] = (), who: str = MAKER, name: str = "LA26", **more: Any) -> Event:
    return market.made(next(_number), items, who, name, **more)


def packed(who: str, into: str, items: Sequence[str]) -> Event:
    return market.packed(next(_number), who, into, items)


def unpacked(who: str, out_of: str, items: Sequence[str] = ()) -> Event:
    return market.packed(next(_number), who, out_of, items, "DELETE")


def sent(who: str, to: str, items: Sequence[str] = (), **more: Any) -> Event:
    return market.sent(next(_number), who, to, items, **more)


def back(who: str, to: str, items: Sequence[str]) -> Event:
    return sent(who, to, items, disposition="returned")


def got(who: str, sender: str, items: Sequence[str] = (), **more: Any) -> Event:
    return market.got(next(_number), who, sender, items, **more)


def sold(who: str, items: Sequence[str] = (), **more: Any) -> Event:
    return market.sold(next(_number), who, items, **more)


def seen(who: str, step: str, items: Sequence[str] = (), **more: Any) -> Event:
    return market.event(next(_number), who, step, items, **more)


def destroyed(who: str, items: Sequence[str], **more: Any) -> Event:
    return seen(who, "destroying", items, action="DELETE", disposition="destroyed", **more)


def used(who: str, items: Sequence[str]) -> Event:
    return seen(who, "decommissioning", items, action="DELETE", disposition="inactive")


def stolen(who: str, items: Sequence[str], change: str = "set") -> Event:
    return seen(who, "holding", items, persistentDisposition={change: ["stolen"]})


def recalled(who: str, name: str = "LA26", change: str = "set") -> Event:
    of = [{"epcClass": lot(name, "9521001.012345")}]
    return seen(who, "holding", quantityList=of, persistentDisposition={change: ["recalled"]})


def remade(who: str, items: Sequence[str], into: Sequence[str]) -> Event:
    event = seen(who, "repackaging", type="TransformationEvent", inputEPCList=items, outputEPCList=into)
    del event["action"]
    return event


def some(number: int) -> dict[str, Any]:
    """So many vials that are not told apart."""
    return {"quantityList": [{"epcClass": lot(), "quantity": number}]}


def any_of(number: int, name: str = "LA26") -> dict[str, Any]:
    """So many packs of a lot that have serial numbers, which nobody scanned."""
    return {"quantityList": [{"epcClass": lot(name, "9521001.012345"), "quantity": number}]}


def called_off(who: str, items: Sequence[str] = (), **more: Any) -> Event:
    return seen(who, "void_shipping", items, **more)


def later(event: Event) -> Event:
    return {**event, "eventTime": LATER}


def traded(items: Sequence[str]) -> list[Event]:
    """The wholesaler has packs."""
    return [made(packs(1, 6)), sent(MAKER, WHOLESALER, items), got(WHOLESALER, MAKER, items)]


def twice(event: Event) -> list[Event]:
    return [event, wrong(event)]


ONE, TWO, BOX, PALLET = [pack(1)], packs(1, 2), case(1), case(2)
SMALL = [pack(number, f"{WHOLESALER}.000100") for number in (1, 2)]
FOREIGN = [pack(1, f"{OUTSIDE}.044444")]
M, W, P, Q = MAKER, WHOLESALER, PHARMACY, OTHER

ACTS = ("sell", "send", "pack", "destroy", "remake", "steal")
STATES: dict[str, tuple[list[Event], dict[str, str]]] = {
    "made": ([made(TWO)], {}),
    "packed": (
        [made(TWO), packed(M, BOX, ONE)],
        {
            "sell": "inside-another",
            "send": "inside-another",
            "pack": "already-packed",
            "destroy": "inside-another",
        },
    ),
    "on its way": (
        [made(TWO), sent(M, W, ONE)],
        dict.fromkeys(ACTS, "not-holder"),
    ),
    "with another": (
        [made(TWO), sent(M, W, ONE), got(W, M, ONE)],
        dict.fromkeys(ACTS, "not-holder"),
    ),
    "sold": (
        [made(TWO), sold(M, ONE)],
        dict.fromkeys(ACTS, "already-dispensed"),
    ),
    "sold by mistake": ([made(TWO), *twice(sold(M, ONE))], {}),
    "destroyed": (
        [made(TWO), destroyed(M, ONE)],
        dict.fromkeys(ACTS, "taken-out"),
    ),
    "used up": (
        [made(TWO), used(M, ONE)],
        dict.fromkeys(ACTS, "taken-out"),
    ),
    "stolen": (
        [made(TWO), stolen(M, ONE)],
        dict.fromkeys(ACTS, "stolen"),
    ),
    "found again": ([made(TWO), stolen(M, ONE), stolen(M, ONE, "unset")], {}),
    "recalled": ([made(TWO), recalled(M)], {"sell": "recalled", "send": "recalled"}),
    "recalled by mistake": ([made(TWO), recalled(M), recalled(M, change="unset")], {}),
}
"""How a pack came to be where it is, and which events are refused then."""


def acts() -> dict[str, Event]:
    return {
        "sell": sold(M, ONE),
        "send": sent(M, Q, ONE),
        "pack": packed(M, PALLET, ONE),
        "destroy": destroyed(M, ONE),
        "remake": remade(M, ONE, [pack(9)]),
        "steal": stolen(M, ONE),
    }


def by_state() -> dict[str, list[Event]]:
    """Each act on a pack in each state."""
    return {
        f"{act}, {state}": [*before, no(event, refused[act]) if act in refused else event]
        for state, (before, refused) in STATES.items()
        for act, event in acts().items()
        if (act, state) not in {("remake", "packed"), ("steal", "packed"), ("remake", "recalled")}
    }


def _taken_back() -> dict[str, list[Event]]:
    making, packing, receipt = made(TWO), packed(M, BOX, TWO), got(W, M, TWO)
    out, emptied, sale, sending = unpacked(M, BOX, ONE), unpacked(M, BOX), sold(W, ONE), sent(M, W, TWO)
    gone, burnt, ended, work = destroyed(M, ONE), destroyed(M, [BOX]), used(M, ONE), remade(M, ONE, [pack(9)])
    lost = destroyed(M, [], **some(4))
    recall, theft = recalled(M), stolen(M, ONE)
    boxed, arrived, again = sent(M, W, [BOX]), got(W, M, [BOX]), got(W, M, [BOX])
    counted, foreign = got(W, M, **some(10)), got(W, OUTSIDE, FOREIGN)
    return {
        "a making declared wrong": [making, wrong(making), no(sold(M, ONE), "taken-out"), made(ONE)],
        "a making that was built on": [making, sold(M, ONE), no(wrong(making), "already-dispensed")],
        "a packing declared wrong": [making, packing, wrong(packing), sold(M, ONE)],
        "a packing of what was taken out": [making, packing, out, no(wrong(packing), "not-holder")],
        "an unpacking declared wrong": [making, packing, out, wrong(out), no(sold(M, ONE), "inside-another")],
        "emptying declared wrong": [
            making,
            packing,
            emptied,
            wrong(emptied),
            no(sold(M, ONE), "inside-another"),
        ],
        "emptying that was built on": [
            making,
            packing,
            emptied,
            sold(M, ONE),
            no(wrong(emptied), "already-dispensed"),
        ],
        "a shipment declared wrong": [
            making,
            sending,
            wrong(sending),
            no(receipt, "not-in-shipment"),
            sent(M, Q, TWO),
        ],
        "a shipment that arrived": [making, sending, receipt, no(wrong(sending), "not-in-shipment")],
        "a receipt declared wrong": [making, sending, receipt, wrong(receipt), got(W, M, ONE), sold(W, ONE)],
        "a receipt that was built on": [
            making,
            sending,
            receipt,
            sale,
            no(wrong(receipt), "already-dispensed"),
        ],
        "a receipt of what never came": [
            making,
            sending,
            receipt,
            wrong(receipt),
            got(M, W, TWO),
            sold(M, ONE),
        ],
        "a receipt in parts declared wrong": [
            making,
            sending,
            receipt,
            wrong(receipt),
            got(W, M, ONE),
            got(M, W, [pack(2)]),
            sold(M, [pack(2)]),
            sold(W, ONE),
        ],
        "a receipt of a case declared wrong": [
            making,
            packing,
            boxed,
            arrived,
            wrong(arrived),
            again,
            unpacked(W, BOX),
            sold(W, ONE),
        ],
        "a count received wrong": [
            made(**some(10)),
            sent(M, W, **some(10)),
            counted,
            wrong(counted),
            got(W, M, **some(9)),
            sold(W, **some(9)),
            no(sold(W, **some(1)), "over-quantity"),
        ],
        "a receipt from outside declared wrong": [foreign, wrong(foreign), no(sold(W, FOREIGN), "taken-out")],
        "a destruction declared wrong": [making, gone, wrong(gone), sold(M, ONE)],
        "a destruction of a case declared wrong": [making, packing, burnt, wrong(burnt), sent(M, W, [BOX])],
        "a decommissioning declared wrong": [making, ended, wrong(ended), sold(M, ONE)],
        "a transformation declared wrong": [
            making,
            work,
            wrong(work),
            no(sold(M, [pack(9)]), "taken-out"),
            sold(M, ONE),
        ],
        "a transformation that was built on": [
            making,
            work,
            sold(M, [pack(9)]),
            no(wrong(work), "already-dispensed"),
            no(sold(M, ONE), "taken-out"),
        ],
        "a destruction of some of a count declared wrong": [
            made(**some(10)),
            lost,
            no(sold(M, **some(7)), "over-quantity"),
            wrong(lost),
            sold(M, **some(10)),
        ],
        "a recall declared wrong": [
            making,
            recall,
            no(sold(M, ONE), "recalled"),
            wrong(recall),
            sold(M, ONE),
        ],
        "a theft declared wrong": [making, theft, wrong(theft), sold(M, ONE)],
        "declared wrong twice": [making, sending, wrong(sending), wrong(sending), sold(M, ONE)],
        "declared wrong by another": [making, sending, no(wrong(sending), "not-author", "wholesaler")],
    }


def _journeys() -> dict[str, list[Event]]:
    early, arrival = sent(M, W, ONE), got(W, M, ONE)
    nameless = {name: value for name, value in made(TWO).items() if name != "eventID"}
    a, b = made(ONE, name="A"), made([pack(2)], name="B")
    return {
        "a shipment received in parts": [
            made(packs(1, 3)),
            sent(M, W, packs(1, 3)),
            got(W, M, ONE),
            no(got(W, M, ONE), "not-in-shipment"),
            got(W, M, packs(2, 2)),
            sold(W, [pack(3)]),
        ],
        "a return through two hands": [
            *traded(TWO),
            sent(W, P, ONE),
            got(P, W, ONE),
            back(P, W, ONE),
            got(W, P, ONE),
            back(W, M, ONE),
            got(M, W, ONE),
            sold(M, ONE),
        ],
        "a recall while goods travel": [
            made(TWO),
            sent(M, W, TWO),
            recalled(M),
            got(W, M, TWO),
            no(sold(W, ONE), "recalled"),
            no(sent(W, P, ONE), "recalled"),
            back(W, M, TWO),
            got(M, W, TWO),
        ],
        "a recall by a stranger": [*traded(TWO), no(recalled(W), "not-issuer"), sold(W, ONE)],
        "a recall of one of two lots": [
            a,
            b,
            remade(M, TWO, [pack(9)]),
            recalled(M, "B"),
            no(sold(M, [pack(9)]), "recalled"),
        ],
        "a mixed pallet": [
            made(packs(1, 4)),
            made(**some(10)),
            packed(M, BOX, TWO),
            {**packed(M, PALLET, [BOX, pack(3)]), "childQuantityList": some(4)["quantityList"]},
            sent(M, W, [PALLET]),
            got(W, M, [PALLET]),
            no(sold(W, **some(4)), "over-quantity"),
            unpacked(W, PALLET),
            sold(W, **some(4)),
            sold(W, [pack(3)]),
            no(sold(W, ONE), "inside-another"),
        ],
        "a count received in parts": [
            made(**some(10)),
            sent(M, W, **some(6)),
            got(W, M, **some(4)),
            no(sold(W, **some(5)), "over-quantity"),
            got(W, M, **some(2)),
            sold(W, **some(5)),
            no(sent(M, W, **some(5)), "over-quantity"),
        ],
        "received before it was sent": [made(TWO), no(arrival, "not-in-shipment"), early, arrival],
        "written in another way": [
            nameless,
            no({**nameless, "bizStep": "https://ref.gs1.org/cbv/BizStep-commissioning"}, "repeated-event"),
            sold(M, ONE),
        ],
        "from outside": [
            got(W, OUTSIDE, FOREIGN),
            sold(W, FOREIGN),
            no(sold(W, FOREIGN), "already-dispensed"),
        ],
        "after the last day": [*traded(TWO), no(later(sold(W, ONE)), "expired"), later(destroyed(W, ONE))],
    }


def _by_count() -> dict[str, list[Event]]:
    """Packs with serial numbers that travel by count, and are scanned when they are sold."""
    made_ten, left, came = made(packs(1, 10)), sent(M, W, **any_of(8)), got(W, M, **any_of(8))
    onward, there = sent(W, P, **any_of(5)), got(P, W, **any_of(5))
    chain = [made_ten, left, came, onward, there]
    sale, loss, voided = sold(P, ONE), destroyed(P, ONE), called_off(M, **any_of(8))
    return {
        "sold by number after it travelled by count": [
            *chain,
            sold(P, ONE),
            no(sold(P, ONE), "already-dispensed"),
            no(sold(W, ONE), "already-dispensed"),
            no(sold(M, ONE), "already-dispensed"),
            sold(W, [pack(2)]),
            sold(M, [pack(3)]),
        ],
        "no more sold than came": [
            *chain,
            sold(P, packs(1, 5)),
            no(sold(P, [pack(6)]), "over-quantity"),
            sold(W, packs(6, 3)),
            no(sold(W, [pack(9)]), "over-quantity"),
        ],
        "no more sent than is there": [
            *chain,
            no(sent(W, P, **any_of(4)), "over-quantity"),
            no(sent(M, W, **any_of(3)), "over-quantity"),
            sent(W, P, **any_of(3)),
        ],
        "a copy whose number was never made": [*chain, no(sold(P, [pack(77)]), "not-holder")],
        "sent on by number all the same": [
            *chain,
            sent(P, Q, TWO),
            no(sold(P, packs(1, 4)), "over-quantity"),
            got(Q, P, ONE),
            sold(Q, [pack(2)]),
            no(sold(Q, ONE), "over-quantity"),
        ],
        "back to its maker by number": [*chain, back(P, M, ONE), got(M, P, ONE), sold(M, [pack(9), *ONE])],
        "a sale of a counted pack declared wrong": [*chain, sale, wrong(sale), sold(P, packs(1, 5))],
        "a sold pack is not sent for another": [
            *chain,
            sold(P, ONE),
            no(sent(P, Q, ONE), "already-dispensed"),
            no(destroyed(P, ONE), "already-dispensed"),
            sent(P, Q, **any_of(4)),
        ],
        "one of a count destroyed": [
            *chain,
            loss,
            no(sold(P, ONE), "taken-out"),
            no(sent(P, Q, **any_of(5)), "over-quantity"),
            wrong(loss),
            sold(P, packs(1, 5)),
        ],
        "one of a count stolen, and found": [
            *chain,
            stolen(P, ONE),
            no(sold(P, ONE), "stolen"),
            stolen(P, ONE, "unset"),
            sold(P, packs(1, 5)),
        ],
        "a recall of what was counted and sold": [
            *chain,
            sold(P, ONE),
            recalled(M),
            no(sold(P, [pack(2)]), "recalled"),
            no(sent(W, P, **any_of(1)), "recalled"),
            sent(P, W, **any_of(4), disposition="returned"),
            got(W, P, **any_of(4)),
        ],
        "some left by number, the rest by count": [
            made_ten,
            sent(M, P, TWO),
            got(P, M, TWO),
            left,
            came,
            no(sold(P, [pack(3)]), "over-quantity"),
            sold(P, ONE),
            sold(W, packs(3, 8)),
            no(sold(W, [pack(2)]), "not-holder"),
        ],
        "a recall, by one of its packs, of what left in both ways": [
            made_ten,
            sent(M, P, TWO),
            got(P, M, TWO),
            left,
            came,
            seen(M, "holding", [pack(9)], persistentDisposition={"set": ["recalled"]}),
            no(sold(P, ONE), "recalled"),
            no(sold(W, [pack(3)]), "recalled"),
        ],
        "came back by number, and left by count": [
            made_ten,
            sent(M, P, TWO),
            got(P, M, TWO),
            back(P, M, TWO),
            got(M, P, TWO),
            sent(M, W, **any_of(10)),
            got(W, M, **any_of(10)),
            sold(W, packs(1, 10)),
        ],
        "more of a lot that travels by count": [
            *chain,
            made(packs(11, 4)),
            sent(M, W, **any_of(6)),
            got(W, M, **any_of(6)),
            sold(W, packs(6, 9)),
        ],
        "a case filled by count": [
            made_ten,
            {**packed(M, BOX, []), "childQuantityList": any_of(6)["quantityList"]},
            sent(M, W, [BOX]),
            got(W, M, [BOX]),
            no(sold(W, ONE), "inside-another"),
            no(unpacked(W, BOX, packs(1, 7)), "not-holder"),
            unpacked(W, BOX, ONE),
            sold(W, ONE),
            unpacked(W, BOX),
            sold(W, packs(2, 5)),
            no(sold(W, [pack(7)]), "over-quantity"),
        ],
        "a count called off": [made_ten, left, voided, no(came, "not-in-shipment"), sold(M, packs(1, 10))],
        "a part of a count called off": [
            made_ten,
            left,
            called_off(M, **any_of(3)),
            no(came, "over-quantity"),
            got(W, M, **any_of(5)),
            no(got(W, M, **any_of(1)), "not-in-shipment"),
            sold(W, packs(1, 5)),
            sold(M, packs(6, 5)),
        ],
        "a count called off by mistake": [made_ten, left, voided, wrong(voided), came, sold(W, packs(1, 8))],
        "a making by number declared wrong after a count left": [
            made_ten,
            left,
            no(wrong(made_ten), "over-quantity"),
        ],
    }


def _called_off() -> dict[str, list[Event]]:
    """Shipments that were called off, and left after all."""
    making, sending, receipt, off = made(TWO), sent(M, W, TWO), got(W, M, TWO), called_off(M, TWO)
    boxed, box_off = [packed(M, BOX, TWO), sent(M, W, [BOX])], called_off(M, [BOX])
    return {
        "a calling off declared wrong": [
            making,
            sending,
            off,
            no(receipt, "not-in-shipment"),
            wrong(off),
            receipt,
        ],
        "a calling off of a case declared wrong": [
            making,
            *boxed,
            box_off,
            wrong(box_off),
            got(W, M, [BOX]),
            unpacked(W, BOX),
            sold(W, ONE),
        ],
        "a calling off that was built on": [
            making,
            sending,
            off,
            sold(M, ONE),
            no(wrong(off), "already-dispensed"),
            sold(M, [pack(2)]),
        ],
        "a return called off by mistake": [
            *traded(TWO),
            back(W, M, ONE),
            (undone := called_off(W, ONE)),
            wrong(undone),
            got(M, W, ONE),
            sold(M, ONE),
        ],
    }


def stories() -> dict[str, list[Event]]:
    """All of them, by what they are about."""
    return by_state() | _taken_back() | _journeys() | _by_count() | _called_off()
