"""What the chain tells a payer, a clinic, or both together, of patients and claims that are not their own: an honest
attempt to learn more than it is meant to tell.

They have all operations of a year, and what they know of their own patients: cards, texts, days, and the ids by which
all payers know a person. From these they work out whatever the product would, for all clinics, codes and days, and look
for it among what is not theirs. Then they learn from their own how claims of one person, claims for one service, and
endings of coverages look, and guess the others.

What the chain does say stands in the application's README, and the last tests show it.
"""

from __future__ import annotations

import asyncio
import functools
import itertools
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from consilium.applications.claims import contract
from consilium.applications.claims.model import nullifiers
from consilium.applications.claims.model.cards import Card, ProviderView, _view
from consilium.applications.claims.model.nullifiers import Proof, mark_of
from consilium.applications.claims.tests.plan_fixtures import bill, line
from consilium.applications.claims.tests.region import CLINICS, CODES, OPEN, PAYERS, Act, Region
from consilium.client.crypto import group
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS

pytestmark = pytest.mark.integration

HOUR_MS = DAY_MS // 24
DEVIATIONS = 3.0
"""Chance alone gets so far once in a thousand times."""
VERSIONS, CLAIMS = 6, 12
"""More than anybody has of one card."""


class Who(NamedTuple):
    """Who looks: a payer, a clinic, or both together."""

    payer: Wallet | None
    clinic: Wallet | None


BOTH = Who(PAYERS[0], CLINICS[0])
EVERYBODY = (Who(PAYERS[0], None), Who(None, CLINICS[0]), BOTH)


@functools.cache
def lived() -> Region:
    return asyncio.run(Region().live())


def is_known(who: Who, act: Act) -> bool:
    """Whether somebody has a part in it, or was shown the card that it is about."""
    truth = act.truth
    if truth.card is None:  # a payment
        return True
    if who.payer is not None and truth.card.payer == who.payer.identity:
        return True
    if who.clinic is None:
        return False
    if truth.clinic:
        return truth.clinic == who.clinic.identity
    return (truth.card.secret, who.clinic.identity) in lived().patients[truth.patient].claims


def others(who: Who) -> list[Act]:
    return [act for act in lived().acts if not is_known(who, act)]


def values_of(value: Any) -> Iterable[bytes]:
    """All bytes in it that are long enough to name anything."""
    if isinstance(value, bytes) and len(value) >= 4:
        yield value
    for one in value if isinstance(value, list) else ():
        yield from values_of(one)
    for name in getattr(value, "__struct_fields__", ()):
        yield from values_of(getattr(value, name))


# --- what can be worked out -------------------------------------------------------------------------------------------


def cards(who: Who) -> Iterator[tuple[bytes, Card]]:
    """Those that a payer gave out, each with the person's id."""
    for patient in lived().patients:
        yield from (
            (patient.person, one)
            for one in patient.cards
            if who.payer is not None and one.payer == who.payer.identity
        )


def shown(who: Who) -> Iterator[tuple[bytes, ProviderView]]:
    """What a clinic was handed, each with the person's id."""
    for patient in lived().patients:
        for card in patient.cards:
            if who.clinic is not None and (card.secret, who.clinic.identity) in patient.claims:
                yield patient.person, view_at(card, who.clinic.point)


@functools.cache
def worked_out(who: Who) -> frozenset[bytes]:
    """Each value that follows from what somebody knows, tried as if any of it were the secret behind the others'."""
    found, persons = set[bytes](), dict[bytes, None]()
    views = [view for _, view in shown(who)]
    for person, card in cards(who):
        persons[person] = None
        views += [view_at(card, institution.point) for institution in (*CLINICS, *PAYERS)]
        found |= slip_values(card)
    persons |= dict.fromkeys(person for person, _ in shown(who))
    secrets = {secret for view in views for secret in (view.look, view.own)} | {*persons}
    views += [ProviderView(b"", secret, secret, b"") for secret in secrets]
    known_powers = powers(who)
    views += [
        _view(view, power, view.point)
        for view in {view.look: view for view in views}.values()
        for power in known_powers
    ]
    for view in {view.look: view for view in views}.values():
        found |= {view.place(number) for number in range(VERSIONS)}
    for view in views:
        found |= claim_values(view)
    clinic_secret = None if who.clinic is None else who.clinic.point_secret
    for person, code, day in itertools.product(persons, CODES, OPEN):
        found |= tried(person, code, day.toordinal(), clinic_secret)
    return frozenset(found)


view_at = functools.cache(Card.at)


@functools.cache
def slip_values(card: Card) -> set[bytes]:
    """Return the public keys and the ledger marks of a card's first confirmation at each clinic on each day."""
    keys = (card.slip_key(clinic.identity, day, 0).public for clinic in CLINICS for day in OPEN)
    return {value for key in keys for value in (key, contract.confirmed_by(key))}


@functools.cache
def claim_values(view: ProviderView) -> set[bytes]:
    """Return the names and ids of a view's claims. The id follows from the name, which everybody sees."""
    return {value for number in range(CLAIMS) for value in (view.name(number), view.claim(number))}


def powers(who: Who) -> list[bytes]:
    """What could lead from a card that was shown to the claims of another clinic: its public point, alone or with a
    secret of one's own."""
    own = [one.point_secret for one in who if one is not None]
    public = [one.point for one in CLINICS]
    return [*public, *(group.multiply(secret, point) for secret in own for point in public)]


@functools.cache
def point_of(person: bytes, code: str, day: int) -> bytes:
    (said,) = nullifiers._nullifier_inputs(
        lived().world.chain_id, person, bill(line(code, first_day=OPEN[0].fromordinal(day)))
    )
    return group.hash_to_point(nullifiers._LINE, said)


@functools.cache
def tried(person: bytes, code: str, day: int, clinic_secret: bytes | None) -> set[bytes]:
    """The marks of a service without any secret, and with the clinic's own."""
    point = point_of(person, code, day)
    powers = [point] if clinic_secret is None else [point, group.multiply(clinic_secret, point)]
    return {mark_of(Proof(power, bytes(64))) for power in powers}


def recognised(who: Who, acts: Iterable[Act]) -> set[bytes]:
    """What somebody finds of it among the operations of others."""
    return {value for act in acts for value in values_of(act.body)} & worked_out(who)


@pytest.mark.extended
@pytest.mark.parametrize("who", EVERYBODY)
def test_known_secrets_do_not_identify_other_claims_or_coverages(who: Who) -> None:
    known = [act for act in lived().acts if is_known(who, act)]
    assert len(recognised(who, known)) > 200  # it does lead to one's own
    assert len(others(who)) > 500
    assert recognised(who, others(who)) == set()


def without_a_secret(act: Act) -> Any:
    """Marks that say provider, patient, service and day, and that anybody can make."""
    if act.truth.kind != "claim" or not isinstance(act.body, contract.Submit):
        return act.body
    person = lived().patients[act.truth.patient].person
    points = (point_of(person, code, act.truth.day.toordinal()) for code in act.truth.codes)
    return replace(act.body, lines=[mark_of(Proof(one, bytes(64))) for one in points])


def by_person(act: Act) -> Any:
    """Coverages that stand where the person's id leads, as if that were secret."""
    if not isinstance(act.body, contract.Cover):
        return act.body
    person = lived().patients[act.truth.patient].person
    return replace(act.body, place=ProviderView(b"", person, person, b"").place(0))


@pytest.mark.extended
@pytest.mark.parametrize("leaking", [without_a_secret, by_person])
def test_the_linking_check_detects_a_deliberate_leak(leaking: Callable[[Act], Any]) -> None:
    found = recognised(BOTH, [act._replace(body=leaking(act)) for act in others(BOTH)])
    assert len(found) > 5


# --- what stands in two places ----------------------------------------------------------------------------------------


def threads(acts: Iterable[Act]) -> dict[bytes, bytes]:
    """Claims that name each other, with the first of each thread: what takes another's place, follows it to the next
    payer, or uses what was authorised."""
    first: dict[bytes, bytes] = {}
    for act in acts:
        if isinstance(act.body, contract.Submit):
            named = [used.authorisation for used in act.body.uses]
            first[act.body.claim] = first[named[0]] if named else act.body.claim
    return first


def tied(acts: list[Act]) -> set[bytes]:
    """Values that stand in operations of several threads, or of several versions of a coverage."""
    first, places = threads(acts), defaultdict(set)
    for act in acts:
        if isinstance(act.body, contract.Pay):
            continue  # it names claims of many people
        for value in values_of(act.body):
            places[value].add(first.get(getattr(act.body, "claim", b""), act.transaction))
    return {value for value, where in places.items() if len(where) > 1}


@pytest.mark.extended
def test_unrelated_claims_share_no_values_except_institution_ids() -> None:
    assert tied(lived().acts) <= {one.identity for one in (*CLINICS, *PAYERS)}


def test_the_shared_value_check_detects_a_per_patient_key() -> None:
    def leaking(act: Act) -> Any:
        is_claim = isinstance(act.body, contract.Submit)
        return replace(act.body, key=lived().patients[act.truth.patient].person * 2) if is_claim else act.body

    assert len(tied([act._replace(body=leaking(act)) for act in lived().acts])) > 100


# --- what can be guessed ----------------------------------------------------------------------------------------------


class Thread(NamedTuple):
    """What begins with a claim, as everybody sees it, and the truth."""

    submit: Act
    answer: Act
    following: int

    @property
    def shape(self) -> Hashable:
        """What the chain is meant to tell: how many services, and what was authorised."""
        body = self.submit.body
        return body.use, len(body.lines), tuple(self.answer.body.units), self.following

    @property
    def everything(self) -> Hashable:
        """And the hour, and how fast it was answered."""
        hour = self.submit.time_ms % DAY_MS // (4 * HOUR_MS)
        return self.shape, hour, (self.answer.time_ms - self.submit.time_ms) // (7 * DAY_MS)


@functools.cache
def seen() -> list[Thread]:
    submits = {act.body.claim: act for act in lived().acts if isinstance(act.body, contract.Submit)}
    answers = {act.body.claim: act for act in lived().acts if isinstance(act.body, contract.Answer)}
    following = Counter(first for claim, first in threads(lived().acts).items() if claim != first)
    return [
        Thread(act, answers[claim], following[claim])
        for claim, act in submits.items()
        if not act.body.uses and claim in answers
    ]


def split(who: Who) -> tuple[list[Thread], list[Thread]]:
    """One's own, and the others."""
    own = [one for one in seen() if is_known(who, one.submit)]
    return own, [one for one in seen() if not is_known(who, one.submit)]


def guesses(
    own: list[Any], of_others: list[Any], view: Callable[[Any], Hashable], truth: Callable[[Any], Hashable]
) -> list[bool]:
    """Of which others the guess is right: the most frequent truth among one's own that look alike, or among all."""
    table: dict[Hashable, Counter[Hashable]] = defaultdict(Counter)
    for one in own:
        table[view(one)][truth(one)] += 1
    every = Counter(map(truth, own))
    return [table.get(view(one), every).most_common(1)[0][0] == truth(one) for one in of_others]


def advantage(better: list[bool], plain: list[bool]) -> float:
    """By how many standard deviations one way of guessing is better than another, on the same things."""
    won = sum(one > other for one, other in zip(better, plain, strict=True))
    lost = sum(one < other for one, other in zip(better, plain, strict=True))
    return float((won - lost) / max(won + lost, 1) ** 0.5)


def service(one: Thread) -> str:
    return one.submit.truth.service


def nothing(_: Any) -> Hashable:
    return None


@pytest.mark.parametrize("who", EVERYBODY)
def test_ledger_data_reveals_no_more_about_a_service_than_the_claims_shape(who: Who) -> None:
    own, of_others = split(who)
    plain = guesses(own, of_others, lambda one: one.shape, service)
    assert advantage(guesses(own, of_others, lambda one: one.everything, service), plain) < DEVIATIONS


Pair = tuple[Thread, Thread]


def as_habits_say(pair: Pair) -> Hashable:
    """People go to one clinic again, some weeks later, and stay with their payer."""
    one, other = (thread.submit for thread in pair)
    return one.body.payer == other.body.payer, abs(one.time_ms - other.time_ms) // (28 * DAY_MS)


@functools.cache
def claim_contents() -> dict[bytes, set[bytes]]:
    """Return the values in each claim's first operation, by the claim's id."""
    return {thread.submit.body.claim: set(values_of(thread.submit.body)) for thread in seen()}


def as_all_says(pair: Pair) -> Hashable:
    """And whatever else the chain has: what is alike in shape, the hour of the day, and how much is equal."""
    one, other = (thread.submit for thread in pair)
    hours = abs(one.time_ms - other.time_ms) % DAY_MS // HOUR_MS
    equal = claim_contents()[one.body.claim] & claim_contents()[other.body.claim]
    return as_habits_say(pair), pair[0].shape == pair[1].shape, min(hours, 24 - hours) < 2, len(equal)


def pairs_of(found: Iterable[Thread]) -> list[Pair]:
    """Of one clinic."""
    at: dict[bytes, list[Thread]] = defaultdict(list)
    for one in found:
        at[one.submit.sender].append(one)
    return [pair for some in at.values() for pair in itertools.combinations(some, 2)]


def is_one_person(pair: Pair) -> bool:
    return pair[0].submit.truth.patient == pair[1].submit.truth.patient


def partners(own: list[Pair], of_others: list[Pair], view: Callable[[Pair], Hashable]) -> list[bool]:
    """For each claim, whether the likeliest other one is about the same person: by how often pairs are that look so."""
    known: dict[Hashable, list[int]] = defaultdict(lambda: [0, 0])
    for pair in own:
        known[view(pair)][is_one_person(pair)] += 1
    likeliest: dict[bytes, tuple[float, int, bool]] = {}
    for number, pair in enumerate(of_others):
        apart, same = known[view(pair)]
        chance = number * 7_919 % 10_007  # of equals any
        found = (same / max(apart + same, 1), chance, is_one_person(pair))
        for thread in pair:
            claim = thread.submit.body.claim
            likeliest[claim] = max(likeliest.get(claim, found), found)
    return [is_right for _, _, is_right in likeliest.values()]


@pytest.mark.parametrize("who", EVERYBODY)
def test_ledger_data_links_claims_to_a_patient_no_better_than_habits_do(who: Who) -> None:
    own, of_others = (pairs_of(threads) for threads in split(who))
    habits, everything = (partners(own, of_others, view) for view in (as_habits_say, as_all_says))
    assert advantage(everything, habits) < DEVIATIONS


def test_the_guessing_check_detects_a_deliberate_patient_marker() -> None:
    """The same if each claim had a mark of whom it is about, which many share."""
    own, of_others = (pairs_of(threads) for threads in split(BOTH))

    def marked(pair: Pair) -> Hashable:
        one, other = (thread.submit.truth.patient * 7 % 31 for thread in pair)
        return as_all_says(pair), one == other

    assert advantage(partners(own, of_others, marked), partners(own, of_others, as_habits_say)) > DEVIATIONS


def covers(who: Who) -> tuple[list[Act], list[Act]]:
    """Versions of coverages: those that somebody can read, and the others."""
    found = [act for act in lived().acts if isinstance(act.body, contract.Cover)]
    return [act for act in found if is_known(who, act)], [act for act in found if not is_known(who, act)]


def is_end(act: Act) -> bool:
    return act.truth.kind == "ended"


def season(act: Act) -> Hashable:
    """Most coverages begin with the year."""
    return act.time_ms // (90 * DAY_MS)


@pytest.mark.parametrize("who", EVERYBODY)
def test_the_ledger_does_not_reveal_which_version_ends_a_coverage(who: Who) -> None:
    own, of_others = covers(who)

    def everything(act: Act) -> Hashable:
        sizes = tuple(len(value) for value in values_of(act.body))
        return season(act), act.time_ms % DAY_MS // (4 * HOUR_MS), sizes

    plain = guesses(own, of_others, season, is_end)
    assert advantage(guesses(own, of_others, everything, is_end), plain) < DEVIATIONS


# --- what the chain does say ------------------------------------------------------------------------------------------


def test_a_claims_public_shape_leaks_some_information_about_its_service() -> None:
    """How many services it has, and how much was authorised before: three of four claims are guessed right here, where
    shares alone tell two of five."""
    own, of_others = split(BOTH)
    shares, shape = (guesses(own, of_others, view, service) for view in (nothing, lambda one: one.shape))
    assert advantage(shape, shares) > DEVIATIONS


def test_a_former_payer_can_often_guess_a_patients_new_coverage_from_its_timing() -> None:
    """Here one coverage is written a day, and one that begins when another ends is often the same person's."""
    own, of_others = covers(Who(PAYERS[0], None))
    right = []
    for left in filter(is_end, own):
        near = min(of_others, key=lambda act: abs(act.time_ms - left.time_ms))
        right.append(near.truth.patient == left.truth.patient)
    assert sum(right) > len(right) // 4
