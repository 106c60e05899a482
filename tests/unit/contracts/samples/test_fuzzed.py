"""Drawn operations of the small applications. Signatures of carried acts are mended: what is behind them runs too."""

from __future__ import annotations

import random
from collections import Counter

from consilium.ledger import codec
from consilium.ledger.execution import ReceiptLeaf
from consilium.testkit.contracts import NORTH, SOUTH, WEST, ContractHarness
from tests.unit.contracts import fuzzing
from tests.unit.contracts.samples import slips
from tests.unit.contracts.samples.samples_fixtures import REGISTRY

DRAWN = 600


def test_the_fuzzer_reaches_claimed_and_filled_slips() -> None:
    rng = random.Random(7)
    world = ContractHarness(registry=REGISTRY)
    pool = fuzzing.Pool(REGISTRY)
    codes: Counter[tuple[str, str]] = Counter()
    for _ in range(DRAWN):
        spec = rng.choice(slips.CONTRACT.operations)
        who = rng.choice((NORTH, SOUTH, WEST))
        body = fuzzing.Drawing(rng, pool, world.time_ms).body(spec.body)
        body = fuzzing.mended(body, spec.name, who.id, world.chain_id, world.state, rng, REGISTRY)
        outcome = world.block([world.sign(who, body)])
        pool.learn(outcome.changes)
        codes[spec.name, codec.decode(outcome.leaves[0], ReceiptLeaf, 1 << 20).code] += 1
    assert codes["slips.claim", "ok"] > 0
    assert codes["slips.fill", "ok"] > 0
    known = {one.code for one in slips.CONTRACT.refusals} | {"carried.bad_signature", "carried.other_carrier"}
    assert {code for _, code in codes} <= known | {"ok", "carried.over", "carried.used_already"}
