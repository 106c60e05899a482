"""Years go by: what ended shrinks to a receipt, a kept copy is held against it, and nothing is paid a second time."""

from __future__ import annotations

import random
from itertools import product

import pytest

from consilium.applications.claims import contract
from consilium.applications.claims.contract import CLAIMS, SETTLED, Corrects
from consilium.applications.claims.tests.cases import answering, claim_id, paying, submitting
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.contracts import NORTH, SOUTH, WEST, Actor, ContractHarness, some

PAYERS = (SOUTH, WEST)


def billed_again(world: ContractHarness, line: str, payer: Actor, claims: dict[str, Actor]) -> list[str]:
    """How a provider could be paid by a payer once more: alone, after another payer, in another claim's place. Only a
    claim to the same payer may be replaced: what that one paid for it is owed then."""
    hows = [Corrects(claim_id(one), how) for one in claims for how in ("replaces", "resends")]
    taken = []
    for after, corrects in product([None, *map(claim_id, claims)], [None, *hows]):
        body = submitting("again", payer, lines=[some(line)], after=after, corrects=corrects)
        before = dict(world.state.values)
        is_taken = world.leaf(NORTH, body).code == "ok"
        world.state.values.clear()
        world.state.values.update(before)
        is_same = corrects is not None and any(
            corrects == Corrects(claim_id(one), "replaces") and claims[one] == payer for one in claims
        )
        if is_taken and not is_same:
            taken.append(f"{payer.name}, after {after!r}, in place of {corrects}")
    return taken


@pytest.mark.parametrize("seed", range(8))
def test_a_service_that_a_payer_paid_is_never_billed_to_it_again(seed: int) -> None:
    """Two payers, one after the other, each at their own pace. Whoever likes clears what is over."""
    world, drawn = ContractHarness(), random.Random(f"years {seed}")
    name, first, second = f"service {seed}", "first", "second"
    world.ok(NORTH, submitting(first, SOUTH, lines=[some(name)]))
    world.ok(SOUTH, answering(claim=first))
    world.ok(SOUTH, paying(first, payment="one"))
    world.time_ms += drawn.randrange(390) * DAY_MS
    world.ok(NORTH, submitting(second, WEST, lines=[some(name)], after=claim_id(first)))
    world.time_ms += drawn.randrange(390) * DAY_MS
    world.ok(WEST, answering(claim=second))
    world.ok(WEST, paying(second, payment="two"))
    for _ in range(12):
        kept = {one: CLAIMS.get(world.state, claim_id(one)) for one in (first, second)}
        if (
            world.leaf(
                drawn.choice((NORTH, SOUTH, WEST)), contract.Clear([claim_id(first), claim_id(second)])
            ).code
            == "ok"
        ):
            for one, copy in kept.items():
                receipt = SETTLED.get(world.state, claim_id(one))
                if receipt is not None and copy is not None:
                    assert (receipt.state, receipt.digest) == ("paid", contract.settled_digest(copy))
        for payer in PAYERS:
            assert billed_again(world, name, payer, {first: SOUTH, second: WEST}) == []
        world.time_ms += drawn.randrange(120) * DAY_MS
    assert all(SETTLED.get(world.state, claim_id(one)) for one in (first, second))
