"""What the chain tells of patients to a wholesaler: an honest attempt to learn more than it is meant to tell.

Months of a region are lived through. Then the wholesaler has all blocks, and its own lists: it sent every pack to its
pharmacy, and so knows which medicine is sold where, and when. That stands in the application's README. What it must not
learn is who got it, or which sales are one person's. It is told the truth about half of them, learns from that how
sales of one person look, and guesses the others. People fetch a chronic medicine every four weeks, at their pharmacy:
whoever knows that guesses a few. Guessing better than that fails the test.
"""

from __future__ import annotations

import functools
import itertools
import random
from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from consilium.applications.supply import contract
from consilium.applications.supply.tests import cases
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness

HOUR_MS = DAY_MS // 24
PHARMACIES = tuple(w.actor(f"pharmacy {number}") for number in range(4))
MEDICINES = tuple(f"medicine {number}" for number in range(6))
PATIENTS, DAYS, PACKS = 160, 110, 800
DEVIATIONS = 3.0
"""Chance alone gets so far once in a thousand times."""


class Sale(NamedTuple):
    """A sale as everybody sees it, with what the wholesaler's list says of the pack, and the truth."""

    transaction: int
    pharmacy: bytes
    time_ms: int
    body: contract.Sell
    medicine: str
    patient: int


@dataclass
class Region:
    world: ContractHarness = field(default_factory=ContractHarness)
    sales: list[Sale] = field(default_factory=list)
    values: dict[bytes, set[int]] = field(default_factory=lambda: defaultdict(set))
    sent: int = 0

    def send(self, who: Actor, body: Any) -> None:
        self.world.ok(who, body)
        self.sent += 1
        for value in values_of(body):
            self.values[value].add(self.sent)


def values_of(value: Any) -> Iterable[bytes]:
    """All bytes in it that are long enough to name anything."""
    if isinstance(value, bytes) and len(value) >= 4:
        yield value
    for one in value if isinstance(value, list) else ():
        yield from values_of(one)
    for name in getattr(value, "__struct_fields__", ()):
        yield from values_of(getattr(value, name))


@functools.cache
def lived() -> Region:
    chance, region = random.Random(21), Region()
    region.send(WEST, cases.accrediting())
    shelves: dict[tuple[bytes, str], list[int]] = {}
    for who in PHARMACIES:
        w.settle(region.world, who)
    for medicine in MEDICINES:
        whole = cases.packs(0, PACKS, medicine)
        region.send(NORTH, cases.making(PACKS, medicine))
        region.send(NORTH, cases.sending(whole, shipment=medicine))
        region.send(SOUTH, cases.receiving(whole, shipment=medicine))
        share = PACKS // len(PHARMACIES)
        for number, who in enumerate(PHARMACIES):
            part, name = cases.packs(number * share, share, medicine), f"{medicine} to {number}"
            region.send(SOUTH, cases.sending(part, to=who, shipment=name))
            region.send(who, cases.receiving(part, shipment=name))
            shelves[who.id, medicine] = list(range(number * share, (number + 1) * share))
    began_ms, visits = region.world.time_ms, []
    for patient in range(PATIENTS):
        medicine, day = chance.choice(MEDICINES), chance.randrange(28)
        while day < DAYS:
            visits.append((began_ms + day * DAY_MS + chance.randrange(8, 19) * HOUR_MS, patient, medicine))
            day += 28 + chance.randrange(-3, 4)
        if chance.random() < 0.5:  # and once for something else
            time_ms = began_ms + chance.randrange(DAYS * 24) * HOUR_MS
            visits.append((time_ms, patient, chance.choice(MEDICINES)))
    for time_ms, patient, medicine in sorted(visits):
        region.world.time_ms = max(region.world.time_ms, time_ms)
        who = PHARMACIES[patient % len(PHARMACIES)]
        body = contract.Sell([cases.packs(shelves[who.id, medicine].pop(0), 1, medicine)])
        region.send(who, body)
        region.sales.append(Sale(region.sent, who.id, region.world.time_ms, body, medicine, patient))
    return region


# --- the adversary --------------------------------------------------------------------------------------------------

Pair = tuple[Sale, Sale]


def as_habits_say(pair: Pair) -> Hashable:
    """The same medicine, so many days apart."""
    one, other = pair
    return one.medicine == other.medicine, abs(one.time_ms - other.time_ms) // (2 * DAY_MS)


def as_all_says(pair: Pair) -> Hashable:
    """And whatever else the chain has: the hour of the day, how the packs' numbers lie, all that is equal."""
    one, other = pair
    first, second = (sale.body.goods[0].places[0].first for sale in pair)
    hours = abs(one.time_ms - other.time_ms) % DAY_MS // HOUR_MS
    equal = set(values_of(one.body)) & set(values_of(other.body))
    return as_habits_say(pair), min(hours, 24 - hours) < 2, (first - second) % 7 == 0, len(equal)


def partners(own: list[Pair], others: list[Pair], view: Callable[[Pair], Hashable]) -> list[bool]:
    """For each sale, whether the likeliest other one was to the same person: by how often pairs are that look so."""
    seen: dict[Hashable, list[int]] = defaultdict(lambda: [0, 0])
    for pair in own:
        seen[view(pair)][pair[0].patient == pair[1].patient] += 1
    likeliest: dict[int, tuple[float, int, bool]] = {}
    for number, pair in enumerate(others):
        apart, same = seen[view(pair)]
        chance = number * 7_919 % 10_007  # of equals any
        found = (same / max(apart + same, 1), chance, pair[0].patient == pair[1].patient)
        for sale in pair:
            likeliest[sale.transaction] = max(likeliest.get(sale.transaction, found), found)
    return [is_same for _, _, is_same in likeliest.values()]


def pairs_of(sales: Iterable[Sale]) -> list[Pair]:
    """Sales of one pharmacy on different days."""
    at: dict[bytes, list[Sale]] = defaultdict(list)
    for sale in sales:
        at[sale.pharmacy].append(sale)
    return [
        pair
        for found in at.values()
        for pair in itertools.combinations(found, 2)
        if pair[1].time_ms - pair[0].time_ms > DAY_MS
    ]


def advantage(better: list[bool], plain: list[bool]) -> float:
    """By how many standard deviations one way of guessing is better than another, on the same sales."""
    won = sum(one > other for one, other in zip(better, plain, strict=True))
    lost = sum(one < other for one, other in zip(better, plain, strict=True))
    return (won - lost) / max(won + lost, 1) ** 0.5


def split() -> tuple[list[Pair], list[Pair]]:
    """Of people whom the wholesaler was told of, and of the others."""
    sales = lived().sales
    own = pairs_of(one for one in sales if one.patient // len(PHARMACIES) % 2)
    return own, pairs_of(one for one in sales if not one.patient // len(PHARMACIES) % 2)


def test_the_ledger_links_a_patients_sales_no_better_than_buying_habits_do() -> None:
    own, others = split()
    habits, everything = (partners(own, others, view) for view in (as_habits_say, as_all_says))
    assert advantage(everything, habits) < DEVIATIONS


def test_the_linkage_test_detects_a_planted_patient_marker() -> None:
    """The same if each sale had a mark of whom it is for."""
    own, others = split()

    def marked(pair: Pair) -> Hashable:
        return as_all_says(pair), pair[0].patient * 7 % 11 == pair[1].patient * 7 % 11

    assert advantage(partners(own, others, marked), partners(own, others, as_habits_say)) > DEVIATIONS


def test_lot_ids_are_the_only_values_that_sales_share_with_other_transactions() -> None:
    region = lived()
    lots = {w.some(medicine) for medicine in MEDICINES}
    sales = {sale.transaction for sale in region.sales}
    assert len(sales) > 3 * PATIENTS
    assert {value for value, where in region.values.items() if where & sales} == lots
