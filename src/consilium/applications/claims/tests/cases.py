"""Claims for tests, the cases of their golden files, and what has happened in a world that was lived in.

North is a clinic; South and West pay."""

from __future__ import annotations

from typing import Any

from consilium.applications.claims import contract
from consilium.applications.claims.contract import Corrects, Entry, Used
from consilium.client.operations.identity import carried
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.testkit.contracts import (
    NORTH,
    PAUL,
    SOUTH,
    START_MS,
    WEST,
    Actor,
    ContractHarness,
    some,
    some_point,
)
from tests.unit.contracts.golden_care_cases import Body, Case, Prepare, by

POINT = some_point("point/north")


def claim_id(name: str) -> bytes:
    """Of a claim that North sends under a name."""
    return contract.claim_of(POINT, some(name))


SLIP = SigningKey(some("a patient's slip", 32))


def covering(place: str = "first version") -> contract.Cover:
    return contract.Cover(some(place), some("card", 32), some("who is covered", 32))


def confirming(carrier: Actor = NORTH) -> Body:
    def made(world: ContractHarness) -> codec.Wire:
        bare = contract.Confirm(SLIP.public, carried.UNSIGNED)
        until_ms = START_MS + 10 * DAY_MS
        chain = world.chain_id
        return carried.sign(
            SLIP, chain, "claims.confirm", bare, not_after_ms=until_ms, carrier=carrier.id
        ).body

    return made


def submitting(claim: str = "claim", payer: Actor = SOUTH, **changes: Any) -> contract.Submit:
    plain: dict[str, Any] = {
        "use": "claim",
        "key": some("reading", 32),
        "text": some("what was done", 32),
        "lines": [some("visit")],
        "after": None,
        "corrects": None,
        "uses": [],
        "evidence": None,
    }
    return contract.Submit(claim=claim_id(claim), name=some(claim), payer=payer.id, **{**plain, **changes})


def answering(
    outcome: contract.Outcome = "granted", claim: str = "claim", units: tuple[int, ...] = ()
) -> contract.Answer:
    return contract.Answer(claim_id(claim), outcome, some(f"{outcome} because", 32), list(units))


def appealing(claim: str = "claim") -> contract.Appeal:
    return contract.Appeal(claim_id(claim), some("it was necessary", 32))


def paying(
    *claims: str, back: tuple[str, ...] = (), payment: str = "payment", **changes: Any
) -> contract.Pay:
    entries = [Entry(claim_id(one), True) for one in back] + [Entry(claim_id(one), False) for one in claims]
    plain: dict[str, Any] = {"provider": NORTH.id, "text": some("sums", 32), "money": None}
    return contract.Pay(payment=some(payment), entries=entries, **{**plain, **changes})


ASKED: tuple[Actor, Body] = (NORTH, submitting("authorisation", use="standard", lines=[]))
AUTHORISED: tuple[Actor, Body] = (SOUTH, answering(claim="authorisation", units=(10,)))
SENT: tuple[Actor, Body] = (NORTH, submitting())
GRANTED: tuple[Actor, Body] = (SOUTH, answering())
DENIED: tuple[Actor, Body] = (SOUTH, answering("denied"))
PAID: tuple[Actor, Body] = (SOUTH, paying("claim"))


def using(units: int, claim: str = "claim", line: str = "visit") -> contract.Submit:
    return submitting(claim, lines=[some(line)], uses=[Used(claim_id("authorisation"), 0, units)])


def live(world: ContractHarness) -> None:
    """A patient is covered; one claim is paid, one open, one denied, and some of an authorisation is used."""
    second, third = (submitting(one, lines=[some(one)]) for one in ("second", "third"))
    for who, body in (
        (SOUTH, covering()),
        *(ASKED, AUTHORISED, SENT, GRANTED, PAID),
        (NORTH, second),
        (NORTH, third),
        (SOUTH, answering("denied", "third")),
        (NORTH, using(4, "fourth", "physiotherapy")),
    ):
        assert isinstance(body, codec.Wire)
        world.ok(who, body)


def later(days: int, prepare: Prepare) -> Prepare:
    """The same so many days after it was prepared."""

    def prepared(world: ContractHarness) -> tuple[bytes, codec.Wire]:
        made = prepare(world)
        world.time_ms += days * DAY_MS
        return made

    return prepared


CASES: dict[str, list[Case]] = {
    "claims.cover": [
        ("a patient", by(SOUTH, covering())),
        ("the same version again", by(SOUTH, covering(), (SOUTH, covering()))),
        ("by a patient", by(PAUL, covering())),
    ],
    "claims.confirm": [
        ("with the patient's slip", by(NORTH, confirming())),
        ("twice", by(NORTH, confirming(), (NORTH, confirming()))),
        ("with another provider's slip", by(SOUTH, confirming())),
    ],
    "claims.submit": [
        ("a visit", by(NORTH, submitting())),
        ("an authorisation", by(NORTH, submitting(use="urgent", lines=[]))),
        ("the same visit again", by(NORTH, submitting("second"), SENT)),
        ("the same visit to another payer", by(NORTH, submitting("second", WEST), SENT)),
        (
            "to a second payer, too early",
            by(NORTH, submitting("second", WEST, after=claim_id("claim")), SENT),
        ),
        ("to a second payer", by(NORTH, submitting("second", WEST, after=claim_id("claim")), SENT, GRANTED)),
        (
            "corrected after a denial",
            by(NORTH, submitting("second", corrects=Corrects(claim_id("claim"), "resends")), SENT, DENIED),
        ),
        (
            "in place of one that was paid",
            by(
                NORTH,
                submitting("second", corrects=Corrects(claim_id("claim"), "replaces")),
                SENT,
                GRANTED,
                PAID,
            ),
        ),
        ("with what was authorised", by(NORTH, using(6), ASKED, AUTHORISED)),
        ("with more than that", by(NORTH, using(11), ASKED, AUTHORISED)),
        (
            "with evidence",
            by(
                NORTH,
                submitting(
                    evidence=contract.Evidence(
                        "claims.confirmed", NORTH.id, contract.confirmed_by(SLIP.public)
                    )
                ),
                (NORTH, confirming()),
            ),
        ),
        (
            "with evidence that nobody gave",
            by(NORTH, submitting(evidence=contract.Evidence("claims.confirmed", NORTH.id, some("fact")))),
        ),
    ],
    "claims.answer": [
        ("by its payer", by(SOUTH, answering(), SENT)),
        ("by another", by(WEST, answering(), SENT)),
        ("a second time", by(SOUTH, answering("denied"), SENT, GRANTED)),
        ("with units", by(SOUTH, answering(claim="authorisation", units=(10, 2)), ASKED)),
        ("an appeal", by(SOUTH, answering(), SENT, DENIED, (NORTH, appealing()))),
    ],
    "claims.appeal": [
        ("against a denial", by(NORTH, appealing(), SENT, DENIED)),
        ("against nothing", by(NORTH, appealing(), SENT)),
    ],
    "claims.void": [
        ("one that was paid", by(NORTH, contract.Void(claim_id("claim")), SENT, GRANTED, PAID)),
        ("by another", by(WEST, contract.Void(claim_id("claim")), SENT)),
        (
            "twice",
            by(NORTH, contract.Void(claim_id("claim")), SENT, (NORTH, contract.Void(claim_id("claim")))),
        ),
    ],
    "claims.pay": [
        ("what was granted", by(SOUTH, paying("claim"), SENT, GRANTED)),
        ("twice", by(SOUTH, paying("claim", payment="second"), SENT, GRANTED, PAID)),
        ("what was denied", by(SOUTH, paying("claim"), SENT, DENIED)),
        (
            "back what is owed",
            by(
                SOUTH,
                paying(back=("claim",), payment="second"),
                *(SENT, GRANTED, PAID, (NORTH, contract.Void(claim_id("claim")))),
            ),
        ),
        (
            "without the money",
            by(SOUTH, paying("claim", money=contract.Money(some("dollars"), 9_600)), SENT, GRANTED),
        ),
    ],
    "claims.clear": [
        ("after its time", later(401, by(PAUL, contract.Clear([claim_id("claim")]), SENT, GRANTED, PAID))),
        ("too early", by(PAUL, contract.Clear([claim_id("claim")]), SENT, GRANTED, PAID)),
    ],
}
