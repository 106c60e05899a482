"""Bodies of prescriptions for tests, the cases of their golden files, and what has happened in a world that was lived
in.

North prescribes, South dispenses; West is the issuer that lets them. Names are numbered: an operation shows the n-th
and moves the slip to where the next one finds it."""

from __future__ import annotations

from typing import Any

from consilium.applications.prescription import contract
from consilium.client.operations.identity import carried
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import NORTH, PAUL, SOUTH, START_MS, WEST, Actor, ContractHarness, some
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

SLIP = w.actor("spare/5")
"""Its key is the slip's own, and one of those that the fuzzer signs with."""
TODAY_MS = START_MS // DAY_MS * DAY_MS
LATER_MS = TODAY_MS + 1_000 * DAY_MS
WHOLE = contract.WHOLE


def name(number: int, slip: str = "slip") -> bytes:
    """The n-th name of a slip."""
    return some(f"{slip}/{number}")


def place(number: int, slip: str = "slip") -> bytes:
    """Where the slip stands that has this name."""
    return contract.place_of(name(number, slip))


def signed(
    world: ContractHarness, body: Any, carrier: Actor | None, key: Actor = SLIP, *, days: int = 7
) -> Any:
    """The body with the word of the slip's key."""
    operation = world.operation(body).name
    end = world.time_ms + days * DAY_MS
    named = carrier.id if carrier else None
    return carried.sign(key.key, world.chain_id, operation, body, not_after_ms=end, carrier=named).body


def accrediting(who: Actor, task: contract.Task = "dispense", not_after: int = LATER_MS) -> contract.Accredit:
    return contract.Accredit(who.id, task, not_after)


def issuing(slip: str = "slip", key: Actor = SLIP, **changes: Any) -> contract.Issue:
    """Of the whole at once, for ninety days, unless it says otherwise."""
    plain: dict[str, Any] = {
        "from_ms": TODAY_MS,
        "until_ms": TODAY_MS + 90 * DAY_MS,
        "most": WHOLE,
        "every_ms": 0,
        "fills": 255,
        "transfers": 1,
        "text": some(f"text/{slip}", 32),
    }
    return contract.Issue(place=place(0, slip), key=key.key.public, **{**plain, **changes})


def claiming(
    world: ContractHarness, number: int = 0, who: Actor = SOUTH, slip: str = "slip"
) -> contract.Claim:
    body = contract.Claim(name(number, slip), place(number + 1, slip), carried.UNSIGNED)
    claim: contract.Claim = signed(world, body, who)
    return claim


def reporting(number: int = 1) -> contract.Report:
    return contract.Report(name(number), place(number + 1), some("note/reported", 32))


def filling(
    number: int = 1, parts: int = WHOLE, *, note: str | None = "filled", fact: bytes | None = None
) -> contract.Fill:
    told = some(f"note/{note}", 32) if note else None
    return contract.Fill(name(number), place(number + 1), parts, told, fact)


def releasing(number: int = 1) -> contract.Release:
    return contract.Release(name(number), place(number + 1), None)


def releasing_by_word(world: ContractHarness, number: int = 1) -> contract.Release:
    body = contract.Release(name(number), place(number + 1), carried.UNSIGNED)
    release: contract.Release = signed(world, body, None)
    return release


def transferring(number: int = 1, to: Actor = NORTH) -> contract.Transfer:
    return contract.Transfer(name(number), place(number + 1), to.id)


def reversing(number: int = 2) -> contract.Reverse:
    return contract.Reverse(name(number), place(number + 1), some("note/reversed", 32))


def holding(number: int = 0) -> contract.Hold:
    return contract.Hold(name(number), place(number + 1))


def resuming(number: int = 1) -> contract.Resume:
    return contract.Resume(name(number), place(number + 1))


def cancelling(number: int = 0, *, replaced: bool = False) -> contract.Cancel:
    return contract.Cancel(name(number), place(number + 1), replaced, None)


def cancelling_by_word(world: ContractHarness, number: int = 0) -> contract.Cancel:
    body = contract.Cancel(name(number), place(number + 1), False, carried.UNSIGNED)
    cancel: contract.Cancel = signed(world, body, None)
    return cancel


def supplying(
    world: ContractHarness,
    number: int = 0,
    parts: int = WHOLE // 4,
    who: Actor = SOUTH,
    label: str = "supplied",
) -> contract.Supply:
    """Signed offline, where nobody knew the slip's name; handed in with it."""
    unnamed = contract.Supply(
        contract.NO_NAME, contract.NO_NAME, parts, some(f"note/{label}", 32), carried.UNSIGNED
    )
    act = signed(world, unnamed, who).act
    return contract.Supply(name(number), place(number + 1), parts, unnamed.note, act)


PRESCRIBES: tuple[Actor, Body] = (WEST, accrediting(NORTH, "prescribe"))
DISPENSES: tuple[Actor, Body] = (WEST, accrediting(SOUTH))
DISPENSES_TOO: tuple[Actor, Body] = (WEST, accrediting(NORTH))
ISSUED: tuple[Actor, Body] = (NORTH, issuing())
CLAIMED: tuple[Actor, Body] = (SOUTH, claiming)
READY = (PRESCRIBES, DISPENSES, DISPENSES_TOO, ISSUED)
BILLABLE = (*READY, CLAIMED, (SOUTH, filling(fact=some("fact"))))


def live(world: ContractHarness) -> None:
    """One slip waits, one is with a pharmacy."""
    for who, body in (*READY, CLAIMED, (NORTH, issuing("other"))):
        world.ok(who, body if isinstance(body, codec.Wire) else body(world))


def _later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


def _employed(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    """The issuer's own doctor."""
    known = w.actor("west's doctor")
    world.ok(WEST, world.enrolment(known, WEST, identity.PRACTITIONER))
    return WEST.id, accrediting(known, "prescribe")


def _paid(world: ContractHarness) -> tuple[bytes, codec.Wire]:
    """Another application used the fact up."""
    made = by(SOUTH, reversing(), *BILLABLE)(world)
    del world.state.values[facts.FACTS.key(contract.GIVEN.code, SOUTH.id, some("fact"))]
    return made


CASES: dict[str, list[Case]] = {
    "prescription.accredit": [
        ("a pharmacy", by(WEST, accrediting(SOUTH))),
        ("taken back", by(WEST, accrediting(SOUTH, not_after=0), DISPENSES)),
        ("a patient", by(WEST, accrediting(PAUL))),
        ("itself", by(WEST, accrediting(WEST))),
        ("its own doctor", _employed),
        ("by who is no issuer", by(NORTH, accrediting(SOUTH))),
    ],
    "prescription.issue": [
        ("the whole at once", by(NORTH, issuing(), PRESCRIBES)),
        (
            "three portions",
            by(NORTH, issuing(most=WHOLE // 3, fills=3, every_ms=25 * DAY_MS), PRESCRIBES),
        ),
        ("by who may only dispense", by(SOUTH, issuing(), DISPENSES)),
        ("where a slip stands", by(NORTH, issuing(), PRESCRIBES, ISSUED)),
        ("until yesterday", by(NORTH, issuing(until_ms=TODAY_MS), PRESCRIBES)),
        ("until an hour", by(NORTH, issuing(until_ms=TODAY_MS + 9 * DAY_MS + 3_600_000), PRESCRIBES)),
        ("for three years", by(NORTH, issuing(until_ms=TODAY_MS + 1_095 * DAY_MS), PRESCRIBES)),
        ("of less than the whole", by(NORTH, issuing(most=WHOLE // 3, fills=2), PRESCRIBES)),
    ],
    "prescription.claim": [
        ("by the pharmacy that is named", by(SOUTH, claiming, *READY)),
        ("by another", by(NORTH, claiming, *READY)),
        ("a second time", by(SOUTH, lambda world: claiming(world, 1), *READY, CLAIMED)),
        ("what has moved", by(SOUTH, claiming, *READY, CLAIMED)),
        ("by who may not dispense", by(SOUTH, claiming, PRESCRIBES, ISSUED)),
        ("after its end", _later(90, by(SOUTH, lambda world: claiming(world), *READY))),
    ],
    "prescription.report": [
        ("by the pharmacy", by(SOUTH, reporting(), *READY, CLAIMED)),
        ("by another", by(NORTH, reporting(), *READY, CLAIMED)),
    ],
    "prescription.fill": [
        ("all of it", by(SOUTH, filling(), *READY, CLAIMED)),
        ("a third, with a fact", by(SOUTH, filling(parts=WHOLE // 3, fact=some("fact")), *READY, CLAIMED)),
        ("what was reported", by(SOUTH, filling(2, note=None), *READY, CLAIMED, (SOUTH, reporting()))),
        ("without a word of what", by(SOUTH, filling(note=None), *READY, CLAIMED)),
        ("by another", by(NORTH, filling(), *READY, CLAIMED)),
        ("after all was given", by(SOUTH, filling(2), *READY, CLAIMED, (SOUTH, filling()))),
        (
            "more than is left",
            by(SOUTH, filling(2), *READY, CLAIMED, (SOUTH, filling(parts=1))),
        ),
        (
            "too early",
            by(
                SOUTH,
                filling(2, WHOLE // 3),
                *READY[:3],
                (NORTH, issuing(most=WHOLE // 3, fills=3, every_ms=25 * DAY_MS)),
                CLAIMED,
                (SOUTH, filling(parts=WHOLE // 3)),
            ),
        ),
    ],
    "prescription.release": [
        ("by the pharmacy", by(SOUTH, releasing(), *READY, CLAIMED)),
        ("by the clinic, at once", by(NORTH, releasing(), *READY, CLAIMED)),
        ("by the clinic, after thirty days", _later(30, by(NORTH, releasing(), *READY, CLAIMED))),
        ("what nobody holds", by(SOUTH, releasing(0), *READY)),
    ],
    "prescription.transfer": [
        ("to another pharmacy", by(SOUTH, transferring(), *READY, CLAIMED)),
        (
            "a second time",
            by(NORTH, transferring(2, SOUTH), *READY, CLAIMED, (SOUTH, transferring())),
        ),
        ("to who may not dispense", by(SOUTH, transferring(to=WEST), *READY, CLAIMED)),
    ],
    "prescription.reverse": [
        ("what nobody picked up", by(SOUTH, reversing(), *READY, CLAIMED, (SOUTH, filling()))),
        ("with the fact that was made of it", by(SOUTH, reversing(), *BILLABLE)),
        ("what somebody paid for", _paid),
        ("by another", by(NORTH, reversing(), *READY, CLAIMED, (SOUTH, filling()))),
        (
            "a second time",
            by(SOUTH, reversing(3), *READY, CLAIMED, (SOUTH, filling()), (SOUTH, reversing())),
        ),
    ],
    "prescription.hold": [
        ("by the clinic", by(NORTH, holding(), *READY)),
        ("by another", by(SOUTH, holding(), *READY)),
        ("a second time", by(NORTH, holding(1), *READY, (NORTH, holding()))),
    ],
    "prescription.resume": [
        ("by the clinic", by(NORTH, resuming(), *READY, (NORTH, holding()))),
        ("by another", by(SOUTH, resuming(), *READY, (NORTH, holding()))),
    ],
    "prescription.cancel": [
        ("by the clinic", by(NORTH, cancelling(), *READY)),
        ("replaced", by(NORTH, cancelling(replaced=True), *READY)),
        ("by the pharmacy that holds it", by(SOUTH, cancelling(1), *READY, CLAIMED)),
        ("while a pharmacy holds it", by(NORTH, cancelling(1), *READY, CLAIMED)),
        ("by whoever has the slip", by(SOUTH, cancelling_by_word, *READY)),
        (
            "deleted after it was filled",
            by(SOUTH, lambda world: cancelling_by_word(world, 2), *READY, CLAIMED, (SOUTH, filling())),
        ),
        ("by another", by(SOUTH, cancelling(), *READY)),
    ],
    "prescription.supply": [
        ("a quarter", by(SOUTH, supplying, *READY)),
        (
            "beyond the whole",
            by(SOUTH, lambda world: supplying(world, 2), *READY, CLAIMED, (SOUTH, filling())),
        ),
        ("by another pharmacy than the key named", by(NORTH, supplying, *READY)),
        ("another night", by(SOUTH, lambda world: supplying(world, 1), *READY, (SOUTH, supplying))),
    ],
    "prescription.clear": [
        ("thirty days after its end", _later(120, by(PAUL, contract.Clear([name(0)]), *READY))),
        ("by the place alone", _later(120, by(PAUL, contract.Clear([place(0)]), *READY))),
        ("too early", by(PAUL, contract.Clear([name(0)]), *READY)),
    ],
}
