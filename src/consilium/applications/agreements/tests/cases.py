"""Operation bodies for the contract's tests, its golden cases, and the state from which the fuzzer starts."""

from __future__ import annotations

import msgspec

from consilium.applications.accounts import contract as accounts
from consilium.applications.agreements import contract
from consilium.applications.agreements.contract import model
from consilium.applications.agreements.contract.template import Template
from consilium.contracts.api import DAY_MS, FACTS, Fact, FactKind, Supply
from consilium.ledger import codec
from consilium.testkit.contracts import NORTH, PETRA, SOUTH, START_MS, WEST, publishing, some
from tests.unit.contracts.golden_care_cases import by

ID = some("agreement")
END_MS = START_MS + 100 * DAY_MS
USD = accounts.currency_of(WEST.id, "USD")
VISITS = [some(f"visit/{number}") for number in range(24)]
REPORT, COUNT = 0, 1
GUARD = """
permit (principal, action, resource) when { context.arguments.score >= 10 };
forbid (principal, action, resource) when { context.arguments.score * 4611686018427387 < 0 };
"""
"""The `forbid` overflows for a score above 2,000."""
TEMPLATE = {
    "title": "Test",
    "roles": ["payer", "clinic"],
    "states": [
        {"name": "open", "timeout": {"to": "closed", "days": 30}},
        {"name": "met", "final": True},
        {"name": "closed", "final": True},
    ],
    "transitions": [
        {
            "name": "report",
            "from": "open",
            "to": "met",
            "by": ["clinic"],
            "arguments": ["score"],
            "guard": GUARD,
        },
        {
            "name": "count",
            "from": "open",
            "to": "open",
            "by": ["clinic"],
            "attestations": {"kind": "visit.kept", "count": "visits"},
        },
    ],
    "variables": [{"name": name, "max": 10_000} for name in ("amount", "limit", "score", "visits")],
    "payments": [
        {"name": "bonus", "payer": "payer", "payee": "clinic", "states": ["met"], "amount": "amount"},
        {
            "name": "fees",
            "payer": "payer",
            "payee": "clinic",
            "states": ["open"],
            "amount": "amount",
            "per": "visits",
            "limit": "limit",
        },
    ],
}


def encoded(**changes):
    return msgspec.json.encode(msgspec.convert({**TEMPLATE, **changes}, Template))


def publish(world, content, name="template"):
    body = publishing(NORTH, content, name)
    world.ok(NORTH, Supply(body.document, 0, content), body)
    return body.document


def proposing(content=None, **changes):
    """Return a function that publishes a template and returns North's proposal to pay South."""

    def body(world):
        digest = publish(world, content or encoded(), f"template-{world.counter}")
        plain = model.ProposeAgreement(ID, digest, [NORTH.id, SOUTH.id], [10_00, 20, 0, 0], USD, END_MS, None)
        return msgspec.structs.replace(plain, **changes)

    return body


def escrows(world, identifier=ID):
    template = msgspec.convert(TEMPLATE, Template)
    return contract.escrows(identifier, template, model.AGREEMENTS.get(world.state, identifier))


def funding(identifier=ID):
    """Return a function that puts North's payments in escrow and returns its signature."""

    def body(world):
        world.ok(WEST, accounts.Open(2, "USD", 10**9))
        world.ok(WEST, accounts.Transfer(USD, WEST.id, [accounts.Part(NORTH.id, 210_00, None)]))
        for one in escrows(world, identifier):
            fact = accounts.Awaited(one.fact.name, one.payee, one.subject)
            world.ok(
                NORTH,
                accounts.Hold(
                    one.subject, USD, NORTH.id, one.amount, "fact", one.payee, None, fact, one.until_ms
                ),
            )
        return model.SignAgreement(identifier)

    return body


def reporting(score=10, moves=0):
    return model.MoveAgreement(ID, moves, REPORT, [score], [])


def counting(visits=VISITS[:11], moves=0, maker=SOUTH):
    """Return a function that creates the attestations, as the visit application would, and returns the move."""

    def body(world):
        for visit in visits:
            world.state.values[FACTS.key(FactKind("visit.kept").code, maker.id, visit)] = codec.encode(
                Fact(END_MS)
            )
        return model.MoveAgreement(ID, moves, COUNT, [], visits)

    return body


def after(days, body):
    def later(world):
        world.time_ms += days * DAY_MS
        return body

    return later


SIGN, DECLINE, EXPIRE = model.SignAgreement(ID), model.DeclineAgreement(ID), model.ExpireAgreement(ID)
PROPOSED = ((NORTH, proposing()),)
ACTIVE = (*PROPOSED, (SOUTH, SIGN), (NORTH, funding()))
NEXT = some("amendment")
AMENDMENT = proposing(agreement=NEXT, replaces=model.AgreementVersion(ID, 0))
AMENDING = (*ACTIVE, (NORTH, AMENDMENT), (NORTH, funding(NEXT)))


def live(world):
    """Create an active agreement and a proposal to amend it."""
    by(NORTH, SIGN, *ACTIVE, (NORTH, AMENDMENT))(world)


def _guarded(guard):
    return proposing(encoded(transitions=[{**TEMPLATE["transitions"][0], "guard": guard}]))


_NO_TIMEOUT = encoded(states=[{"name": "open"}, *TEMPLATE["states"][1:]])
_REPEATED_KEY = encoded().replace(b'{"title"', b'{"title":"Other","title"')
EXPECTED = {
    "agreements.propose": [
        ("by a party", "ok", by(NORTH, proposing())),
        ("an amendment", "ok", by(NORTH, AMENDMENT, *ACTIVE)),
        (
            "an amendment without a party",
            "bad_proposal",
            by(
                NORTH,
                proposing(
                    agreement=NEXT, parties=[NORTH.id, WEST.id], replaces=model.AgreementVersion(ID, 0)
                ),
                *ACTIVE,
            ),
        ),
        ("by a stranger", "not_a_party", by(WEST, proposing())),
        ("twice", "exists", by(NORTH, proposing(), *PROPOSED)),
        ("with a patient", "bad_proposal", by(NORTH, proposing(parties=[NORTH.id, PETRA.id]))),
        ("with one party in both roles", "bad_proposal", by(NORTH, proposing(parties=[NORTH.id] * 2))),
        ("with a term out of bounds", "bad_proposal", by(NORTH, proposing(values=[10_001, 20, 0, 0]))),
        ("with visits that nobody attested", "bad_proposal", by(NORTH, proposing(values=[10_00, 20, 0, 5]))),
        ("for ten years", "bad_proposal", by(NORTH, proposing(end_ms=START_MS + 3_650 * DAY_MS))),
        ("a template that is too large", "bad_template", by(NORTH, _guarded(GUARD + " " * 8_192))),
        (
            "a guard with an unknown attribute",
            "bad_template",
            by(NORTH, _guarded(GUARD.replace("score *", "other *"))),
        ),
        (
            "a deeply nested guard",
            "bad_template",
            by(NORTH, _guarded(GUARD.replace("10", "(" * 2_000 + "1" + ")" * 2_000))),
        ),
        ("a state without a timeout", "bad_template", by(NORTH, proposing(_NO_TIMEOUT))),
        ("a repeated key", "bad_template", by(NORTH, proposing(_REPEATED_KEY))),
    ],
    "agreements.sign": [
        ("by the payee", "ok", by(SOUTH, SIGN, *PROPOSED)),
        ("by the payer, last", "ok", by(NORTH, funding(), *ACTIVE[:2])),
        ("an amendment, last", "ok", by(SOUTH, model.SignAgreement(NEXT), *AMENDING)),
        (
            "an amendment after a move",
            "wrong_state",
            by(SOUTH, model.SignAgreement(NEXT), *AMENDING, (SOUTH, counting())),
        ),
        ("by the payer without escrow", "not_funded", by(NORTH, SIGN, *PROPOSED)),
        ("twice", "wrong_state", by(SOUTH, SIGN, *ACTIVE[:2])),
        ("by a stranger", "not_a_party", by(WEST, SIGN, *PROPOSED)),
        ("after the end date", "too_late", by(SOUTH, after(100, SIGN), *PROPOSED)),
        ("a declined proposal", "wrong_state", by(SOUTH, SIGN, *PROPOSED, (NORTH, DECLINE))),
        ("nothing", "unknown", by(SOUTH, SIGN)),
    ],
    "agreements.decline": [
        ("by a party", "ok", by(SOUTH, DECLINE, *PROPOSED)),
        ("by a stranger", "not_a_party", by(WEST, DECLINE, *PROPOSED)),
        ("an active agreement", "wrong_state", by(NORTH, DECLINE, *ACTIVE)),
    ],
    "agreements.move": [
        ("that the guard allows", "ok", by(SOUTH, reporting(), *ACTIVE)),
        ("that the guard denies", "guard_denied", by(SOUTH, reporting(9), *ACTIVE)),
        ("whose forbid overflows", "guard_failed", by(SOUTH, reporting(3_000), *ACTIVE)),
        ("out of bounds", "bad_move", by(SOUTH, reporting(10_001), *ACTIVE)),
        ("by a stranger", "not_a_party", by(WEST, reporting(), *ACTIVE)),
        ("by another role", "not_a_party", by(NORTH, reporting(), *ACTIVE)),
        ("before all have signed", "wrong_state", by(SOUTH, reporting(), *ACTIVE[:2])),
        ("after the timeout", "too_late", by(SOUTH, after(30, reporting()), *ACTIVE)),
        ("a second payment", "wrong_state", by(SOUTH, reporting(moves=1), *ACTIVE, (SOUTH, reporting()))),
        (
            "after an amendment",
            "wrong_state",
            by(SOUTH, reporting(), *AMENDING, (SOUTH, model.SignAgreement(NEXT))),
        ),
        ("with attestations", "ok", by(SOUTH, counting(), *ACTIVE)),
        (
            "that has not seen the last one",
            "wrong_state",
            by(SOUTH, reporting(), *ACTIVE, (SOUTH, counting())),
        ),
        ("with one patient's attestation", "bad_move", by(SOUTH, counting(VISITS[:1]), *ACTIVE)),
        ("with one attestation repeated", "not_attested", by(SOUTH, counting(VISITS[:1] * 11), *ACTIVE)),
        ("with another's attestations", "not_attested", by(SOUTH, counting(maker=WEST), *ACTIVE)),
    ],
    "agreements.expire": [
        ("after the timeout", "ok", by(NORTH, after(30, EXPIRE), *ACTIVE)),
        ("too early", "wrong_state", by(NORTH, after(29, EXPIRE), *ACTIVE)),
    ],
}
"""For each operation, the name, expected error code and preparation of each case."""
CASES = {name: [(case, prepare) for case, _, prepare in cases] for name, cases in EXPECTED.items()}
