"""Bodies of accounts for tests, the cases of their golden files, and what has happened in a world that was lived in.

West issues dollars, of which North and South have some."""

from __future__ import annotations

from typing import Any

from consilium.applications.accounts import contract
from consilium.applications.accounts.contract import currency_of, programme_of
from consilium.applications.accounts.contract.version_2 import DrawHold
from consilium.client.operations.identity import carried
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import grant
from consilium.contracts.kernel.payments import drawdown
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

VOUCHER = w.actor("spare/6")
"""Its key is a voucher's own, and one of those that the fuzzer signs with."""
USD = currency_of(WEST.id, "USD")
STUDY = programme_of(NORTH.id, "Study")
MUCH = 1_000_000_00
KEPT = facts.FactKind("prescription.filled")
"""A fact of another application, for which money can wait."""
EARNED = facts.FactKind("rewards.earned")
"""One by which people earn a programme's money."""
FUND = programme_of(NORTH.id, "Fund")


def opening(code: str = "USD", digits: int = 2, limit: int = MUCH) -> contract.Open:
    return contract.Open(digits, code, limit)


def starting(name: str = "Study", days: int = 90) -> contract.Start:
    return contract.Start(name, START_MS + days * DAY_MS)


def part(to: Actor | bytes, amount: int, proof: str | None = None) -> contract.Part:
    receiver = to if isinstance(to, bytes) else to.id
    return contract.Part(receiver, amount, some(proof) if proof else None)


def paying(source: Actor | bytes, *parts: contract.Part, currency: bytes = USD) -> contract.Transfer:
    return contract.Transfer(currency, source if isinstance(source, bytes) else source.id, list(parts))


def holding(label: str = "hold", **changes: Any) -> contract.Hold:
    """Of 100.00 for South, who takes it on North's word within thirty days, unless it says otherwise."""
    plain: dict[str, Any] = {
        "currency": USD,
        "source": NORTH.id,
        "amount": 100_00,
        "rule": "payer",
        "to": SOUTH.id,
        "key": None,
        "fact": None,
        "until_ms": START_MS + 30 * DAY_MS,
    }
    return contract.Hold(hold=some(label), **{**plain, **changes})


def awaiting(maker: Actor = SOUTH, subject: str = "filling") -> contract.Awaited:
    return contract.Awaited(KEPT.name, maker.id, some(subject))


def giving(label: str = "voucher", **changes: Any) -> contract.Hold:
    """A voucher of 40.00."""
    voucher = {"rule": "key", "to": None, "key": VOUCHER.key.public, "amount": 40_00}
    return holding(label, **{**voucher, **changes})


def taking(amount: int = 100_00, label: str = "hold", proof: str | None = None) -> contract.Take:
    return contract.Take(some(label), amount, some(proof) if proof else None, None)


def handing_in(
    world: ContractHarness, amount: int = 40_00, label: str = "voucher", carrier: Actor | None = SOUTH
) -> contract.Take:
    """What a voucher's holder lets an institution take."""
    bare = contract.Take(some(label), amount, None, carried.UNSIGNED)
    end = world.time_ms + DAY_MS
    named = carrier.id if carrier else None
    signed = carried.sign(VOUCHER.key, world.chain_id, "accounts.take", bare, not_after_ms=end, carrier=named)
    return signed.body


def pledging(world: ContractHarness, label: str = "voucher", **changes: Any) -> contract.Pledge:
    """Half of a voucher waits two weeks for South's fact about a filling."""
    plain: dict[str, Any] = {
        "to": SOUTH.id,
        "amount": 20_00,
        "fact": awaiting(),
        "until_ms": START_MS + 14 * DAY_MS,
    }
    bare = contract.Pledge(hold=some(label), act=carried.UNSIGNED, **{**plain, **changes})
    end = world.time_ms + DAY_MS
    return carried.sign(VOUCHER.key, world.chain_id, "accounts.pledge", bare, not_after_ms=end).body


def collecting(label: str = "voucher", subject: str = "filling") -> contract.Collect:
    return contract.Collect(some(label), some(subject))


def waiving(label: str = "voucher", subject: str = "filling") -> contract.Waive:
    return contract.Waive(some(label), some(subject))


def binding(**changes: Any) -> contract.Bind:
    """North's fund: what people earn is taken by South, for sixty days."""
    plain: dict[str, Any] = {
        "name": "Fund",
        "until_ms": START_MS + 90 * DAY_MS,
        "fact": EARNED.name,
        "places": [SOUTH.id],
        "lifetime_ms": 60 * DAY_MS,
    }
    return contract.Bind(**{**plain, **changes})


def granting(world: ContractHarness, **changes: Any) -> contract.Grant:
    """Somebody gets 5.00 of the fund as a voucher."""
    plain: dict[str, Any] = {"programme": FUND, "currency": USD, "voucher": some("earned"), "amount": 5_00}
    bare = contract.Grant(key=VOUCHER.key.public, act=carried.UNSIGNED, **{**plain, **changes})
    end = world.time_ms + DAY_MS
    return carried.sign(VOUCHER.key, world.chain_id, "accounts.grant", bare, not_after_ms=end).body


def releasing(label: str = "hold") -> contract.Release:
    return contract.Release(some(label))


OPENED: tuple[Actor, Body] = (WEST, opening())
PAID_OUT: tuple[Actor, Body] = (WEST, paying(WEST, part(NORTH, 1_000_00), part(SOUTH, 50_00)))
STARTED: tuple[Actor, Body] = (NORTH, starting())
READY = (OPENED, PAID_OUT, STARTED)
HELD: tuple[Actor, Body] = (NORTH, holding())
GIVEN: tuple[Actor, Body] = (NORTH, giving())
PLEDGED: tuple[Actor, Body] = (SOUTH, pledging)
BOUND: tuple[Actor, Body] = (NORTH, binding())
FUNDED: tuple[Actor, Body] = (NORTH, paying(NORTH, part(FUND, 12_00)))


def live(world: ContractHarness) -> None:
    """Everybody has something, and something is held by each rule."""
    for_a_fact = holding("third", rule="fact", fact=awaiting(), amount=5_00)
    on_their_word = holding("fourth", rule="receiver", amount=5_00)
    for_facts = (NORTH, for_a_fact), (NORTH, on_their_word)
    for who, body in (*READY, HELD, GIVEN, PLEDGED, BOUND, FUNDED, *for_facts):
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))


def _later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


def seen(world: ContractHarness, maker: Actor, subject: bytes = some("filling")) -> None:
    """Another application makes the fact."""
    fact = facts.Fact(world.time_ms + 30 * DAY_MS)
    world.state.values[facts.FACTS.key(KEPT.code, maker.id, subject)] = codec.encode(fact)


def earned(world: ContractHarness, body: contract.Grant, maker: bytes | None = None) -> None:
    """The programme's application says so, in its name, or somebody else in their own."""
    about = grant(body.programme, body.currency, body.voucher, body.key, body.amount)
    fact = codec.encode(facts.Fact(world.time_ms + DAY_MS))
    world.state.values[facts.FACTS.key(EARNED.code, maker or body.programme, about)] = fact


def _with_a_fact(prepare: Prepare, maker: Actor = SOUTH) -> Prepare:
    """Once the receiver has seen the filling."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        seen(world, maker)
        return made

    return prepared


def _earned(maker: bytes | None = None, days: int = 0, **changes: Any) -> Prepare:
    """West hands in that somebody gets a voucher."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        for who, before in (*READY, BOUND, FUNDED):
            world.ok(who, before)
        world.time_ms += days * DAY_MS
        body = granting(world, **changes)
        earned(world, body, maker)
        return WEST.id, body

    return prepared


def _spent(world: ContractHarness, who: Actor) -> tuple[bytes, codec.Wire]:
    """Somebody who earned a voucher shows it there."""
    world.ok(WEST, _earned()(world)[1])
    return who.id, handing_in(world, 5_00, "earned", who)


def _for_a_fact(maker: Actor, about: bytes | None) -> Prepare:
    """South takes what waits for a fact of this maker. `about` is what was made, if anything was."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        held = (NORTH, holding(rule="fact", fact=awaiting(maker)))
        made = by(SOUTH, taking(), *READY, held)(world)
        if about is not None:
            seen(world, maker, about)
        return made

    return prepared


def _drawing(
    who: Actor = SOUTH, left: int = 60_00, kind: str = "agreements.instalment", days: int = 0
) -> Prepare:
    """Prepare a hold of 100.00 and the attestation that South may draw it down to 60.00."""

    def prepare(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        hold = holding(rule="fact", fact=contract.Awaited(kind, SOUTH.id, some("visits")))
        made = by(who, DrawHold(hold.hold, left), *READY, (NORTH, hold))(world)
        key = facts.FACTS.key(facts.FactKind(kind).code, SOUTH.id, drawdown(some("visits"), 60_00))
        world.state.values[key] = codec.encode(facts.Fact(world.time_ms + 90 * DAY_MS))
        world.time_ms += days * DAY_MS
        return made

    return prepare


CASES: dict[str, list[Case]] = {
    "accounts.draw": [
        ("an attested instalment", _drawing()),
        ("more than was attested", _drawing(left=59_99)),
        ("nothing", _drawing(left=100_00)),
        ("by the payer", _drawing(NORTH)),
        ("from a hold that pays out in full", _drawing(kind="visit.owed")),
        ("after expiry", _drawing(days=30)),
    ],
    "accounts.open": [
        ("by an issuer", by(WEST, opening())),
        ("with another limit", by(WEST, opening(limit=2 * MUCH), *READY)),
        ("with a limit below what is out", by(WEST, opening(limit=1), *READY)),
        ("with other digits", by(WEST, opening(digits=3), *READY)),
        ("by who is no issuer", by(NORTH, opening())),
    ],
    "accounts.start": [
        ("a programme", by(NORTH, starting())),
        ("with another end", by(NORTH, starting(days=120), STARTED)),
        ("another's has the same name", by(SOUTH, starting(), STARTED)),
        ("until yesterday", by(NORTH, starting(days=-1))),
        ("one that is bound", by(NORTH, starting("Fund"), BOUND)),
        ("by a patient", by(PETRA, starting())),
    ],
    "accounts.transfer": [
        ("from the issuer", by(WEST, paying(WEST, part(NORTH, 5)), OPENED)),
        (
            "to an institution and a programme, with a name",
            by(NORTH, paying(NORTH, part(SOUTH, 5, "bill"), part(STUDY, 7)), *READY),
        ),
        ("back to the issuer", by(SOUTH, paying(SOUTH, part(WEST, 50_00)), *READY)),
        ("more than there is", by(SOUTH, paying(SOUTH, part(NORTH, 30_00), part(WEST, 30_00)), *READY)),
        ("more than the issuer stands for", by(WEST, paying(WEST, part(NORTH, MUCH)), *READY)),
        ("from another's account", by(SOUTH, paying(NORTH, part(SOUTH, 5)), *READY)),
        ("to a patient", by(NORTH, paying(NORTH, part(PETRA, 5)), *READY)),
        ("in a currency that nobody opened", by(NORTH, paying(NORTH, part(SOUTH, 5), currency=bytes(16)))),
        (
            "a second payment with the same name",
            by(
                NORTH,
                paying(NORTH, part(SOUTH, 5, "bill")),
                *READY,
                (NORTH, paying(NORTH, part(SOUTH, 5, "bill"))),
            ),
        ),
        (
            "what is left of a programme, to its institution",
            _later(
                90, by(NORTH, paying(STUDY, part(NORTH, 7)), *READY, (NORTH, paying(NORTH, part(STUDY, 7))))
            ),
        ),
        (
            "what is left of a programme, to another",
            _later(
                90, by(NORTH, paying(STUDY, part(SOUTH, 7)), *READY, (NORTH, paying(NORTH, part(STUDY, 7))))
            ),
        ),
        (
            "from a programme whose money people earn",
            by(NORTH, paying(FUND, part(NORTH, 7)), *READY, BOUND, FUNDED),
        ),
        ("to a programme that has ended", _later(90, by(NORTH, paying(NORTH, part(STUDY, 7)), *READY))),
    ],
    "accounts.hold": [
        ("until the payer says so", by(NORTH, holding(), *READY)),
        ("by the issuer", by(WEST, holding(source=WEST.id), *READY)),
        ("a voucher", by(NORTH, giving(), *READY)),
        ("until a fact is there", by(NORTH, holding(rule="fact", fact=awaiting()), *READY)),
        ("more than there is", by(SOUTH, holding(source=SOUTH.id), *READY)),
        ("without a receiver", by(NORTH, holding(to=None), *READY)),
        ("for a fact, and without one", by(NORTH, holding(rule="fact"), *READY)),
        ("until yesterday", by(NORTH, holding(until_ms=START_MS), *READY)),
        ("under an id that is taken", by(NORTH, holding(), *READY, HELD)),
        ("for a patient", by(NORTH, holding(to=PETRA.id), *READY)),
    ],
    "accounts.take": [
        ("on the payer's word", by(NORTH, taking(60_00, proof="bill"), *READY, HELD)),
        ("by the receiver, where the payer decides", by(SOUTH, taking(), *READY, HELD)),
        ("on the receiver's word", by(SOUTH, taking(), *READY, (NORTH, holding(rule="receiver")))),
        ("a voucher", by(SOUTH, handing_in, *READY, GIVEN)),
        ("a part of a voucher", by(SOUTH, lambda world: handing_in(world, 15_00), *READY, GIVEN)),
        ("a voucher, by whom its word does not name", by(NORTH, handing_in, *READY, GIVEN)),
        (
            "a voucher whose word names nobody",
            by(SOUTH, lambda world: handing_in(world, carrier=None), *READY, GIVEN),
        ),
        ("a voucher by its number alone", by(SOUTH, taking(40_00, "voucher"), *READY, GIVEN)),
        ("a voucher a second time", by(SOUTH, handing_in, *READY, GIVEN, (SOUTH, handing_in))),
        ("with a fact of the receiver", _for_a_fact(SOUTH, some("filling"))),
        (
            "with a fact that another made for the receiver",
            _for_a_fact(WEST, facts.meant_for(SOUTH.id, some("filling"))),
        ),
        ("with a fact that another made for itself", _for_a_fact(WEST, some("filling"))),
        ("without the fact", _for_a_fact(SOUTH, None)),
        ("a voucher that was earned", lambda world: _spent(world, SOUTH)),
        ("a voucher that was earned, at another place", lambda world: _spent(world, NORTH)),
        ("what is pledged to others", by(SOUTH, handing_in, *READY, GIVEN, PLEDGED)),
        ("more than is held", by(NORTH, taking(100_01), *READY, HELD)),
        ("after its end", _later(30, by(NORTH, taking(), *READY, HELD))),
        ("from no hold", by(NORTH, taking(), *READY)),
    ],
    "accounts.release": [
        ("by the receiver", by(SOUTH, releasing(), *READY, HELD)),
        ("by the payer, too early", by(NORTH, releasing(), *READY, HELD)),
        ("by anybody, after its end", _later(30, by(WEST, releasing(), *READY, HELD))),
        ("a voucher, after its end", _later(30, by(NORTH, releasing("voucher"), *READY, GIVEN))),
        ("a second time", by(SOUTH, releasing(), *READY, HELD, (SOUTH, releasing()))),
    ],
    "accounts.pledge": [
        ("a part of a voucher", by(SOUTH, pledging, *READY, GIVEN)),
        (
            "for a fact that somebody else makes",
            by(SOUTH, lambda world: pledging(world, fact=awaiting(WEST)), *READY, GIVEN),
        ),
        ("the same again", by(SOUTH, pledging, *READY, GIVEN, PLEDGED)),
        (
            "for the same thing again",
            by(SOUTH, lambda world: pledging(world, amount=1), *READY, GIVEN, PLEDGED),
        ),
        (
            "more than is free",
            by(
                SOUTH,
                lambda world: pledging(world, amount=20_01, fact=awaiting(subject="other")),
                *READY,
                GIVEN,
                PLEDGED,
            ),
        ),
        (
            "for longer than the voucher lasts",
            by(SOUTH, lambda world: pledging(world, until_ms=START_MS + 31 * DAY_MS), *READY, GIVEN),
        ),
        ("what is no voucher", by(SOUTH, lambda world: pledging(world, "hold"), *READY, HELD)),
        ("for a patient", by(SOUTH, lambda world: pledging(world, to=PETRA.id), *READY, GIVEN)),
    ],
    "accounts.collect": [
        ("with the fact", _with_a_fact(by(SOUTH, collecting(), *READY, GIVEN, PLEDGED))),
        ("without the fact", by(SOUTH, collecting(), *READY, GIVEN, PLEDGED)),
        ("by another", _with_a_fact(by(WEST, collecting(), *READY, GIVEN, PLEDGED))),
        ("about something else", by(SOUTH, collecting(subject="other"), *READY, GIVEN, PLEDGED)),
        ("when it is over", _later(14, _with_a_fact(by(SOUTH, collecting(), *READY, GIVEN, PLEDGED)))),
    ],
    "accounts.waive": [
        ("by the receiver", by(SOUTH, waiving(), *READY, GIVEN, PLEDGED)),
        ("by another", by(WEST, waiving(), *READY, GIVEN, PLEDGED)),
        ("a second time", by(SOUTH, waiving(), *READY, GIVEN, PLEDGED, (SOUTH, waiving()))),
    ],
    "accounts.bind": [
        ("a programme", by(NORTH, binding())),
        (
            "with a further place and a later end",
            by(NORTH, binding(places=[SOUTH.id, WEST.id], until_ms=START_MS + 120 * DAY_MS), BOUND),
        ),
        ("without a place that it had", by(NORTH, binding(places=[WEST.id]), BOUND)),
        ("with an earlier end", by(NORTH, binding(until_ms=START_MS + 80 * DAY_MS), BOUND)),
        ("one that began without", by(NORTH, binding(name="Study"), STARTED)),
        ("until yesterday", by(NORTH, binding(until_ms=START_MS))),
        ("with a patient as a place", by(NORTH, binding(places=[PETRA.id]))),
        ("by a patient", by(PETRA, binding())),
    ],
    "accounts.grant": [
        ("what somebody earned", _earned()),
        ("what an institution says in its own name", _earned(WEST.id)),
        ("more than is left", _earned(amount=12_01)),
        ("from a programme that is not bound", _earned(programme=STUDY)),
        ("after its end", _earned(days=90)),
    ],
}
