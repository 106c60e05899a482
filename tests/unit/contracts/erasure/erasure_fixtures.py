"""Fixtures and sample data that `test_erasure.py` shares with other test modules."""

from __future__ import annotations

from consilium.contracts.erasure import erasure_types
from consilium.contracts.erasure.erasure_types import ErasureVerdict
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import PETRA, ContractHarness

FIRST = w.anchoring("r", PETRA, bundle="r")


def erase(world: ContractHarness, who: w.Actor, body: erasure_types.RequestErasure) -> ErasureVerdict:
    return codec.decode(world.ok(who, body).results[0], ErasureVerdict, 1 << 14)
