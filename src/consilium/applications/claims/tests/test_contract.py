"""What the ledger decides of claims: each payer pays for a service once, one after the other, however it is tried."""

from __future__ import annotations

import random
from collections import Counter

import pytest
from msgspec.structs import replace

from consilium.applications.claims import contract
from consilium.applications.claims.contract import CLAIMS, LINES, Corrects, Entry, units_left
from consilium.applications.claims.tests.cases import (
    ASKED,
    AUTHORISED,
    answering,
    appealing,
    claim_id,
    paying,
    submitting,
    using,
)
from consilium.applications.claims.workflows.payer import TOGETHER_MAX
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.testkit.contracts import NORTH, SOUTH, WEST, ContractHarness, some, some_point

OPERATIONS = 600


def claim(world: ContractHarness, name: str = "claim") -> contract.Claim:
    found = CLAIMS.get(world.state, claim_id(name))
    assert found is not None
    return found


def stands(world: ContractHarness, kind: facts.FactKind, maker: bytes, subject: bytes) -> None:
    """As if another application had made the fact."""
    world.state.apply([(facts.FACTS.key(kind.code, maker, subject), codec.encode(facts.Fact(2**62)))])


def test_a_denied_claim_releases_its_service_line_and_authorised_units() -> None:
    world = ContractHarness()
    for who, body in (ASKED, AUTHORISED):
        world.ok(who, body)
    world.ok(NORTH, using(10))
    assert units_left(claim(world, "authorisation")) == [0]
    world.ok(SOUTH, answering("denied"))
    assert units_left(claim(world, "authorisation")) == [10]
    world.ok(NORTH, using(4, "second"))
    assert units_left(claim(world, "authorisation")) == [6]


def test_an_appeal_reserves_lines_and_units_again_or_is_rejected() -> None:
    world = ContractHarness()
    for who, body in (ASKED, AUTHORISED):
        world.ok(who, body)
    world.ok(NORTH, using(10))
    world.ok(SOUTH, answering("denied"))
    world.ok(NORTH, appealing())
    assert units_left(claim(world, "authorisation")) == [0]
    assert world.refused(NORTH, using(1, "second", "another")) == "claims.units_used_up"
    assert world.refused(NORTH, submitting("second")) == "claims.billed_before"
    world.ok(SOUTH, answering("upheld"))
    assert units_left(claim(world, "authorisation")) == [10]
    world.ok(NORTH, submitting("second"))
    assert world.refused(NORTH, appealing()) == "claims.billed_before"


def test_the_payment_for_a_replaced_claim_is_recouped_only_once() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    world.ok(SOUTH, answering())
    world.ok(SOUTH, paying("claim"))
    world.ok(NORTH, submitting("second", corrects=Corrects(claim_id("claim"), "replaces")))
    world.ok(SOUTH, answering(claim="second"))
    assert claim(world).owed
    world.ok(SOUTH, paying("second", back=("claim",), payment="second"))
    assert not claim(world).owed
    assert world.refused(SOUTH, paying(back=("claim",), payment="third")) == "claims.nothing_to_take_back"


def test_an_appeal_won_after_payment_is_paid_only_with_a_recoupment_of_the_first_payment() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    world.ok(SOUTH, answering())
    world.ok(SOUTH, paying("claim"))
    world.ok(NORTH, appealing())
    world.ok(SOUTH, answering())
    assert world.refused(SOUTH, paying("claim", payment="second")) == "claims.paid_before"
    world.ok(SOUTH, paying("claim", back=("claim",), payment="second"))
    assert claim(world).state == "paid"


def test_a_payment_that_includes_an_unapproved_claim_pays_none_of_its_claims() -> None:
    world = ContractHarness()
    for name in ("claim", "second"):
        world.ok(NORTH, submitting(name, lines=[some(name)]))
    world.ok(SOUTH, answering())
    assert world.refused(SOUTH, paying("claim", "second")) == "claims.not_granted"
    assert claim(world).state == "granted"


def test_a_ledger_transfer_can_back_only_one_payment() -> None:
    world = ContractHarness()
    for name in ("claim", "second"):
        world.ok(NORTH, submitting(name, lines=[some(name)]))
        world.ok(SOUTH, answering(claim=name))
    money = contract.Money(some("dollars"), 9_600)
    subject = contract.payment(money.currency, NORTH.id, money.amount, some("payment"))
    stands(world, contract.PAID, SOUTH.id, subject)
    assert world.refused(SOUTH, paying("claim", payment="other", money=money)) == "claims.unpaid"
    world.ok(SOUTH, paying("claim", money=money))
    assert world.refused(SOUTH, paying("second", payment="second", money=money)) == "claims.unpaid"


def test_each_kind_of_request_gets_its_own_answer_deadline() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    world.ok(NORTH, submitting("urgent", use="urgent", lines=[]))
    world.ok(NORTH, submitting("standard", use="standard", lines=[]))
    days = {
        name: (claim(world, name).answer_by - claim(world, name).submitted_ms) / DAY_MS
        for name in ("claim", "urgent", "standard")
    }
    assert days == {"claim": 30, "urgent": 3, "standard": 7}


def test_a_provider_cannot_use_evidence_that_is_not_addressed_to_it() -> None:
    world = ContractHarness()
    kind = facts.FactKind("prescription.filled")
    for maker, subject in (
        (WEST.id, some("filling")),
        (WEST.id, facts.meant_for(NORTH.id, some("referral"))),
    ):
        stands(world, kind, maker, subject)
    theirs = contract.Evidence(kind.name, WEST.id, some("filling"))
    assert world.refused(NORTH, submitting(evidence=theirs)) == "claims.unconfirmed"
    world.ok(NORTH, submitting(evidence=contract.Evidence(kind.name, WEST.id, some("referral"))))


def test_a_provider_cannot_block_another_providers_claim_id_or_nullifier() -> None:
    world = ContractHarness()
    stolen = submitting()
    assert world.refused(WEST, stolen) == "claims.not_the_provider"
    world.ok(WEST, replace(stolen, claim=contract.claim_of(some_point("point/west"), some("claim"))))
    world.ok(NORTH, stolen)


def test_appealing_an_authorisation_does_not_reset_its_used_units() -> None:
    world = ContractHarness()
    for who, body in (ASKED, AUTHORISED):
        world.ok(who, body)
    world.ok(NORTH, using(10))
    world.ok(NORTH, appealing("authorisation"))
    world.ok(SOUTH, answering(claim="authorisation", units=(12,)))
    assert units_left(claim(world, "authorisation")) == [2]
    world.ok(NORTH, contract.Void(claim_id("claim")))
    assert units_left(claim(world, "authorisation")) == [12]


@pytest.mark.parametrize("state", ["open", "granted"])
def test_an_undecided_or_unpaid_claim_is_never_cleared(state: str) -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    if state == "granted":
        world.ok(SOUTH, answering())
    world.time_ms += 500 * DAY_MS
    assert world.refused(SOUTH, contract.Clear([claim_id("claim")])) == "claims.nothing_to_clear"


def test_using_an_authorisation_extends_its_retention_period() -> None:
    world = ContractHarness()
    for who, body in (ASKED, AUTHORISED):
        world.ok(who, body)
    world.time_ms += 300 * DAY_MS
    world.ok(NORTH, using(1))
    world.time_ms += 300 * DAY_MS
    assert world.refused(SOUTH, contract.Clear([claim_id("authorisation")])) == "claims.nothing_to_clear"


def test_evidence_from_a_voided_claim_can_be_reused_once() -> None:
    world = ContractHarness()
    kind, evidence = facts.FactKind("visit.kept"), contract.Evidence("visit.kept", NORTH.id, some("visit"))
    stands(world, kind, NORTH.id, some("visit"))
    world.ok(NORTH, submitting(evidence=evidence))
    again = submitting("second", evidence=evidence)
    assert world.refused(NORTH, replace(again, lines=[some("another")])) == "claims.unconfirmed"
    world.ok(NORTH, contract.Void(claim_id("claim")))
    world.ok(NORTH, again)
    assert world.refused(NORTH, submitting("third", lines=[], evidence=evidence)) == "claims.unconfirmed"


def test_a_correction_cannot_break_the_order_of_payers() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    world.ok(SOUTH, answering())
    world.ok(NORTH, submitting("second", WEST, after=claim_id("claim")))
    corrected = submitting("third", WEST, corrects=Corrects(claim_id("second"), "replaces"))
    assert world.refused(NORTH, corrected) == "claims.billed_to_another_payer"
    first = submitting("fourth", corrects=Corrects(claim_id("claim"), "replaces"))
    assert world.refused(NORTH, first) == world.refused(NORTH, appealing()) == "claims.later_payer"
    world.ok(NORTH, replace(corrected, after=claim_id("claim")))


def test_a_second_payer_cannot_be_billed_while_an_appeal_is_open() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting())
    world.ok(SOUTH, answering())
    world.ok(NORTH, appealing())
    onwards = submitting("second", WEST, after=claim_id("claim"))
    assert world.refused(NORTH, onwards) == "claims.first_payer_silent"


@pytest.mark.parametrize("seed", range(6))
def test_no_sequence_of_operations_pays_a_service_twice(seed: int) -> None:
    """Two providers and three payers do whatever comes to mind; most is refused."""
    world, drawn = ContractHarness(), random.Random(f"claims {seed}")
    names, paid, of_line = list[str](), Counter[tuple[str, bytes]](), dict[str, str]()
    payers = (SOUTH, WEST, NORTH)

    def attempt() -> None:
        some_claim = drawn.choice(names[-6:]) if names else ""
        whose = claim(world, some_claim).payer if names and drawn.random() < 0.8 else None
        payer = next((one for one in payers if one.id == whose), drawn.choice(payers))
        match drawn.randrange(16):
            case 0 | 1 | 2 | 3:
                name, line = f"claim {len(names)}", f"service {drawn.randrange(20)}"
                corrects = (
                    Corrects(claim_id(some_claim), drawn.choice(("replaces", "resends"))) if names else None
                )
                body = submitting(
                    name,
                    payer,
                    lines=[some(line)],
                    after=claim_id(some_claim) if names and drawn.random() < 0.4 else None,
                    corrects=corrects if drawn.random() < 0.3 else None,
                )
                if _is_taken(world, NORTH, body):
                    names.append(name)
                    of_line[name] = line
            case 4 | 5 | 6 | 7:
                outcome = drawn.choice(("denied", "failed", "granted", "granted", "pended", "upheld"))
                _is_taken(world, payer, answering(outcome, some_claim))
            case 8:
                _is_taken(world, NORTH, appealing(some_claim))
            case 9:
                _is_taken(world, NORTH, contract.Void(claim_id(some_claim)))
            case _:
                back = drawn.random() < 0.3
                entry = Entry(claim_id(some_claim), back)
                payment = some(f"payment {drawn.random()}")
                body = contract.Pay(payment, NORTH.id, [entry], some("sums", 32), None)
                if _is_taken(world, payer, body):
                    paid[some_claim, payer.id] += -1 if back else 1

    for _ in range(OPERATIONS):
        attempt()
        assert all(0 <= count <= 1 for count in paid.values())
        for line in set(of_line.values()):
            billed = LINES.get(world.state, NORTH.id, some(line))
            assert billed is not None
            standing = [
                one
                for one in (CLAIMS.get(world.state, one) for one in billed.claims)
                if one and contract.is_active(one)
            ]
            assert len({one.payer for one in standing}) == len(standing)
            unsettled = [
                name
                for name, other in of_line.items()
                if other == line and paid[name, claim(world, name).payer] == 1
            ]
            for name in unsettled:
                known = claim(world, name)
                assert known.owed or (contract.is_active(known) and claim_id(name) in billed.claims)

    assert sum(paid.values()) > 3


def _is_taken(world: ContractHarness, who: object, body: object) -> bool:
    return world.leaf(who, body).code == "ok"  # type: ignore[arg-type]


def test_a_claim_with_the_maximum_number_of_nullifiers_can_be_appealed() -> None:
    world = ContractHarness()
    world.ok(NORTH, submitting(lines=[some(f"mark {number}") for number in range(contract.MARKS_MAX)]))
    world.ok(SOUTH, answering("denied"))
    world.ok(NORTH, appealing())


def test_the_clients_largest_payment_fits_in_one_transaction() -> None:
    world, names = ContractHarness(), [f"claim {number}" for number in range(TOGETHER_MAX)]
    for start in range(0, len(names), 32):
        some_names = names[start : start + 32]
        world.ok(NORTH, *(submitting(one, lines=[some(one)]) for one in some_names))
        world.ok(SOUTH, *(answering(claim=one) for one in some_names))
    starts = range(0, len(names), contract.ENTRIES_MAX)
    world.ok(
        SOUTH,
        *(paying(*names[start : start + contract.ENTRIES_MAX], payment=f"from {start}") for start in starts),
    )
    assert claim(world, names[-1]).state == "paid"
