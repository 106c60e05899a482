"""What the chain tells of patients who are not one's own: an honest attempt to learn more than it is meant to tell.

Weeks of a region are lived through: patients with their medicines, clinics, pharmacies. Then somebody has all blocks,
and beside them what one pharmacy, or one insurer, knows of its own: names, texts, patients. From these it learns how
medicines look on the chain, follows every slip from act to act, and guesses what the others take, and which slips are
one person's.

The chain does say in how many portions a medicine is given, whether weeks lie between them, by which clinic and
pharmacy, and when it was fetched. Whoever knows that guesses by shares: of ten slips in three portions seven are for
one medicine. Guessing better than that fails the test.
"""

from __future__ import annotations

import functools
import itertools
import math
import random
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable
from dataclasses import dataclass, field
from decimal import Decimal
from fractions import Fraction
from typing import Any, NamedTuple

import msgspec
import pytest

from consilium.applications.prescription import contract
from consilium.applications.prescription.model import amounts, ledger_limits, slip
from consilium.applications.prescription.model.document import Limits
from consilium.applications.prescription.tests import cases
from consilium.applications.prescription.tests.town import town
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import Actor, ContractHarness

pytestmark = pytest.mark.extended

HOUR_MS = DAY_MS // 24
SITTING_MS = 60_000
CLINICS = tuple(w.actor(f"clinic {number}") for number in range(4))
PHARMACIES = tuple(w.actor(f"pharmacy {number}") for number in range(6))
PATIENTS, DAYS = 450, 45
DEVIATIONS = 3.0
"""Chance alone gets so far once in a thousand times."""


class Medicine(NamedTuple):
    """How one is prescribed: its share, the packs that it comes in, refills, days between, what its law says."""

    name: str
    share: int
    packs: tuple[int, ...]
    refills: tuple[int, ...]
    every_days: int
    valid_days: int = 365
    transfers: int = 255


MEDICINES = (
    Medicine("antibiotic", 20, (10, 14, 20), (0,), 0),
    Medicine("pain", 14, (20, 50), (0, 0, 1), 14),
    Medicine("blood pressure", 18, (28, 56, 98), (0, 2, 3), 28),
    Medicine("thyroid", 14, (50, 100), (0, 1, 3), 90),
    Medicine("diabetes", 14, (60, 120, 180), (0, 2, 3), 28),
    Medicine("sleep, controlled", 10, (10, 20), (0, 1), 20, 183, 1),
    Medicine("opioid, controlled", 10, (20, 50, 100), (0,), 0, 365, 1),
)


@dataclass
class Prescribed:
    """What its patient, clinic and pharmacy know of a slip."""

    patient: int
    medicine: str
    slip: slip.Slip
    limits: Limits
    pharmacy: Actor
    due_ms: int
    given: int = 0
    number: int = 0


class Act(NamedTuple):
    """An operation as everybody sees it."""

    transaction: int
    sender: bytes
    time_ms: int
    body: Any


@dataclass
class Region:
    """The chain, and what everybody there knows."""

    world: ContractHarness = field(default_factory=lambda: town(CLINICS, PHARMACIES))
    acts: list[Act] = field(default_factory=list)
    known: list[Prescribed] = field(default_factory=list)
    sent: int = 0

    def send(self, who: Actor, *bodies: Any) -> None:
        self.world.ok(who, *bodies)
        self.sent += 1
        self.acts += [Act(self.sent, who.id, self.world.time_ms, body) for body in bodies]


Told = Callable[[slip.Slip, Limits, bytes, int], contract.Issue]


def told_exactly(made: slip.Slip, limits: Limits, text: bytes, time_ms: int) -> contract.Issue:
    """What would be on the chain if nobody rounded."""
    issue = ledger_limits.issue(made, limits, text, time_ms)
    until_ms = limits.until_ms // DAY_MS * DAY_MS
    return msgspec.structs.replace(issue, until_ms=until_ms, transfers=limits.transfers)


def prescribe(region: Region, rng: random.Random, patient: int, medicine: Medicine, tell: Told) -> None:
    pack, refills = rng.choice(medicine.packs), rng.choice(medicine.refills)
    now_ms = region.world.time_ms
    limits = Limits(
        total=Decimal(pack * (1 + refills)),
        portion=Decimal(pack),
        unit="tablet",
        from_ms=now_ms,
        until_ms=now_ms + medicine.valid_days * DAY_MS,
        every_days=medicine.every_days if refills else 0,
        transfers=medicine.transfers,
    )
    made = slip.Slip(rng.randbytes(16))
    region.send(CLINICS[patient % len(CLINICS)], tell(made, limits, rng.randbytes(32), now_ms))
    usual = PHARMACIES[patient // len(CLINICS) % len(PHARMACIES)]
    pharmacy = usual if rng.random() < 0.8 else rng.choice(PHARMACIES)
    due_ms = now_ms + rng.randrange(1, 48) * HOUR_MS
    region.known.append(Prescribed(patient, medicine.name, made, limits, pharmacy, due_ms))


def dispense(region: Region, rng: random.Random, one: Prescribed) -> None:
    """A portion, or what of it is there: the rest comes a day later."""
    portion, total = int(one.limits.portion), int(one.limits.total)
    rest = portion - one.given % portion
    amount = rng.randrange(1, rest) if rest > 1 and rng.random() < 0.2 else rest
    before, after = (
        amounts.blurred_parts(Fraction(given), one.limits, one.slip.document_key)
        for given in (one.given, one.given + amount)
    )
    bodies: list[Any] = []
    if not one.number:
        at = one.slip.name(0), one.slip.place(1)
        claim = contract.Claim(*at, cases.carried.UNSIGNED)
        key = Actor("the slip", one.slip.signing, b"")
        bodies.append(cases.signed(region.world, claim, one.pharmacy, key=key))
        one.number += 1
    at = one.slip.name(one.number), one.slip.place(one.number + 1)
    bodies.append(contract.Fill(*at, after - before, rng.randbytes(32), None))
    region.send(one.pharmacy, *bodies)
    one.number += 1
    one.given += amount
    wait_days = 1 if amount < rest else max(one.limits.every_days, 1) + rng.randrange(4)
    one.due_ms = region.world.time_ms + wait_days * DAY_MS if one.given < total else codec.UINT_MAX


@functools.cache
def lived(tell: Told = ledger_limits.issue) -> Region:
    """Patients see their doctor now and then, some for several medicines at one sitting."""
    rng, region = random.Random(17), Region()
    chronic = [one for one in MEDICINES if any(one.refills)]
    usual = {patient: rng.sample(chronic, rng.choice((0, 0, 1, 2))) for patient in range(PATIENTS)}
    began_ms = region.world.time_ms
    sittings = sorted(
        (began_ms + int(rng.random() * DAYS * DAY_MS), patient)
        for patient in range(PATIENTS)
        for _ in range(rng.choice((0, 1, 1, 2)))
    )
    shares = [one.share for one in MEDICINES]
    for time_ms, patient in sittings:
        region.world.time_ms = max(region.world.time_ms, time_ms)
        for one in region.known:
            if one.due_ms <= region.world.time_ms:
                dispense(region, rng, one)
        for medicine in dict.fromkeys(
            [*usual[patient][: rng.randint(0, 2)], *rng.choices(MEDICINES, shares)]
        ):
            prescribe(region, rng, patient, medicine, tell)
    return region


# --- the adversary --------------------------------------------------------------------------------------------------


Seen = tuple[Any, Hashable]
"""What the chain shows, and the truth about it."""
View = Callable[[Any], Hashable]


@dataclass
class Followed:
    """A slip as the chain shows it: hashing each name tells which place it was."""

    issue: Act
    acts: list[Act] = field(default_factory=list)


def followed(acts: Iterable[Act]) -> dict[bytes, Followed]:
    """All slips by the place where they were issued."""
    at: dict[bytes, bytes] = {}
    found: dict[bytes, Followed] = {}
    for act in acts:
        if isinstance(act.body, contract.Issue):
            at[act.body.place] = act.body.place
            found[act.body.place] = Followed(act)
        else:
            first = at.pop(contract.place_of(act.body.name))
            at[act.body.next] = first
            found[first].acts.append(act)
    return found


def shape(seen: Followed) -> Hashable:
    """What the chain is meant to tell: how many portions, and roughly how far apart."""
    issue = seen.issue.body
    return round(contract.WHOLE / issue.most), issue.every_ms


def everything(seen: Followed) -> Hashable:
    issue = seen.issue.body
    lasts = issue.until_ms // DAY_MS - seen.issue.time_ms // DAY_MS
    return shape(seen), issue.from_ms > 0, lasts, issue.fills, issue.transfers, wholes(seen)


def wholes(seen: Followed) -> int:
    """Thirteen of sixty tablets are no share of fifty: the smallest whole of which all fillings are whole numbers, or
    0."""
    total, least = 0, 1
    for act in seen.acts:
        if isinstance(act.body, contract.Fill):
            total += act.body.parts
            fitting = (whole for whole in range(1, 400) if -total * whole % contract.WHOLE < whole)
            least = math.lcm(least, 1 if total == contract.WHOLE else next(fitting, 0))
    return least


def openly(seen: Followed) -> Hashable:
    """With that, when it was fetched: the weeks between, and whether it was all."""
    fills = [act for act in seen.acts if isinstance(act.body, contract.Fill)]
    weeks = tuple((b.time_ms - a.time_ms) // (7 * DAY_MS) for a, b in itertools.pairwise(fills))
    return shape(seen), weeks, sum(act.body.parts for act in fills) == contract.WHOLE


def guesses(own: list[Seen], others: list[Seen], views: list[View]) -> list[bool]:
    """Of which others the guess is right: the most frequent truth among those of one's own that look alike, by the
    first view under which any does."""
    tables: list[dict[Hashable, Counter[Hashable]]] = [defaultdict(Counter) for _ in views]
    for seen, truth in own:
        for view, table in zip(views, tables, strict=True):
            table[view(seen)][truth] += 1
    found = []
    for seen, truth in others:
        alike = next(
            table[view(seen)] for view, table in zip(views, tables, strict=True) if view(seen) in table
        )
        found.append(alike.most_common(1)[0][0] == truth)
    return found


def advantage(better: list[bool], plain: list[bool]) -> float:
    """By how many standard deviations one way of guessing is better than another, on the same slips."""
    won = sum(one > other for one, other in zip(better, plain, strict=True))
    lost = sum(one < other for one, other in zip(better, plain, strict=True))
    return (won - lost) / max(won + lost, 1) ** 0.5


def is_of_the_pharmacy(one: Prescribed) -> bool:
    return one.pharmacy == PHARMACIES[0]


def is_of_the_insurer(one: Prescribed) -> bool:
    return one.patient % 2 == 0


def nothing(seen: Any) -> Hashable:
    return None


# --- which medicine -------------------------------------------------------------------------------------------------


def taken(region: Region, is_own: Callable[[Prescribed], bool]) -> tuple[list[Seen], list[Seen]]:
    """Slips with their medicine: one's own, and the others."""
    seen = followed(region.acts)
    both: tuple[list[Seen], list[Seen]] = ([], [])
    for one in region.known:
        both[not is_own(one)].append((seen[one.slip.place(0)], one.medicine))
    return both


@pytest.mark.integration
@pytest.mark.parametrize("is_own", [is_of_the_pharmacy, is_of_the_insurer])
def test_the_ledger_reveals_no_more_about_medicines_than_dispensed_fractions_do(
    is_own: Callable[[Prescribed], bool],
) -> None:
    own, others = taken(lived(), is_own)
    plain = guesses(own, others, [openly, shape, nothing])
    assert advantage(guesses(own, others, [everything, shape, nothing]), plain) < DEVIATIONS


@pytest.mark.integration
def test_the_inference_attack_succeeds_if_exact_limits_are_published() -> None:
    """The same with exact periods and transfers, which name what is controlled."""
    own, others = taken(lived(told_exactly), is_of_the_insurer)
    plain = guesses(own, others, [openly, shape, nothing])
    assert advantage(guesses(own, others, [everything, shape, nothing]), plain) > DEVIATIONS


# --- which slips are one person's -----------------------------------------------------------------------------------


class Pair(NamedTuple):
    """Two slips of one clinic."""

    one: Followed
    other: Followed

    @property
    def apart_ms(self) -> int:
        return abs(self.one.issue.time_ms - self.other.issue.time_ms)


def pharmacy_of(seen: Followed) -> bytes | None:
    return next((act.sender for act in seen.acts), None)


def as_habits_say(pair: Pair) -> Hashable:
    """The same pharmacy, and medicines that look alike."""
    return pharmacy_of(pair.one) == pharmacy_of(pair.other), shape(pair.one) == shape(pair.other)


def as_all_says(pair: Pair) -> Hashable:
    """And how they lie in time, to the hour of the day, and whatever else is equal."""
    one, other = pair.one.issue, pair.other.issue
    hours = abs(one.time_ms - other.time_ms) % DAY_MS // HOUR_MS
    alike = [getattr(one.body, name) == getattr(other.body, name) for name in one.body.__struct_fields__]
    return as_habits_say(pair), pair.apart_ms // (14 * DAY_MS), min(hours, 24 - hours) < 2, tuple(alike)


def pairs_of(slips: Iterable[Seen], is_one_sitting: bool) -> list[tuple[Pair, bool]]:
    """Pairs of one clinic, and whether they are one person's."""
    at: dict[bytes, list[Seen]] = defaultdict(list)
    for seen, patient in slips:
        at[seen.issue.sender].append((seen, patient))
    return [
        (pair, one[1] == other[1])
        for found in at.values()
        for one, other in itertools.combinations(found, 2)
        if ((pair := Pair(one[0], other[0])).apart_ms < SITTING_MS) == is_one_sitting
    ]


def partners(own: list[tuple[Pair, bool]], others: list[tuple[Pair, bool]], view: View) -> list[bool]:
    """For each slip, whether the likeliest other one is the same person's: by how often pairs are that look so."""
    seen: dict[Hashable, list[int]] = defaultdict(lambda: [0, 0])
    for pair, is_same in own:
        seen[view(pair)][is_same] += 1
    likeliest: dict[int, tuple[float, int, bool]] = {}
    for number, (pair, is_same) in enumerate(others):
        apart, same = seen[view(pair)]
        chance = number * 7_919 % 10_007  # of equals any
        for end in pair:
            found = (same / max(apart + same, 1), chance, is_same)
            likeliest[id(end)] = max(likeliest.get(id(end), found), found)
    return [is_same for _, _, is_same in likeliest.values()]


def people(region: Region) -> tuple[list[Seen], list[Seen]]:
    """Slips with their patient: the insurer's own, and the others."""
    seen = followed(region.acts)
    both: tuple[list[Seen], list[Seen]] = ([], [])
    for one in region.known:
        both[not is_of_the_insurer(one)].append((seen[one.slip.place(0)], one.patient))
    return both


@pytest.mark.integration
def test_slips_from_different_days_can_be_linked_only_by_patient_habits() -> None:
    own, others = (pairs_of(slips, is_one_sitting=False) for slips in people(lived()))
    habits, everything = (partners(own, others, view) for view in (as_habits_say, as_all_says))
    assert advantage(everything, habits) < DEVIATIONS


def test_prescriptions_issued_at_one_visit_can_be_linked() -> None:
    """A leak that stays, and that the README names: a clinic rarely prescribes for two people in one minute."""
    _, others = people(lived())
    together = [is_same for _, is_same in pairs_of(others, is_one_sitting=True)]
    assert sum(together) > len(together) // 2


def test_no_slip_or_patient_identifier_appears_in_two_transactions() -> None:
    """Only institutions do: all else is drawn anew."""
    region, found = lived(), defaultdict(set)
    for act in region.acts:
        for value in values_of(act.body):
            found[value].add(act.transaction)
    institutions = {who.id for who in (*CLINICS, *PHARMACIES)}
    assert {value for value, where in found.items() if len(where) > 1} <= institutions
    assert len(found) > 4 * len(region.known)


def values_of(value: Any) -> Iterable[bytes]:
    """All bytes in it that are long enough to name anything."""
    if isinstance(value, bytes) and len(value) >= 4:
        yield value
    for name in getattr(value, "__struct_fields__", ()):
        yield from values_of(getattr(value, name))
