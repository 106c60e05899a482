"""Bodies of rewards for tests, the cases of their golden files, and a programme that was lived in.

North's fund rewards visits that South or West has seen. South admits people.
"""

from __future__ import annotations

from typing import Any

import msgspec

from consilium.applications.rewards import contract
from consilium.client.operations.identity import carried
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import about_key, programme_of
from consilium.contracts.kernel.facts import FACTS, Fact, FactKind
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

ADA, BOB = w.actor("spare/7"), w.actor("spare/8")
"""Their keys are those of members, and among those that the fuzzer signs with."""
ATTENDED = FactKind("visit.attended")
GIVEN = FactKind("vaccination.given")
FUND = programme_of(NORTH.id, "Kept appointments")
USD = some("usd")
MARK = some("mark of Ada's number")


def kind(fact: FactKind = ATTENDED, **changes: Any) -> contract.Kind:
    plain: dict[str, Any] = {"amount": 5_00, "times_max": 20, "again_ms": 0}
    return contract.Kind(fact=fact.name, **{**plain, **changes})


def opening(**changes: Any) -> contract.Open:
    """5.00 for each visit, 20 times a year; 15.00 for a vaccination, once; and at most 50.00."""
    plain: dict[str, Any] = {
        "name": "Kept appointments",
        "currency": USD,
        "kinds": [kind(), kind(GIVEN, amount=15_00, times_max=1)],
        "year_max": 50_00,
        "seers": [SOUTH.id, WEST.id],
        "admitters": [SOUTH.id],
        "scheme": "us-ssn",
        "until_ms": START_MS + 300 * DAY_MS,
    }
    return contract.Open(**{**plain, **changes})


def admitting(who: Actor = ADA, **changes: Any) -> contract.Admit:
    plain: dict[str, Any] = {"programme": FUND, "mark": MARK, "instead": False}
    return contract.Admit(member=contract.member_of(who.key.public), **{**plain, **changes})


def visit(number: int = 0) -> Actor:
    """A visit has a key of its own, too."""
    return w.actor(f"visit/{number}")


def earning(
    world: ContractHarness,
    who: Actor = ADA,
    thing: Actor | None = None,
    signer: Actor | None = None,
    **changes: Any,
) -> contract.Earn:
    """What a member signs at home."""
    thing = thing or visit()
    plain: dict[str, Any] = {"fact": ATTENDED.name, "seer": SOUTH.id, "voucher": some(f"of {thing.name}")}
    plain["voucher_key"] = some("a voucher's key", 32)
    bare = contract.Earn(
        key=thing.key.public,
        member_key=who.key.public,
        word=None,
        act=carried.UNSIGNED,
        **{**plain, **changes},
    )
    times = {"not_after_ms": world.time_ms + DAY_MS}
    word = carried.sign((signer or who).key, world.chain_id, "rewards.earn", bare, **times).act
    whole = msgspec.structs.replace(bare, word=word)
    return carried.sign(thing.key, world.chain_id, "rewards.earn", whole, **times).body


def seen(
    world: ContractHarness, thing: Actor | None = None, seer: Actor = SOUTH, fact: FactKind = ATTENDED
) -> None:
    """The clinic's application makes the fact."""
    about = about_key((thing or visit()).key.public)
    made = codec.encode(Fact(world.time_ms + 400 * DAY_MS))
    world.state.values[FACTS.key(fact.code, seer.id, about)] = made


OPENED: tuple[Actor, Body] = (NORTH, opening())
ADMITTED: tuple[Actor, Body] = (SOUTH, admitting())
READY = (OPENED, ADMITTED)


def live(world: ContractHarness) -> None:
    """A programme with a member, who has done something."""
    for who, body in READY:
        world.ok(who, body)
    seen(world)


def _earned(*, days: int = 0, seen_by: Actor | None = SOUTH, before: int = 0, **changes: Any) -> Prepare:
    """West hands in what Ada signed at home, after she earned so often."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        for who, body in READY:
            world.ok(who, body)
        for number in range(before):
            seen(world, visit(number + 1))
            world.ok(WEST, earning(world, thing=visit(number + 1)))
        if seen_by is not None:
            seen(world, seer=seen_by)
        world.time_ms += days * DAY_MS
        return WEST.id, earning(world, **changes)

    return prepared


CONFIRMING = contract.Confirm(visit().key.public)


def _at_a_desk(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    kinds = [kind(contract.KEPT)]
    for who, body in ((NORTH, opening(kinds=kinds)), ADMITTED, (SOUTH, CONFIRMING)):
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))
    return WEST.id, earning(world, fact=contract.KEPT.name)


def _clearing(days: int) -> Prepare:
    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        for who, body in READY:
            world.ok(who, body)
        world.time_ms += days * DAY_MS
        return WEST.id, contract.Clear([contract.member_of(ADA.key.public)])

    return prepared


CASES: dict[str, list[Case]] = {
    "rewards.open": [
        ("a programme", by(NORTH, opening())),
        ("with other rules", by(NORTH, opening(kinds=[kind(amount=7_00)]), OPENED)),
        ("for another official number", by(NORTH, opening(scheme=None), OPENED)),
        ("with a kind twice", by(NORTH, opening(kinds=[kind(), kind()]))),
        ("until yesterday", by(NORTH, opening(until_ms=START_MS))),
        ("by a patient", by(PETRA, opening())),
    ],
    "rewards.admit": [
        ("somebody", by(SOUTH, admitting(), OPENED)),
        (
            "without a number, where none is asked",
            by(SOUTH, admitting(mark=None), (NORTH, opening(scheme=None))),
        ),
        ("with another key, who lost the first", by(SOUTH, admitting(BOB, instead=True), *READY)),
        ("a person a second time", by(SOUTH, admitting(BOB), *READY)),
        ("a key a second time", by(SOUTH, admitting(mark=some("another")), *READY)),
        ("who lost a key that they never had", by(SOUTH, admitting(instead=True), OPENED)),
        ("without the number", by(SOUTH, admitting(mark=None), OPENED)),
        ("by another institution", by(WEST, admitting(), OPENED)),
        ("where nothing is rewarded", by(SOUTH, admitting())),
    ],
    "rewards.confirm": [
        ("by a clinic", by(SOUTH, CONFIRMING)),
        ("a second time", by(SOUTH, CONFIRMING, (SOUTH, CONFIRMING))),
        ("what another has confirmed", by(WEST, CONFIRMING, (SOUTH, CONFIRMING))),
        ("by a patient", by(PETRA, CONFIRMING)),
    ],
    "rewards.earn": [
        ("by what a desk confirmed", _at_a_desk),
        ("by a visit", _earned()),
        ("by a visit elsewhere", _earned(seen_by=WEST, seer=WEST.id)),
        ("by a visit that was not kept", _earned(seen_by=None)),
        ("by a visit that another has seen", _earned(seen_by=WEST)),
        ("as often as the programme allows, and once more", _earned(before=10)),
        ("by something else", _earned(fact="visit.owed")),
        ("where nothing counts", _earned(seen_by=NORTH, seer=NORTH.id)),
        ("by who is no member", _earned(who=BOB)),
        ("by another's member key", _earned(signer=BOB)),
        ("after the programme's end", _earned(days=300)),
    ],
    "rewards.clear": [
        ("after its end", _clearing(300)),
        ("while it runs", _clearing(299)),
    ],
}
