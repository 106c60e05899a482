"""Bodies of visits for tests, the cases of their golden files, and what has happened in a world that was lived in.

Dora works for South, and has her licence from West. She offers two hours tomorrow, four places of half an hour."""

from __future__ import annotations

from typing import Any

import msgspec

from consilium.applications.visit import contract
from consilium.applications.visit.contract import MINUTE_MS
from consilium.client.operations.identity import carried
from consilium.contracts.kernel import facts, payments
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.network import documents
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts import care
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

SLIP, OTHER_SLIP, DESK, OTHER_DESK = (w.actor(f"spare/{number}") for number in (7, 8, 9, 10))
"""Their keys are those of slips and desks, and among those that the fuzzer signs with."""
BEGINS_MS = (START_MS // DAY_MS + 1) * DAY_MS + 9 * 60 * MINUTE_MS
"""Nine o'clock tomorrow."""
VISIT = contract.visit_of(SLIP.key.public)
USD = some("currency")
FEE = 40_00
FORM = b"I agree to be seen by video."
LATER_FORM = b"I agree to be seen by video, and know that the picture may fail."


def publishing(who: Actor = SOUTH, content: bytes = FORM, version: int = 1) -> tuple[tuple[Actor, Body], ...]:
    body = w.publishing(who, content, "visit.form", version)
    return (who, documents.Supply(body.document, 0, content)), (who, body)


def form_of(content: bytes = FORM, version: int = 1, who: Actor = SOUTH) -> bytes:
    return w.publishing(who, content, "visit.form", version).document


def using(content: bytes = FORM, version: int = 1) -> contract.UseForm:
    return contract.UseForm(form_of(content, version))


def permitting(region: str = "DE", who: Actor = DORA, days: int = 90) -> contract.Permit:
    return contract.Permit(who.id, region, START_MS + days * DAY_MS)


def offering(
    world: ContractHarness, label: str = "hours", clinic: Actor = SOUTH, signer: Actor = DORA, **changes: Any
) -> contract.Offer:
    """Four places of half an hour without a fee, unless it says otherwise."""
    plain: dict[str, Any] = {
        "licence": some("credential/visits"),
        "desk": DESK.key.public,
        "from_ms": BEGINS_MS,
        "minutes": 30,
        "places": 4,
        "currency": None,
        "fee": 0,
        "notice_ms": 4 * 60 * MINUTE_MS,
    }
    bare = contract.Offer(offer=some(label), witness=None, **{**plain, **changes})
    return w.attested(world, clinic, bare, "witness", signer)  # type: ignore[return-value]


def paid(world: ContractHarness) -> contract.Offer:
    """Hours with a fee."""
    return offering(world, currency=USD, fee=FEE)


def booking(
    world: ContractHarness, place: int = 0, slip: Actor = SLIP, label: str = "hours", **changes: Any
) -> contract.Book:
    plain: dict[str, Any] = {"region": "DE-BY", "form": form_of(), "payer": None}
    bare = contract.Book(
        offer=some(label),
        place=place,
        key=slip.key.public,
        text=some("letter", 32),
        act=carried.UNSIGNED,
        **{**plain, **changes},
    )
    booked: contract.Book = said(world, slip, bare)
    return booked


def said(world: ContractHarness, who: Actor, bare: Any) -> Any:
    """What somebody says with the key of a slip or desk, for any member to hand in within a day."""
    (name,) = (name for name, spec in world.registry.operations.items() if spec.body is type(bare))
    unsigned = msgspec.structs.replace(bare, act=carried.UNSIGNED)
    end = world.time_ms + DAY_MS
    return carried.sign(who.key, world.chain_id, name, unsigned, not_after_ms=end).body


def joining(
    world: ContractHarness, side: contract.Side, form: bytes | None = None, who: Actor | None = None
) -> Any:
    signer = who or (SLIP if side == "patient" else DESK)
    return said(world, signer, contract.Join(VISIT, side, form or form_of(), carried.UNSIGNED))


def ending(world: ContractHarness, missed: bool = False) -> Any:
    return said(world, DESK, contract.End(VISIT, missed, carried.UNSIGNED))


def confirming(world: ContractHarness) -> Any:
    return said(world, SLIP, contract.Confirm(VISIT, carried.UNSIGNED))


def objecting(world: ContractHarness) -> Any:
    return said(world, SLIP, contract.Object(VISIT, carried.UNSIGNED))


def cancelling(world: ContractHarness) -> Any:
    return said(world, SLIP, contract.Cancel(VISIT, carried.UNSIGNED))


def until_ms(place: int = 0) -> int:
    """The end of a place."""
    return BEGINS_MS + (place + 1) * 30 * MINUTE_MS


def pledging(
    world: ContractHarness, clinic: Actor = SOUTH, payer: Actor | None = None, fee: int = FEE
) -> None:
    """Another application sets the fee aside: of a voucher that the clinic hands in, or a payer's own."""
    until = contract.pledged_until_ms(until_ms())
    about = payments.pledge(USD, clinic.id, fee, contract.OWED.name, VISIT, until)
    key = facts.FACTS.key(payments.PLEDGED.code, (payer or clinic).id, about)
    world.state.values[key] = codec.encode(facts.Fact(until))


LICENSED: tuple[Actor, Body] = (WEST, lambda world: care.licensing(world, DORA, "visits"))
PERMITTED: tuple[Actor, Body] = (WEST, permitting())
READY = (LICENSED, PERMITTED, *publishing(), (SOUTH, using()))
OFFERED: tuple[Actor, Body] = (SOUTH, offering)
BOOKED: tuple[Actor, Body] = (SOUTH, booking)
HERE = (*READY, OFFERED, BOOKED)


def live(world: ContractHarness) -> None:
    """A visit is booked, and another place is free."""
    for who, body in HERE:
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))


def at(time_ms: int, who: Actor, body: Body, *before: tuple[Actor, Body]) -> Prepare:
    """By somebody at a time, once these others are done."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        for actor, earlier in before:
            world.ok(actor, earlier if isinstance(earlier, codec.Wire) else earlier(world))
        world.time_ms = time_ms
        return who.id, body if isinstance(body, codec.Wire) else body(world)

    return prepared


def together(world: ContractHarness, *sides: contract.Side) -> None:
    """The visit begins, and these sides join."""
    world.time_ms = BEGINS_MS
    for side in sides:
        world.ok(NORTH, joining(world, side))


def _after_joining(
    who: Actor,
    body: Body,
    *sides: contract.Side,
    minutes: int = 20,
    then: tuple[tuple[Actor, Body], ...] = (),
) -> Prepare:
    """By somebody so many minutes after the start, where these sides joined, and then these things were done."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        by(SOUTH, booking, *READY, OFFERED, BOOKED)(world)
        together(world, *sides)
        world.time_ms = BEGINS_MS + 15 * MINUTE_MS
        for actor, earlier in then:
            world.ok(actor, earlier if isinstance(earlier, codec.Wire) else earlier(world))
        world.time_ms = BEGINS_MS + minutes * MINUTE_MS
        return who.id, body if isinstance(body, codec.Wire) else body(world)

    return prepared


def _with_money(payer: Actor | None, fee: int = FEE) -> Prepare:
    """A place with a fee, which waits."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        by(SOUTH, booking, *READY, (SOUTH, paid))(world)
        pledging(world, payer=payer, fee=fee)
        return SOUTH.id, booking(world, payer=payer.id if payer else None)

    return prepared


BOTH: tuple[contract.Side, ...] = ("clinician", "patient")
ENDED: tuple[Actor, Body] = (SOUTH, ending)
OBJECTED: tuple[Actor, Body] = (NORTH, objecting)
DAY_MINUTES = 24 * 60

CASES: dict[str, list[Case]] = {
    "visit.permit": [
        ("a country", by(WEST, permitting())),
        ("a part of one", by(WEST, permitting("US-CA"))),
        ("taken back", by(WEST, permitting(days=-1), PERMITTED)),
        ("by who is no issuer", by(NORTH, permitting())),
        ("of an institution", by(WEST, permitting(who=SOUTH))),
    ],
    "visit.form": [
        ("of its own", by(SOUTH, using(), *publishing())),
        ("another's", by(NORTH, using(), *publishing())),
        ("that nobody published", by(SOUTH, using())),
    ],
    "visit.offer": [
        ("four places", by(SOUTH, offering, *READY)),
        ("with a fee", by(SOUTH, paid, *READY)),
        ("a fee without a currency", by(SOUTH, lambda world: offering(world, fee=5), *READY)),
        ("in the past", by(SOUTH, lambda world: offering(world, from_ms=START_MS - DAY_MS), *READY)),
        ("signed by another", by(SOUTH, lambda world: offering(world, signer=DAN), *READY)),
        ("without a licence", by(SOUTH, offering)),
        (
            "overlapping hours at another institution",
            by(NORTH, lambda world: offering(world, "other", NORTH), *READY, OFFERED),
        ),
        (
            "the hours behind them",
            by(SOUTH, lambda world: offering(world, "other", from_ms=until_ms(3)), *READY, OFFERED),
        ),
        ("the same again", by(SOUTH, offering, *READY, OFFERED)),
    ],
    "visit.withdraw": [
        ("free hours", by(SOUTH, contract.Withdraw(some("hours")), *READY, OFFERED)),
        ("where a place is taken", by(SOUTH, contract.Withdraw(some("hours")), *HERE)),
        ("another's", by(NORTH, contract.Withdraw(some("hours")), *READY, OFFERED)),
    ],
    "visit.book": [
        ("a place", by(SOUTH, booking, *READY, OFFERED)),
        ("with a voucher", _with_money(None)),
        ("with what another institution set aside", _with_money(NORTH)),
        ("without the fee", by(SOUTH, booking, *READY, (SOUTH, paid))),
        ("with less than the fee", _with_money(None, FEE - 1)),
        (
            "a place that is taken",
            by(SOUTH, lambda world: booking(world, slip=OTHER_SLIP), *READY, OFFERED, BOOKED),
        ),
        ("with the same slip", by(SOUTH, lambda world: booking(world, 1), *READY, OFFERED, BOOKED)),
        ("a place behind the last", by(SOUTH, lambda world: booking(world, 4), *READY, OFFERED)),
        ("too late", at(BEGINS_MS, SOUTH, booking, *READY, OFFERED)),
        (
            "from a country without a permit",
            by(SOUTH, lambda world: booking(world, region="FR"), *READY, OFFERED),
        ),
        (
            "with an older form",
            by(
                SOUTH,
                booking,
                *READY,
                OFFERED,
                *publishing(SOUTH, LATER_FORM, 2),
                (SOUTH, using(LATER_FORM, 2)),
            ),
        ),
        ("through another institution", by(NORTH, booking, *READY, OFFERED)),
    ],
    "visit.join": [
        ("the patient", _after_joining(NORTH, lambda world: joining(world, "patient"), minutes=0)),
        ("the clinician", _after_joining(SOUTH, lambda world: joining(world, "clinician"), minutes=-15)),
        ("a second time", _after_joining(NORTH, lambda world: joining(world, "patient"), "patient")),
        ("too early", by(NORTH, lambda world: joining(world, "patient"), *HERE)),
        ("too late", _after_joining(NORTH, lambda world: joining(world, "patient"), minutes=30)),
        (
            "with another form",
            _after_joining(NORTH, lambda world: joining(world, "patient", some("form", 32)), minutes=0),
        ),
        (
            "with the other side's key",
            _after_joining(NORTH, lambda world: joining(world, "patient", who=DESK), minutes=0),
        ),
    ],
    "visit.end": [
        ("by the clinician alone", _after_joining(SOUTH, ending, *BOTH)),
        ("where the patient never joined", _after_joining(SOUTH, ending, "clinician")),
        ("missed", _after_joining(SOUTH, lambda world: ending(world, True), "clinician")),
        (
            "missed, too early",
            _after_joining(SOUTH, lambda world: ending(world, True), "clinician", minutes=9),
        ),
        ("missed by both", _after_joining(SOUTH, lambda world: ending(world, True))),
        ("a second time", _after_joining(SOUTH, ending, *BOTH, then=(ENDED,))),
        ("by another institution", _after_joining(NORTH, ending, *BOTH)),
    ],
    "visit.confirm": [
        ("through the clinic", _after_joining(SOUTH, confirming, *BOTH, then=(ENDED,))),
        ("through another member", _after_joining(NORTH, confirming, *BOTH, then=(ENDED,))),
        ("after an objection", _after_joining(SOUTH, confirming, *BOTH, then=(ENDED, OBJECTED))),
        ("what nobody said", _after_joining(SOUTH, confirming, *BOTH)),
    ],
    "visit.object": [
        ("within a day", _after_joining(NORTH, objecting, *BOTH, then=(ENDED,))),
        ("a day later", _after_joining(NORTH, objecting, *BOTH, then=(ENDED,), minutes=DAY_MINUTES + 16)),
    ],
    "visit.settle": [
        (
            "after a day",
            _after_joining(SOUTH, contract.Settle(VISIT), *BOTH, then=(ENDED,), minutes=DAY_MINUTES + 16),
        ),
        ("too early", _after_joining(SOUTH, contract.Settle(VISIT), *BOTH, then=(ENDED,))),
        (
            "what another member handed in",
            _after_joining(SOUTH, contract.Settle(VISIT), *BOTH, then=(ENDED, (NORTH, confirming))),
        ),
        (
            "what is disputed",
            _after_joining(
                SOUTH, contract.Settle(VISIT), *BOTH, then=(ENDED, OBJECTED), minutes=DAY_MINUTES + 16
            ),
        ),
    ],
    "visit.cancel": [
        ("by the patient", by(NORTH, cancelling, *HERE)),
        ("by the clinic", by(SOUTH, contract.Cancel(VISIT, None), *HERE)),
        ("by the patient, once it has begun", at(BEGINS_MS, NORTH, cancelling, *HERE)),
        ("by another institution", by(NORTH, contract.Cancel(VISIT, None), *HERE)),
    ],
    "visit.clear": [
        (
            "after thirty days",
            at(until_ms(3) + contract.RETENTION_MS, NORTH, contract.Clear([VISIT, some("hours")]), *HERE),
        ),
        ("before", by(NORTH, contract.Clear([VISIT, some("hours")]), *HERE)),
    ],
}
